---
# Like site.yml, but a machine without a node joins the cluster as a new member.
- name: Add machines
  ansible.builtin.import_playbook: site.yml
  vars: {baton_join: add}
