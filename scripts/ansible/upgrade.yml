---
# Installs baton_package and restarts the node, on one machine at a time. Skips nodes that already run that version.
- name: Upgrade the nodes, one at a time
  hosts: baton
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Roll
      ansible.builtin.import_role: {name: baton, tasks_from: roll}
      vars: {baton_roll: upgrade}
