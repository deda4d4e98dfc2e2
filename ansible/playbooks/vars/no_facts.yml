---
# With `--start-at-task`, Ansible can gather facts although a play says not to. This name of no module makes that fail. A cached fact
# would override it in group_vars.
ansible_facts_modules: [run_the_whole_playbook_without_start_at_task]
