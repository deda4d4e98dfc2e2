# Makes kubeadm issue certificates with the validity of those on {node}. Written {date} by rescue-kit {tool}.
#
# These fields of kubeadm.k8s.io/v1beta4 need Kubernetes 1.31 or newer (kubernetes/kubernetes,
# cmd/kubeadm/app/apis/kubeadm/v1beta4/types.go). Add the two lines to the ClusterConfiguration of your cluster:
#
#   kubectl --kubeconfig /etc/kubernetes/admin.conf \
#     -n kube-system edit configmap kubeadm-config     # existing cluster: applies from the next "kubeadm certs
#                                                            # renew" or "kubeadm upgrade"
#   kubeadm init --config FILE                               # new cluster
#
# caCertificateValidityPeriod applies to new CAs only, since kubeadm never renews a CA. "kubeadm certs renew" does not renew the
# kubelet's client certificate, and does not restart any component.
{document}