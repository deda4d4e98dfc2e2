---
# Writes the plan of each control plane to plans/HOST.json, for a second person who reads and signs it:
#
#   ansible-playbook -i hosts.ini rescue_kit.node.plan
#   ssh-keygen -Y sign -n rescue-kit -f KEY plans/*.json
#   ansible-playbook -i hosts.ini rescue_kit.node.rescue -e rescue_kit_plans=plans -e rescue_kit_signers=signers
- name: Forget cached facts
  ansible.builtin.import_playbook: forget_facts.yml

- name: Plan
  hosts: control_planes:!given_up
  gather_facts: false
  vars_files: [vars/no_facts.yml]
  become: true
  timeout: "{{ rescue_kit_timeout | default(900) if inventory_hostname in rescue_kit_etcd_only else 0 }}"
  tasks:
    - name: Name the nodes that are left out
      ansible.builtin.import_tasks: tasks/given_up.yml

    - name: Plan on the node
      rescue_kit.node.rescue_kit:
        command: plan --out plan.json
        flags: "{{ rescue_kit_flags | default({}) }}"
        binary: "{{ rescue_kit_binary | default('rescue-kit') }}"
        path: "{{ rescue_kit_path | default('/usr/local/sbin/rescue-kit') }}"
      register: rescue_kit_planned

    - name: Make a directory for the plans
      ansible.builtin.file:
        path: "{{ rescue_kit_plan | dirname }}"
        state: directory
        mode: "0700"
      delegate_to: localhost
      become: false
      run_once: true

    - name: Keep the plan
      ansible.builtin.copy:
        content: "{{ rescue_kit_planned.files['plan.json'] }}"
        dest: "{{ rescue_kit_plan }}"
        mode: "0600"
      # It would print the escape sequences of a node.
      diff: false
      delegate_to: localhost
      become: false
