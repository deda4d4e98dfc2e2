---
# Replaces the CAs of a cluster (`ca`), or the key that signs service-account tokens (`sa`), while the cluster works. Each phase is one
# call: begin, trust, sign, drop.
#
#   ansible-playbook -i hosts.ini rescue_kit.node.rotate -e rescue_kit_rotate=ca -e rescue_kit_phase=begin
#
# From `begin` to `drop`, the new keys are on the first control plane. The controller keeps them in memory only.
- name: Forget cached facts
  ansible.builtin.import_playbook: forget_facts.yml

- name: Require that every node has finished the phase before
  hosts: control_planes{{ ':workers' if rescue_kit_rotate | default('ca') == 'ca' }}:!given_up
  gather_facts: false
  vars_files: [vars/no_facts.yml]
  become: true
  timeout: "{{ rescue_kit_timeout | default(900) }}"
  max_fail_percentage: 0
  module_defaults: &module_defaults
    rescue_kit.node.rescue_kit:
      audits: "{{ rescue_kit_audits | default('audits') }}"
      path: "{{ rescue_kit_path | default('/usr/local/sbin/rescue-kit') }}"
  tasks:
    - name: Require a phase
      ansible.builtin.assert:
        that:
          - rescue_kit_rotate | default('') in ['ca', 'sa']
          - rescue_kit_phase | default('') in ['begin', 'trust', 'sign', 'drop']
        fail_msg: "say what to replace, and the phase: -e rescue_kit_rotate=ca|sa -e rescue_kit_phase=begin|trust|sign|drop"
        quiet: true
      run_once: true

    # Before any of them is asked: such a machine could say that it is a control plane.
    - name: Refuse machines that have only etcd
      ansible.builtin.assert:
        that: rescue_kit_etcd_only | intersect(groups.control_planes) | difference(groups.given_up | default([])) | length == 0
        fail_msg: >-
          the hosts in etcd_only would get all new keys: put them into given_up, and do trust, sign and drop there by hand, with etcd-ca.crt
          from a control plane, and its key only where the former one is
        quiet: true
      run_once: true

    - name: Name the nodes that are left out
      ansible.builtin.import_tasks: tasks/given_up.yml

    - name: Look at the CAs and keys
      rescue_kit.node.rescue_kit:
        command: ca rotate
        binary: "{{ rescue_kit_binary | default('rescue-kit') }}"
      register: rescue_kit_state

    - name: Require that only control planes get the new keys
      ansible.builtin.assert:
        that: rescue_kit_is_worker or rescue_kit_state.result.key_pairs | length > 0
        fail_msg: >-
          this host is no control plane, but would get all new keys: take it out of control_planes, and do trust, sign and drop there by
          hand, with etcd-ca.crt from a control plane, and its key only where the former one is
        quiet: true

    - name: Read the new keys
      rescue_kit.node.rescue_kit:
        command: ca rotate
        binary: "{{ rescue_kit_first_binary }}"
        path: "{{ rescue_kit_first_path }}"
        fetch: "{{ rescue_kit_new }}"
      delegate_to: "{{ rescue_kit_first }}"
      run_once: true
      no_log: true
      register: rescue_kit_keys
      ignore_errors: true

    # `no_log` hides the message, too.
    - name: Require that the new keys were read
      ansible.builtin.fail:
        msg: "{{ rescue_kit_first }}: {{ rescue_kit_keys.msg }}"
      when: rescue_kit_keys is failed

    # They may be old, or have leaked. They also exist if the answer of `begin` was lost.
    - name: Require that there are no new keys yet
      ansible.builtin.assert:
        that: rescue_kit_keys.files | length == 0
        fail_msg: >-
          {{ rescue_kit_new }} on {{ rescue_kit_first }} has new keys already ({{ rescue_kit_public | sort | join(', ') }}): if they are
          of this rotation, go on with the phase `trust`. If they are of one that has ended, or no node has done `trust` and you want
          others, delete that directory first
        quiet: true
      run_once: true
      when: rescue_kit_phase == 'begin'

    - name: Create the new keys
      rescue_kit.node.rescue_kit:
        command: "{{ rescue_kit_rotate }} rotate begin --out {{ rescue_kit_new }}"
        binary: "{{ rescue_kit_first_binary }}"
        path: "{{ rescue_kit_first_path }}"
      delegate_to: "{{ rescue_kit_first }}"
      run_once: true
      register: rescue_kit_begun
      when: rescue_kit_phase == 'begin'

    # `begin` leaves out a CA whose key it does not find, and the account of etcd can hide that key.
    - name: Name the CAs that are left out
      ansible.builtin.debug:
        msg: "{{ rescue_kit_begun.stderr | trim }}"
      run_once: true
      when: rescue_kit_begun.stderr | default('') | trim | length > 0

    # A worker chooses its name and its address, which can be those of a machine of another cluster.
    - name: Require that every node has a CA of this cluster
      ansible.builtin.assert:
        that: rescue_kit_pins[0] | intersect(rescue_kit_pins[1]) | length > 0
        fail_msg: this host has no CA in common with {{ rescue_kit_first }}; its name or address may lead to another cluster
        quiet: true
      vars:
        rescue_kit_pins: >-
          {%- set found = [] -%}
          {%- for state in [rescue_kit_state, rescue_kit_keys] -%}
          {%- set cas = state.result.authorities | selectattr('id', 'eq', 'ca') | list -%}
          {%- set all = cas | map(attribute='signing') | list + cas | map(attribute='other') | flatten -%}
          {%- set _ = found.append(all | map(attribute='pin') | list) -%}
          {%- endfor -%}
          {{ found }}
      when: rescue_kit_phase != 'begin'

    - name: Require new keys
      ansible.builtin.assert:
        that: rescue_kit_keys.files | length > 0
        fail_msg: "there are no new keys on {{ rescue_kit_first }}: first the phase `begin`; if that was done, copy {{ rescue_kit_new }} there"
        quiet: true
      run_once: true
      when: rescue_kit_phase in ['trust', 'sign']

    - name: Require that workers get no private key
      ansible.builtin.assert:
        that: rescue_kit_public.values() | select('search', 'PRIVATE KEY') | list | length == 0
        fail_msg: "a .crt or .pub file in {{ rescue_kit_new }} on {{ rescue_kit_first }} has a private key: keep that in ID.key only"
        quiet: true
      run_once: true

    # If it would change something, the node has not finished it.
    - name: Try the phase before
      rescue_kit.node.rescue_kit:
        command: "{{ rescue_kit_rotate }} rotate {{ rescue_kit_before[rescue_kit_phase] }} --from ."
        flags: "{{ rescue_kit_all_flags | combine({'san': []}) }}"
        # Only `drop` tries `sign`, which needs the new CA's key, and then not on workers.
        files: "{{ rescue_kit_keys.files if rescue_kit_phase == 'drop' else rescue_kit_public }}"
      check_mode: true
      register: rescue_kit_left
      changed_when: false
      when:
        - rescue_kit_phase in rescue_kit_before
        - rescue_kit_keys.files | length > 0
        - not (rescue_kit_is_worker and rescue_kit_phase == 'drop')

    - name: Require the phase before
      ansible.builtin.assert:
        that:
          # Any tenant can keep his copy of the CAs from being updated, and any worker can keep a request waiting. The next phase names them.
          - not rescue_kit_left.result.changed | default(false) or rescue_kit_left.result.plan is defined and rescue_kit_steps | length == 0
          - rescue_kit_phase != 'drop' or not rescue_kit_is_worker or (rescue_kit_of_former_ca + rescue_kit_of_dropped_cas) | length == 0
        fail_msg: >-
          this node has not finished the phase `{{ rescue_kit_before[rescue_kit_phase] }}`: repeat that first. A worker's kubelet-serving
          and the certificates of its etcd are signed only by hand: csr sign --allow-name
        quiet: true
      vars:
        rescue_kit_steps: >-
          {{ rescue_kit_left.result.plan.phases.commit
          + rescue_kit_left.result.plan.phases.converge | rejectattr('act.publish', 'defined')
          | rejectattr('act.approve_request', 'defined') | rejectattr('act', 'eq', 'approve') | list }}
      when: rescue_kit_phase in rescue_kit_before

    # The new keys are gone if the first control plane was given up, and after an earlier `drop`.
    - name: Require that all control planes sign with the same keys
      ansible.builtin.assert:
        that: rescue_kit_signing | unique | length < 2
        fail_msg: >-
          the control planes sign with different keys. Put the new ones into {{ rescue_kit_new }} on {{ rescue_kit_first }}, and repeat the
          phases `trust` and `sign`
        quiet: true
      run_once: true
      when: rescue_kit_phase == 'drop'

    # `max_fail_percentage` counts neither nodes that cannot be reached nor those that --limit leaves out.
    - name: Require that all nodes were asked
      ansible.builtin.assert:
        that: rescue_kit_unasked | length == 0
        fail_msg: >-
          not reached, or left out by --limit: {{ rescue_kit_unasked | sort | join(', ') }}; this phase could lock them out. To go on
          without a node, put it into the group `given_up`
        quiet: true
      vars:
        rescue_kit_unasked: >-
          {{ (groups.control_planes + (groups.workers | default([]) if rescue_kit_rotate == 'ca' else []))
          | difference(ansible_play_hosts + groups.given_up | default([])) }}
      run_once: true
      when: rescue_kit_phase in rescue_kit_before

