---
- name: Upgrade the node
  ansible.builtin.import_tasks: roll.yml
  vars: {baton_roll: upgrade}

- name: Let the node lead with the new release
  baton_canary: {time: "{{ baton_canary_time }}"}
  when: not ansible_check_mode
