---
# This comes first, because Ansible's own errors about a wrong type can quote the value, which may contain a secret.
- name: Check the types of the inventory's variables
  ansible.builtin.assert:
    that: baton_settings is mapping and baton_host_settings is mapping and baton_key_files is mapping
    fail_msg: >-
      baton_settings, baton_host_settings and baton_key_files must be dictionaries. An INI inventory can turn them into
      strings, so write them in group_vars or host_vars.
    quiet: true

- name: Check the locations of the controller's files
  baton_paths:
    sources: "{{ ansible_inventory_sources }}"
    inventory: "{{ inventory_dir }}"
    secrets: "{{ baton_secrets_dir }}"
    genesis: "{{ baton_genesis_file }}"
    ca: "{{ baton_ca_file }}"
    others: >-
      {{ [baton_targets_file, baton_replica_token_file, baton_chaos_key, baton_chaos_token_file] + baton_key_files | list }}
  delegate_to: localhost
  become: false