- name: Change control planes, one at a time
  hosts: control_planes:!given_up
  gather_facts: false
  vars_files: [vars/no_facts.yml]
  become: true
  serial: 1
  max_fail_percentage: 0
  module_defaults: *module_defaults
  tasks:
    - name: Do the phase
      rescue_kit.node.rescue_kit:
        # A control plane that joined during the rotation does not know which key of tokens is the new one.
        command: "{{ rescue_kit_rotate }} rotate {{ rescue_kit_phase }}{{ ' --from .' if rescue_kit_public | length > 0 else '' }}"
        flags: "{{ rescue_kit_all_flags }}"
        files: "{{ rescue_kit_keys.files if rescue_kit_phase == 'sign' else rescue_kit_public }}"
      when: rescue_kit_phase != 'begin'

# The control planes are in this play, too, so that it goes on to the end if no worker can be reached.
- name: Change workers, then verify all nodes
  hosts: control_planes{{ ':workers' if rescue_kit_rotate | default('ca') == 'ca' }}:!given_up
  gather_facts: false
  vars_files: [vars/no_facts.yml]
  become: true
  timeout: "{{ rescue_kit_timeout | default(900) }}"
  module_defaults: *module_defaults
  tasks:
    - name: Do the phase
      rescue_kit.node.rescue_kit:
        command: "{{ rescue_kit_rotate }} rotate {{ rescue_kit_phase }}{{ ' --from .' if rescue_kit_public | length > 0 else '' }}"
        flags: "{{ rescue_kit_all_flags }}"
        files: "{{ rescue_kit_public }}"
      when: rescue_kit_is_worker and rescue_kit_phase in ['trust', 'drop']

    - name: Look at the CAs again
      rescue_kit.node.rescue_kit:
        command: ca rotate
      register: rescue_kit_state
      when: rescue_kit_phase == 'sign'

    - name: Renew the certificates of workers that the former CA signed
      ansible.builtin.import_tasks: tasks/certify.yml
      vars:
        rescue_kit_request:
          all: "{{ rescue_kit_of_former_ca | length > 0 }}"
      when: rescue_kit_phase == 'sign' and rescue_kit_rotate == 'ca'

    - name: Delete the copy of the new keys
      ansible.builtin.raw: rm -rf {{ rescue_kit_new | quote }}
      delegate_to: "{{ rescue_kit_first }}"
      run_once: true
      when: rescue_kit_phase == 'drop' and not ansible_check_mode and ansible_facts | length == 0
      changed_when: false

    - name: Verify
      rescue_kit.node.rescue_kit:
        command: verify
      when: rescue_kit_phase != 'begin' and not ansible_check_mode
