---
# What the plays compute from the variables of the inventory and of the command line.
rescue_kit_all_flags: "{{ rescue_kit_who | combine(rescue_kit_flags | default({})) }}"
rescue_kit_who:
  operator: "{{ lookup('ansible.builtin.env', 'RESCUE_KIT_OPERATOR') }}"
  ticket: "{{ lookup('ansible.builtin.env', 'RESCUE_KIT_TICKET') }}"
rescue_kit_is_worker: "{{ inventory_hostname not in groups.control_planes }}"
rescue_kit_etcd_only: "{{ groups.etcd_only | default([]) }}"
# This control plane signs the requests of workers, and keeps the new keys of a rotation until it ends.
rescue_kit_first: "{{ rescue_kit_signer | default(groups.control_planes | reject('in', groups.given_up | default([]) + rescue_kit_etcd_only) | first) }}"
# A task that is delegated to it has the variables of another host. `hostvars` lacks those of a play, which count for all hosts.
rescue_kit_first_binary: >-
  {%- set own = rescue_kit_binary | default('rescue-kit') -%}
  {%- set is_of_play = own != hostvars[inventory_hostname].rescue_kit_binary | default('rescue-kit') -%}
  {{ own if is_of_play else hostvars[rescue_kit_first].rescue_kit_binary | default('rescue-kit') }}
rescue_kit_first_path: >-
  {%- set usual = '/usr/local/sbin/rescue-kit' -%}
  {%- set is_of_play = rescue_kit_path | default(usual) != hostvars[inventory_hostname].rescue_kit_path | default(usual) -%}
  {{ rescue_kit_path if is_of_play else hostvars[rescue_kit_first].rescue_kit_path | default(usual) }}
# The control planes of this play, then its machines of etcd. One that `--limit` leaves out still has the cached facts that it chose.
rescue_kit_asked: >-
  {%- set hosts = groups.control_planes | select('in', ansible_play_hosts_all) | list -%}
  {{ hosts | reject('in', rescue_kit_etcd_only) | list + hosts | select('in', rescue_kit_etcd_only) | list }}
# The CA certificates that control planes renewed, if `rescue_kit_flags` has `ca: renew`. A machine of etcd speaks for etcd's CAs only.
rescue_kit_cas: >-
  {%- set found = namespace(files={}) -%}
  {%- for host in rescue_kit_asked if hostvars[host].rescue_kit_exported.files is defined -%}
  {%- set files = hostvars[host].rescue_kit_exported.files | dict2items -%}
  {%- set names = '(?s)etcd-[a-z-]{1,40}[.]crt(?!.)' if host in rescue_kit_etcd_only else '' -%}
  {%- set found.files = files | selectattr('key', 'match', names) | items2dict | combine(found.files) -%}
  {%- endfor -%}
  {{ found.files }}
# The names of those for which only a machine of etcd speaks.
rescue_kit_unchecked_cas: >-
  {%- set found = namespace(files=rescue_kit_cas | dict2items) -%}
  {%- for host in rescue_kit_asked if host not in rescue_kit_etcd_only and hostvars[host].rescue_kit_exported.files is defined -%}
  {%- set found.files = found.files | reject('in', hostvars[host].rescue_kit_exported.files | dict2items) | list -%}
  {%- endfor -%}
  {{ found.files | map(attribute='key') | list }}
# Whether a control plane gets them. Those of a machine of etcd alone do not replace the operator's `ca_from`.
rescue_kit_takes_cas: "{{ rescue_kit_cas | length > (rescue_kit_unchecked_cas | length if 'ca_from' in rescue_kit_all_flags else 0) }}"
# The plan of this host, below the directory in which Ansible was started.
rescue_kit_plan: "{{ [lookup('ansible.builtin.env', 'PWD'), rescue_kit_plans | default('plans'), inventory_hostname ~ '.json'] | path_join }}"
# For the playbook `rotate`: where the new keys are until the rotation ends, and what of them is public.
rescue_kit_before: {sign: trust, drop: sign}
rescue_kit_new: /var/lib/rescue-kit/rotation/{{ rescue_kit_rotate }}
rescue_kit_public: "{{ rescue_kit_keys.files | default({}) | dict2items | selectattr('key', 'search', '[.](crt|pub)$') | items2dict }}"
# The certificates of this node that another CA signed than the one with which the control planes sign.
rescue_kit_of_former_ca: >-
  {%- set control_plane = hostvars[rescue_kit_first].rescue_kit_state.result.authorities | selectattr('id', 'eq', 'ca') | first -%}
  {%- set own = rescue_kit_state.result.authorities | selectattr('id', 'eq', 'ca') | first -%}
  {{ ([own.signing] + own.other) | rejectattr('pin', 'eq', control_plane.signing.pin) | map(attribute='leaves') | flatten }}
# Those of any CA that `drop` would take from the control planes, such as that of etcd.
rescue_kit_of_dropped_cas: >-
  {%- set former = hostvars[rescue_kit_first].rescue_kit_state.result.authorities | rejectattr('external') | map(attribute='other') | flatten -%}
  {%- set own = rescue_kit_state.result.authorities -%}
  {%- set all = own | map(attribute='signing') | list + own | map(attribute='other') | flatten -%}
  {{ all | selectattr('pin', 'in', former | map(attribute='pin') | list) | map(attribute='leaves') | flatten }}
# For each control plane that was asked, the keys with which it signs.
rescue_kit_signing: >-
  {%- set found = [] -%}
  {%- for host in groups.control_planes if host in ansible_play_hosts -%}
  {%- set state = hostvars[host].rescue_kit_state.result -%}
  {%- set cas = state.authorities | rejectattr('external') | map(attribute='signing.pin') | list -%}
  {%- set _ = found.append(cas if rescue_kit_rotate == 'ca' else state.key_pairs | map(attribute='signing') | list) -%}
  {%- endfor -%}
  {{ found }}
