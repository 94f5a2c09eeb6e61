---
# The other playbooks import this check, because Ansible reports success if a play matches no hosts.
- name: Check the inventory
  hosts: all:localhost
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Check that the inventory contains the group baton # noqa: run-once[task] (the strategy is linear)
      ansible.builtin.assert:
        that: groups.baton | default([]) | length > 0
        fail_msg: The inventory has no hosts in the group baton. The group has this name for every application.
        quiet: true
      run_once: true
