---
# The other playbooks import these checks. The first is needed because Ansible reports success if a play matches no
# hosts. It leaves out ungrouped hosts, because a stray token file in an inventory directory becomes such a host's name.
- name: Check the inventory
  hosts: all:localhost:!ungrouped
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Check that the inventory contains the group baton # noqa: run-once[task] (the strategy is linear)
      ansible.builtin.assert:
        that: groups.baton | default([]) | length > 0
        fail_msg: The inventory has no hosts in the group baton. The group has this name for every application.
        quiet: true
      run_once: true

- name: Check the inventory's variables and files
  hosts: baton
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Check
      ansible.builtin.import_role: {name: baton, tasks_from: inventory}
