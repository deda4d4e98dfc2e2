---
# A node chooses its facts, and cached facts override the variables of the inventory, also without `gather_facts`. A worker could so say
# that it is a control plane, or which file of this machine it gets as the program.
- name: Forget what the nodes said about themselves
  hosts: control_planes:workers
  gather_facts: false
  vars_files: [vars/no_facts.yml]
  tasks:
    - name: Clear the facts
      ansible.builtin.meta: clear_facts
      tags: always

    # Earlier releases may run the templates in a node's answer, and only warn of `requires_ansible`.
    - name: Require ansible-core 2.19
      ansible.builtin.assert:
        that: ansible_version.full is version('2.19', '>=')
        fail_msg: use ansible-core 2.19 or later
        quiet: true
      run_once: true
      tags: always

    # Ansible merges both lines, so a worker that joined under the name of a control plane would get the CA keys at its own address.
    - name: Refuse hosts that are in both groups
      ansible.builtin.assert:
        that: groups.control_planes | default([]) | intersect(groups.workers | default([])) | length == 0
        fail_msg: >-
          {{ groups.control_planes | default([]) | intersect(groups.workers | default([])) | join(', ') }} is in control_planes and in
          workers: name a control plane only there, and give a worker another name
        quiet: true
      run_once: true
      tags: always

    # A node chooses its name when it joins. As `localhost` it would get the tasks of the controller; as `workers` it would hide that group;
    # as `cp1.yml` it would get the `host_vars` of cp1, such as its password for sudo.
    - name: Refuse names that mean something else to Ansible
      ansible.builtin.assert:
        that: rescue_kit_ambiguous | length == 0
        fail_msg: "give {{ rescue_kit_ambiguous | join(', ') }} another name in the inventory, and set its own as rescue_kit_node"
        quiet: true
      vars:
        rescue_kit_listed: "{{ groups.control_planes | default([]) + groups.workers | default([]) + groups.given_up | default([]) }}"
        rescue_kit_ambiguous: >-
          {{ rescue_kit_listed | intersect(['localhost', '127.0.0.1', '::1'] + groups | list)
          + rescue_kit_listed | select('search', '[.](ya?ml|json)$') | list }}
      run_once: true
      tags: always

    # An inventory can read the name that a worker chose as a number or a date, and one task signs for all workers by their names.
    - name: Require that each worker has a name of its own
      ansible.builtin.assert:
        that: rescue_kit_misnamed | length == 0
        fail_msg: >-
          the rescue_kit_node of {{ rescue_kit_misnamed | join(', ') }} is that of another host, or no text; in hosts.ini, write
          rescue_kit_node='"NAME"'
        quiet: true
      vars:
        rescue_kit_misnamed: >-
          {%- set taken, found = {}, [] -%}
          {%- for host in groups.control_planes | default([]) if host not in groups.given_up | default([]) -%}
          {#- The facts of a host that --limit leaves out were not cleared. -#}
          {%- set name = hostvars[host].rescue_kit_node | default(host) if host in ansible_play_hosts_all else host -%}
          {%- set _ = taken.update({host: host, name | string: host}) -%}
          {%- endfor -%}
          {%- for host in groups.workers | default([]) if host in ansible_play_hosts_all and host not in groups.given_up | default([]) -%}
          {%- set name = hostvars[host].rescue_kit_node | default(host) -%}
          {%- set _ = found.append(host) if name is not string or name in taken else taken.update({name: host}) -%}
          {%- endfor -%}
          {{ found }}
      run_once: true
      tags: always

    # It has the new keys of a rotation.
    - name: Require that the signer is a control plane
      ansible.builtin.assert:
        that: rescue_kit_signer in groups.control_planes | difference(groups.given_up | default([]) + rescue_kit_etcd_only)
        fail_msg: rescue_kit_signer must be in control_planes, and neither in given_up nor in etcd_only
        quiet: true
      when: rescue_kit_signer is defined
      tags: always
