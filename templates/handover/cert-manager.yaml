# cert-manager resources for servers outside of the control plane of {node}. Written {date} by rescue-kit {tool}.
#
# Do not let cert-manager manage the control plane's own certificates. Static pods and the kubelet read files, not Secrets, and
# cert-manager needs the API server whose certificate it would renew: once that has expired, cert-manager cannot renew it. Use
# kubeadm, Cluster API or rescue-kit (rescue-kit-renew.timer) for these files.
#
# Use cert-manager for servers in the cluster or in front of it, such as a proxy that terminates TLS for the API server, or a
# gateway to etcd. Each Certificate below has the names, usages, key type and validity of one that this node serves. Configure
# your servers to read the Secrets, and delete the Certificates that you do not need. Organizations are left out, because in
# client certificates they are groups.
#
# Do not use the cluster's own CA for either issuer: every user who may create a Certificate could become an administrator.
# Create another CA, and add it to the trust store of your clients:
#
#   echo '{"CN": "servers", "key": {"algo": "ecdsa", "size": 256}, "ca": {"expiry": "43800h"}}' > ca.json
#   rescue-kit ca init --template ca.json --out issuer --name issuer
#   kubectl -n cert-manager create secret tls rescue-kit-issuer --cert issuer/issuer.crt --key issuer/issuer.key \
#     --kubeconfig /etc/kubernetes/admin.conf
#
# Fields: cert-manager/cert-manager, deploy/crds/cert-manager.io_clusterissuers.yaml and cert-manager.io_certificates.yaml.
---
# An issuer with a CA in a Secret.
apiVersion: cert-manager.io/v1
kind: ClusterIssuer
metadata:
  name: rescue-kit-ca
spec:
  ca:
    secretName: rescue-kit-issuer
---
# An issuer with a CA in Vault. Server, path and role are examples. cert-manager logs in with a token of its own service
# account:
#
#   kubectl -n cert-manager create serviceaccount vault-issuer
#   kubectl -n cert-manager create role vault-issuer --verb create --resource serviceaccounts/token \
#     --resource-name vault-issuer
#   kubectl -n cert-manager create rolebinding vault-issuer --role vault-issuer --serviceaccount cert-manager:cert-manager
#
# This role allows these names and any IP address:
#
#   vault write pki/roles/rescue-kit allow_bare_domains=true allow_ip_sans=true \
#     max_ttl={ttl}h allowed_domains={domains}
apiVersion: cert-manager.io/v1
kind: ClusterIssuer
metadata:
  name: rescue-kit-vault
spec:
  vault:
    server: https://vault.example.com:8200
    path: pki/sign/rescue-kit
    caBundleSecretRef:
      name: vault-ca
      key: ca.crt
    auth:
      kubernetes:
        mountPath: /v1/auth/kubernetes
        role: cert-manager
        serviceAccountRef:
          name: vault-issuer
{certificates}