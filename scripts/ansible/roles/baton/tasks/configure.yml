---
# Applies the inventory to one node, and restarts the node if necessary. The play must have `serial: 1`.
- name: Issue a certificate if the node lacks a valid one
  baton_certificate:
    ca: "{{ baton_ca_file }}"
    ca_key: "{{ baton_secrets_dir }}/ca.key"
    name: "{{ baton_machine.id }}"
    address: "{{ baton_machine.address }}"
    current: "{{ baton_issued.certificate | default(baton_node.certificate) }}"
  register: baton_issued
  failed_when: false
  no_log: true
  delegate_to: localhost
  become: false
  when: baton_issue_certificates | bool

- name: Report a failure to issue the certificate
  ansible.builtin.fail:
    msg: "{{ baton_issued.msg }}"
  when: baton_issued.msg is defined

- name: Read the key files
  ansible.builtin.slurp: {src: "{{ item }}"}
  loop: "{{ baton_key_files | list }}"
  register: baton_key_contents
  no_log: true
  delegate_to: localhost
  become: false

- name: Install the certificate and the key files
  baton_files:
    files: "{{ baton_node_files | to_json }}"
    restart_for: [ca.pem, "{{ baton_ca_drop_in }}"]
  register: baton_written

- name: Apply the settings
  baton_config:
    settings: "{{ [baton_role_settings, baton_settings, baton_host_settings] | to_json }}"
    reserved: "{{ baton_reserved_settings }}"
  register: baton_set

- name: Report the changed settings # noqa: no-handler (the report must precede the restart)
  ansible.builtin.debug:
    msg: {changed: "{{ baton_set.settings }}", restart: "{{ baton_set.restart }}"}
  when: baton_set is changed

# This is not a handler, because the files may have been changed by an earlier run that was interrupted. A running node
# knows whether it needs a restart, except in check mode, where its files have not changed.
- name: Reload or restart the node, and check it
  baton_service:
    restart: "{{ ansible_check_mode and (baton_set.restart + baton_written.restart) | length > 0 }}"
    verify: "{{ baton_verify | default(true) }}"
    wait: "{{ baton_wait }}"
