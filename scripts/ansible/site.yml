---
# Creates the cluster (with -e new_chain=true), or applies the inventory to an existing cluster.
# See operating/ansible.md.
- name: Check the inventory
  ansible.builtin.import_playbook: inventory.yml

- name: Prepare the machines, and install the tokens
  hosts: baton
  gather_facts: false
  become: true
  any_errors_fatal: true
  roles: [baton]

# These nodes come first, because the cluster may be unable to spare another node. They are checked later, because none
# of them can be healthy until a majority is running.
- name: Start the nodes that are new, stopped or broken, one at a time
  hosts: baton
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Start the node
      ansible.builtin.include_role: {name: baton, tasks_from: configure}
      vars: {baton_verify: false}
      when: baton_has_files and (not baton_node.responding or baton_node.unverified)

- name: Bootstrap a new chain
  hosts: baton
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Bootstrap
      ansible.builtin.include_role: {name: baton, tasks_from: bootstrap}
      when: baton_cluster.pending and not baton_replica | default(false) | bool

- name: Configure the members, one at a time
  hosts: baton
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Configure the member
      ansible.builtin.include_role: {name: baton, tasks_from: configure}
      when: baton_has_files and not baton_replica | default(false) | bool

- name: Configure the replicas, one at a time
  hosts: baton
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Configure the replica
      ansible.builtin.include_role: {name: baton, tasks_from: configure}
      when: baton_has_files and baton_replica | default(false) | bool

- name: Test the machines and the network between them
  hosts: baton
  gather_facts: false
  become: true
  tasks:
    - name: Test
      ansible.builtin.import_role: {name: baton, tasks_from: doctor}

# This comes last, so that a missing volume does not hold up an urgent change such as revoking a token.
- name: Check the backup volume
  hosts: baton
  gather_facts: false
  become: true
  tasks:
    - name: Check
      ansible.builtin.import_role: {name: baton, tasks_from: volume}
