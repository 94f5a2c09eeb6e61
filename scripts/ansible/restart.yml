---
# Restarts every node, one at a time. To restart only the nodes that need it, run site.yml.
- name: Check the inventory
  ansible.builtin.import_playbook: inventory.yml

- name: Restart the nodes, one at a time
  hosts: baton
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Roll
      ansible.builtin.import_role: {name: baton, tasks_from: roll}
      vars: {baton_roll: restart}
