---
# Writes what each host says, or why it says nothing, to results/HOST.json, for one report on all hosts:
#
#   ansible-playbook -i hosts.ini rescue_kit.node.report
#   ./rescue-kit inspect --from results
- name: Forget cached facts
  ansible.builtin.import_playbook: forget_facts.yml

- name: Report
  hosts: control_planes:workers:!given_up
  gather_facts: false
  vars_files: [vars/no_facts.yml]
  become: true
  ignore_unreachable: true
  timeout: "{{ rescue_kit_timeout | default(900) }}"
  vars:
    rescue_kit_results: "{{ [lookup('ansible.builtin.env', 'PWD'), 'results'] | path_join }}"
  tasks:
    - name: Name the nodes that are left out
      ansible.builtin.import_tasks: tasks/given_up.yml

    - name: Make a directory for the results
      ansible.builtin.file:
        path: "{{ rescue_kit_results }}"
        state: directory
        mode: "0700"
      delegate_to: localhost
      become: false
      run_once: true

    # A host that times out gets no further task.
    - name: Replace the earlier result
      ansible.builtin.copy:
        content: did not answer
        dest: "{{ rescue_kit_results }}/{{ inventory_hostname }}.json"
        mode: "0600"
      diff: false
      when: "'inventory_hostname' not in ansible_facts"
      delegate_to: localhost
      become: false

    - name: Inspect
      rescue_kit.node.rescue_kit:
        command: inspect
        binary: "{{ rescue_kit_binary | default('rescue-kit') }}"
        path: "{{ rescue_kit_path | default('/usr/local/sbin/rescue-kit') }}"
      register: rescue_kit_seen
      # The report says why.
      failed_when: false

    - name: Keep the result
      ansible.builtin.copy:
        content: "{{ rescue_kit_seen.result | default(rescue_kit_seen.msg) }}"
        dest: "{{ rescue_kit_results }}/{{ inventory_hostname }}.json"
        mode: "0600"
      diff: false
      when: "'inventory_hostname' not in ansible_facts"
      delegate_to: localhost
      become: false
