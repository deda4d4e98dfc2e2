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
