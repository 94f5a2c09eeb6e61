---
# Installs baton_package and restarts the node, on one machine at a time. Skips nodes that already run that version.
- name: Check the inventory
  ansible.builtin.import_playbook: inventory.yml

# Replicas come first, because they need an application version before the chain switches to it.
- name: Upgrade the replicas, one at a time
  hosts: baton
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Upgrade the replica
      ansible.builtin.include_role: {name: baton, tasks_from: roll}
      vars: {baton_roll: upgrade}
      when: baton_replica | default(false) | bool

- name: Upgrade the members, one at a time
  hosts: baton
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Upgrade the member
      ansible.builtin.include_role: {name: baton, tasks_from: roll}
      vars: {baton_roll: upgrade}
      when: not baton_replica | default(false) | bool
