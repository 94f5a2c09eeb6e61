---
# Every decision is based on the current state of the machines, so an interrupted run can simply be repeated.
- name: Check the types of the inventory's variables
  ansible.builtin.assert:
    that: baton_settings is mapping and baton_tokens is mapping and baton_key_files is not string
    fail_msg: >-
      baton_settings and baton_tokens must be dictionaries, and baton_key_files a list. An INI inventory can turn them
      into strings, so write them in group_vars/baton.yml.
    quiet: true

- name: Check the inventory
  ansible.builtin.assert:
    that:
      - baton_chain_id is defined
      - baton_backup_to is defined and baton_backup_to is match('/|s3://')
      - baton_secrets_dir is abs
      - baton_machines.values() | map(attribute='id') | unique | length == groups.baton | length
    quiet: true

- name: Check that the inventory leaves the cluster's data and keys alone
  vars:
    baton_reserved: >-
      {{ baton_settings.keys() | select('in', baton_reserved_settings) | list
         + baton_key_files | map('basename') | select('in', baton_reserved_key_files) | list }}
  ansible.builtin.assert:
    that: baton_reserved | length == 0
    fail_msg: >-
      The inventory must not set {{ baton_reserved | join(', ') }}. KEYS.md and MAINTENANCE.md explain how to change
      keys and directories.
    quiet: true

- name: Inspect the machine
  baton_info: {program: "{{ baton_program }}"}
  register: baton_node

- name: Prepare the secrets on the controller
  baton_secrets:
    program: "{{ baton_program }}"
    path: "{{ baton_secrets_dir }}"
    chain_id: "{{ baton_chain_id }}"
    new_chain: "{{ new_chain }}"
    machines: "{{ baton_machines.values() | list }}"
    nodes: "{{ baton_nodes }}"
    balance: "{{ baton_initial_balance | string }}"
    init_args: "{{ ['--base-port', baton_base_port | string] + baton_init_args }}"
    clients: "{{ baton_tokens }}"
  register: baton_cluster
  run_once: true
  delegate_to: localhost
  become: false

- name: Check that a machine without a node may get one
  ansible.builtin.assert:
    that: baton_cluster.bootstrap or baton_join is defined
    fail_msg: >-
      {{ inventory_hostname }} has no node. Use add.yml for a new member, or replace.yml for a lost one.
      If all machines are lost, restore a backup as described in BACKUP.md.
    quiet: true
  when: not baton_node.configured

- name: Check that the node matches the inventory
  ansible.builtin.assert:
    that: baton_node.id == baton_machine.id and baton_node.address == baton_machine.address
    fail_msg: >-
      This machine runs {{ baton_node.id }} at {{ baton_node.address }}, but the inventory expects
      {{ baton_machine.id }} at {{ baton_machine.address }}. Correct baton_id and baton_address, or move the node
      with `baton member move` first.
    quiet: true
  when: baton_node.configured

# Only upgrade.yml replaces an installed package, because that must happen on one machine at a time.
- name: Install the package
  ansible.builtin.import_tasks: package.yml
  when: not baton_node.installed

- name: Set up a new node
  ansible.builtin.import_tasks: create.yml
  when: not baton_node.configured

# The remaining tasks need the files that check mode has not created.
- name: Configure and start the node
  ansible.builtin.import_tasks: configure.yml
  when: not ansible_check_mode or baton_node.installed and baton_node.configured

- name: Start the chain
  ansible.builtin.import_tasks: bootstrap.yml

- name: Write the Prometheus target file
  ansible.builtin.copy:
    content: "{{ [{'targets': baton_machines.values() | map(attribute='api') | sort}] | to_nice_json }}\n"
    dest: "{{ baton_targets_file }}"
    mode: "0644"
  run_once: true
  delegate_to: localhost
  become: false
