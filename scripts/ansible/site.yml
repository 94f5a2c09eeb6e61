---
# Creates the cluster (with -e new_chain=true), or applies the inventory to an existing cluster. See README.md.
- name: Configure the nodes
  hosts: baton
  gather_facts: false
  become: true
  any_errors_fatal: true
  roles: [baton]

- name: Restart the nodes that need it, one at a time
  hosts: baton
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Roll
      ansible.builtin.import_role: {name: baton, tasks_from: roll}

# This comes last, so that a missing volume does not hold up an urgent change such as revoking a token.
- name: Check the backup volume
  hosts: baton
  gather_facts: false
  become: true
  tasks:
    - name: Check
      ansible.builtin.import_role: {name: baton, tasks_from: volume}
