---
- name: Issue a certificate if the node lacks a valid one
  baton_certificate:
    path: "{{ baton_secrets_dir }}"
    name: "{{ baton_machine.id }}"
    address: "{{ baton_machine.address }}"
    current: "{{ baton_node.certificate }}"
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

- name: Install the certificate
  ansible.builtin.copy:
    content: "{{ baton_issued[item.field] }}"
    dest: "{{ baton_config_dir }}/{{ item.file }}"
    mode: "{{ item.mode }}"
  loop:
    - {field: key, file: keys/key.pem, mode: "0600"}
    - {field: certificate, file: cert.pem, mode: "0644"}
  no_log: true
  diff: false
  when: baton_issued.certificate is defined

- name: Install the hashes of the tokens
  ansible.builtin.copy:
    content: "{{ baton_cluster.hashes }}"
    dest: "{{ baton_config_dir }}/tokens"
    mode: "0644"

- name: Install further key files
  ansible.builtin.copy:
    src: "{{ item }}"
    dest: "{{ baton_config_dir }}/keys/"
    owner: "{{ baton_program }}"
    group: "{{ baton_program }}"
    mode: "0600"
  loop: "{{ baton_key_files }}"
  diff: false

# A value may be a secret, so only baton's own output is shown. In check mode, the files that the settings refer to
# may not exist yet, hence --force.
- name: Apply the settings
  ansible.builtin.command:
    argv: >-
      {{ [baton_program, 'config', 'set', '--json'] + (['--dry-run', '--force'] if ansible_check_mode else [])
         + ['--'] + baton_setting_args }}
  register: baton_set
  check_mode: false
  changed_when: false
  failed_when: false
  no_log: true

- name: Report the changed settings
  ansible.builtin.debug:
    msg: "{{ baton_set.stderr or baton_set.stdout | from_json }}"
  changed_when: baton_set.rc == 0
  failed_when: baton_set.rc != 0
  when: baton_set.rc != 0 or (baton_set.stdout | from_json).get('changed') | length > 0

# This is not a handler, because the files may have been changed by an earlier run that was interrupted.
- name: Reload the node
  ansible.builtin.command: "{{ baton_program }} reload --json"
  register: baton_reload
  changed_when: baton_reload.rc == 0 and (baton_reload.stdout | from_json).changed | length > 0
  when: baton_node.running

- name: Start the node and its backup timer
  ansible.builtin.systemd:
    name: "{{ item }}"
    state: started
    enabled: true
  loop: ["{{ baton_program }}.service", "{{ baton_program }}-backup.timer"]
