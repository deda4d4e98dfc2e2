---
# Renews the expired certificates of control planes, one at a time, then those of workers:
#
#   export RESCUE_KIT_OPERATOR='J. Doe' RESCUE_KIT_TICKET=CHG-1
#   ansible-playbook -i hosts.ini rescue_kit.node.rescue
#
# The manual describes the inventory and the variables in its section "Many nodes".
- name: Forget cached facts
  ansible.builtin.import_playbook: forget_facts.yml

- name: Look at all control planes
  hosts: control_planes:!given_up
  gather_facts: false
  vars_files: [vars/no_facts.yml]
  become: true
  timeout: "{{ rescue_kit_timeout | default(900) if inventory_hostname in rescue_kit_etcd_only else 0 }}"
  max_fail_percentage: 0
  module_defaults: &module_defaults
    rescue_kit.node.rescue_kit:
      audits: "{{ rescue_kit_audits | default('audits') }}"
      path: "{{ rescue_kit_path | default('/usr/local/sbin/rescue-kit') }}"
  tasks:
    - name: Require operator and ticket
      ansible.builtin.assert:
        that: "'' not in [rescue_kit_all_flags.operator, rescue_kit_all_flags.ticket]"
        fail_msg: "say who does this, and for what: export RESCUE_KIT_OPERATOR='J. Doe' RESCUE_KIT_TICKET=CHG-1"
        quiet: true
      run_once: true

    - name: Name the nodes that are left out
      ansible.builtin.import_tasks: tasks/given_up.yml

    - name: Inspect
      rescue_kit.node.rescue_kit:
        command: inspect
        binary: "{{ rescue_kit_binary | default('rescue-kit') }}"
      register: rescue_kit_seen

    # `max_fail_percentage` does not count them.
    - name: Require that all control planes were reached
      ansible.builtin.assert:
        that: ansible_play_hosts_all is subset(ansible_play_hosts)
        fail_msg: >-
          not reached: {{ ansible_play_hosts_all | difference(ansible_play_hosts) | sort | join(', ') }}; to go on without a node, put it
          into the group `given_up`
        quiet: true
      run_once: true

    - name: Find those on which a component does not run
      ansible.builtin.group_by:
        key: rescue_kit_{{ 'dead' if 'absent' in rescue_kit_seen.result.live.consumers | default([]) | map(attribute='identity') else 'alive' }}
      changed_when: false

# While one member of etcd does not answer, `run` refuses to restart another.
- name: Rescue control planes, one at a time, dead ones first
  # In the order of the inventory; the group has the order in which the nodes answered.
  hosts: "{{ groups.control_planes | default([]) | select('in', groups.rescue_kit_dead | default([])) | list + ['control_planes', '!given_up'] }}"
  gather_facts: false
  vars_files: [vars/no_facts.yml]
  become: true
  timeout: "{{ rescue_kit_timeout | default(900) if inventory_hostname in rescue_kit_etcd_only else 0 }}"
  serial: 1
  max_fail_percentage: 0
  module_defaults: *module_defaults
  tasks:
    # All nodes need the same CA certificates, so only the first one that has a CA renews it.
    - name: Rescue
      rescue_kit.node.rescue_kit:
        command: run
        flags: "{{ rescue_kit_all_flags | combine({'ca_from': '.'} if rescue_kit_takes_cas else {}) }}"
        files: "{{ rescue_kit_cas }}"
        unchecked: "{{ rescue_kit_unchecked_cas }}"
      when: rescue_kit_plans is not defined

    - name: Read the renewed CA certificates
      rescue_kit.node.rescue_kit:
        command: ca export --out .
      register: rescue_kit_exported
      changed_when: false
      when: rescue_kit_all_flags.ca | default('keep') == 'renew' and not ansible_check_mode

    - name: Apply the plan that a second person signed
      rescue_kit.node.rescue_kit:
        command: apply plan.json --allowed-signers signers
        flags: "{{ rescue_kit_who }}"
        local_files:
          plan.json: "{{ rescue_kit_plan }}"
          plan.json.sig: "{{ rescue_kit_plan }}.sig"
        files:
          signers: "{{ lookup('ansible.builtin.file', [lookup('ansible.builtin.env', 'PWD'), rescue_kit_signers] | path_join) }}"
      when: rescue_kit_plans is defined

# The control planes are in these plays, too, so that they go on to the end if no worker can be reached.
- name: Renew the CA certificates of workers
  hosts: control_planes:workers:!given_up
  gather_facts: false
  vars_files: [vars/no_facts.yml]
  become: true
  timeout: "{{ rescue_kit_timeout | default(900) }}"
  module_defaults: *module_defaults
  tasks:
    - name: Install the renewed CA certificate on workers
      rescue_kit.node.rescue_kit:
        command: run --ca-from . --skip kubelet-client
        flags: "{{ rescue_kit_who }}"
        binary: "{{ rescue_kit_binary | default('rescue-kit') }}"
        files: "{{ rescue_kit_cas }}"
        unchecked: "{{ rescue_kit_unchecked_cas }}"
      when: rescue_kit_is_worker and rescue_kit_cas | length > 0

- name: Rescue workers, then verify all nodes
  hosts: control_planes:workers:!given_up
  gather_facts: false
  vars_files: [vars/no_facts.yml]
  become: true
  timeout: "{{ rescue_kit_timeout | default(900) }}"
  module_defaults: *module_defaults
  tasks:
    - name: Renew the certificates of workers
      ansible.builtin.import_tasks: tasks/certify.yml

    - name: Verify
      rescue_kit.node.rescue_kit:
        command: verify
      when: not ansible_check_mode
