---
# Like site.yml, but a machine without a node takes over the member with its baton_id. The old machine is locked out.
- name: Replace machines
  ansible.builtin.import_playbook: site.yml
  vars: {baton_join: replace}
