---
# Installs baton_package and restarts the node, on one machine at a time. Skips nodes that already run that version.
- name: Check the inventory
  ansible.builtin.import_playbook: inventory.yml

- name: Inspect the nodes
  hosts: baton
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Inspect
      ansible.builtin.import_role: {name: baton, tasks_from: survey}

    - name: Report that the release will not be tried
      ansible.builtin.debug:
        msg: "WARNING: none of the selected nodes may lead, so this run does not try the release as the leader."
      when: baton_canary == '' and inventory_hostname == ansible_play_hosts[0]

# Much of the code runs only on the leader, so a release proves little on a follower.
- name: Try the release on the first voter that may lead
  hosts: baton
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Upgrade the voter, and let it lead
      ansible.builtin.include_role: {name: baton, tasks_from: canary}
      when: inventory_hostname == baton_canary

# Replicas come before the other members, because they need an application version before the chain switches to it.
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

- name: Upgrade the other members, one at a time
  hosts: baton
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Upgrade the member
      ansible.builtin.include_role: {name: baton, tasks_from: roll}
      vars: {baton_roll: upgrade}
      when: not baton_replica | default(false) | bool and inventory_hostname != baton_canary
