---
# Every decision is based on the current state of the machines, so an interrupted run can simply be repeated.
- name: Check that the inventory lists the tokens
  ansible.builtin.assert:
    that:
      - baton_tokens is defined and baton_tokens is sequence and baton_tokens is not string and baton_tokens is not mapping
    fail_msg: >-
      baton_tokens must list the lines that `baton token issue` prints. An INI inventory can turn the list into a
      string, so write it in group_vars/baton.yml.
    quiet: true

- name: Check the inventory
  ansible.builtin.assert:
    that:
      - baton_chain_id is defined
      - baton_backup_to is defined and baton_backup_to is match('/|s3://')
      - baton_secrets_dir is abs and baton_genesis_file is abs and baton_ca_file is abs
      - baton_machines.values() | map(attribute='id') | unique | length == groups.baton | length
    quiet: true

- name: Check that the inventory leaves the cluster's data and keys alone
  vars:
    baton_reserved: >-
      {{ (baton_settings | list + baton_host_settings | list) | select('in', baton_reserved_settings) | list
         + baton_key_files | map('basename') | select('in', baton_reserved_key_files) | list }}
  ansible.builtin.assert:
    that: baton_reserved | length == 0
    fail_msg: >-
      The inventory must not set {{ baton_reserved | join(', ') }}. The guides in /usr/share/doc/baton/operating
      explain how to change keys and directories.
    quiet: true

- name: Check the tokens and the controller's secret files against the inventory
  baton_hashes:
    tokens: "{{ baton_tokens | to_json }}"
    key_files: "{{ baton_key_files | to_json }}"
    replica_token_file: "{{ baton_replica_token_file if baton_machine.replica else omit }}"
  delegate_to: localhost
  become: false

- name: Inspect the machine
  baton_info: {listen: "{{ baton_machine.bind }}"}
  register: baton_node

- name: Prepare the secrets on the controller
  baton_secrets:
    path: "{{ baton_secrets_dir }}"
    chain_id: "{{ baton_chain_id }}"
    new_chain: "{{ new_chain }}"
    machines: "{{ baton_machines.values() | list }}"
    nodes: "{{ baton_nodes }}"
    balance: "{{ baton_initial_balance | string }}"
    init_args: "{{ ['--base-port', baton_base_port | string] + baton_init_args }}"
    genesis: "{{ baton_genesis_file }}"
    ca: "{{ baton_ca_file if baton_issue_certificates | bool else omit }}"
  register: baton_cluster
  run_once: true
  delegate_to: localhost
  become: false

- name: Check that a machine without a node may get one
  ansible.builtin.assert:
    that: baton_cluster.bootstrap or baton_join is defined or baton_machine.replica
    fail_msg: >-
      {{ inventory_hostname }} has no node. Use add.yml for a new member, or replace.yml for a lost one.
      If all machines are lost, restore a backup as described in operating/restore.md.
    quiet: true
  when: not baton_node.configured

- name: Check that the inventory marks exactly the replicas
  ansible.builtin.assert:
    that: baton_node.replica == baton_machine.replica
    fail_msg: >-
      {{ inventory_hostname }} runs a {{ 'replica' if baton_node.replica else 'member' }}.
      Set baton_replica={{ baton_node.replica | lower }} for this host.
    quiet: true
  when: baton_node.configured

- name: Check that the node matches the inventory
  ansible.builtin.assert:
    that: baton_node.id == baton_machine.id and (baton_node.replica or baton_node.address == baton_machine.address)
    fail_msg: >-
      This machine runs {{ baton_node.id }} at {{ baton_node.address }}, but the inventory expects
      {{ baton_machine.id }} at {{ baton_machine.address }}. Correct baton_id and baton_address, or move the node
      with `baton member move` first.
    quiet: true
  when: baton_node.configured

- name: Find the cluster for a new machine
  when: not baton_node.configured and not baton_cluster.bootstrap
  block:
    - name: Look for a running member
      baton_info:
      loop: "{{ baton_members | reject('==', inventory_hostname) | list }}"
      delegate_to: "{{ item }}"
      register: baton_others
      ignore_unreachable: true
      any_errors_fatal: false # otherwise an unreachable member ends the play in spite of ignore_unreachable

    - name: Check that the cluster is running
      ansible.builtin.assert:
        that: baton_sponsors | length > 0
        fail_msg: No machine in the inventory reports a leader. See operating/troubleshooting.md.
        quiet: true

# Only upgrade.yml and rollback.yml replace an installed package, because that must happen one machine at a time.
- name: Install the package
  ansible.builtin.include_tasks: package.yml
  vars: {baton_current_version: "{{ baton_sponsors | map(attribute='version') | first | default('') }}"}
  when: not baton_node.installed

- name: Set up a new node
  ansible.builtin.include_tasks: "{{ 'replica.yml' if baton_machine.replica else 'create.yml' }}"
  when: not baton_node.configured

- name: Report the new node in check mode
  ansible.builtin.debug:
    msg: "{{ baton_machine.id }} would be set up and started at {{ baton_machine.address }}."
  changed_when: true
  when: ansible_check_mode and not baton_node.configured

- name: Note whether the node's files exist, which check mode does not create
  ansible.builtin.set_fact:
    baton_has_files: "{{ not ansible_check_mode or baton_node.installed and baton_node.configured }}"

# Tokens reach all nodes at once, so that a problem with one node's settings does not hold up a revocation.
- name: Install the hashes of the tokens
  baton_files:
    files: "{{ {'tokens': baton_tokens_text | b64encode} | to_json }}"
  when: baton_has_files

# A node with invalid files refuses to reload. configure.yml repairs its files and reloads again, or reports the error.
# The reload also picks up the peers that baton-sync.timer has written earlier, which is not a change by this run.
- name: Reload the tokens
  ansible.builtin.command: baton reload --json
  register: baton_reload
  changed_when: baton_reload.rc == 0 and (baton_reload.stdout | from_json).changed not in [[], ['peers']]
  failed_when: false
  when: baton_node.responding and not ansible_check_mode

- name: Report a node that still uses its old tokens
  ansible.builtin.debug:
    msg: "WARNING: {{ inventory_hostname }} accepts its old tokens until it reloads: {{ baton_reload.stderr }}"
  when: baton_reload.rc | default(0) != 0

- name: Create the directory of the Prometheus target file
  ansible.builtin.file: {path: "{{ baton_targets_file | dirname }}", state: directory, mode: "0755"}
  run_once: true
  delegate_to: localhost
  become: false
  when: baton_targets_file is abs and baton_targets_file | dirname is not exists

- name: Write the Prometheus target file
  ansible.builtin.copy:
    content: "{{ [{'targets': baton_machines.values() | map(attribute='api') | sort}] | to_nice_json }}\n"
    dest: "{{ baton_targets_file }}"
    mode: "0644"
  run_once: true
  delegate_to: localhost
  become: false
