---
# Renews the certificates of workers. A control plane signs them, because a worker does not have the CA's key.
- name: Request a certificate, if one is due
  rescue_kit.node.rescue_kit:
    command: csr generate --out -
    binary: "{{ rescue_kit_binary | default('rescue-kit') }}"
    flags: "{{ rescue_kit_who | combine(rescue_kit_request | default({})) }}"
  register: rescue_kit_requested
  when: rescue_kit_is_worker

# One task signs for all, with the variables of the first host.
- name: Require one longest validity
  ansible.builtin.assert:
    that: rescue_kit_max_validity | default(none) == hostvars[ansible_play_hosts[0]].rescue_kit_max_validity | default(none)
    fail_msg: set rescue_kit_max_validity for all hosts, in [all:vars]
    quiet: true
  when: rescue_kit_is_worker

# If it refuses the request of a node, the next task says so on that node.
- name: Sign the requests
  rescue_kit.node.rescue_kit:
    command: csr sign -
    binary: "{{ rescue_kit_first_binary }}"
    path: "{{ rescue_kit_first_path }}"
    flags:
      ca_cert: /etc/kubernetes/pki/ca.crt
      ca_key: /etc/kubernetes/pki/ca.key
      many: true
      max_validity: "{{ rescue_kit_max_validity | default(none) }}"
      # No serving certificate: a worker chose its name, and its kubelet asks the cluster for one once it can log in.
      only: [kubelet.conf, kubelet-client]
      partial: true
      profile: kubeadm-worker
    stdin: "{{ rescue_kit_requests }}"
  vars:
    # The signer refuses a request for another node than that of its host. Each answer is a text of its own, so that an unreadable one
    # concerns that node only.
    rescue_kit_requests: >-
      {%- set requests = {} -%}
      {%- for host in ansible_play_hosts -%}
      {%- set known = hostvars[host] -%}
      {%- set asked = known.rescue_kit_requested.result | default({}) -%}
      {%- if asked.files | default({}) -%}
      {%- set _ = requests.update({known.rescue_kit_node | default(host): asked | to_json}) -%}
      {%- endif -%}
      {%- endfor -%}
      {{ requests }}
  delegate_to: "{{ rescue_kit_first }}"
  run_once: true
  register: rescue_kit_signed

- name: Install the certificate
  rescue_kit.node.rescue_kit:
    command: csr install -
    flags: "{{ rescue_kit_who }}"
    stdin: "{{ rescue_kit_signed.result.nodes[rescue_kit_node | default(inventory_hostname)] }}"
  when: rescue_kit_requested.result.files | default({}) | length > 0
