---
# Inspects all nodes at once, so that a playbook can choose the order in which it visits them.
- name: Inspect the node
  baton_info:
  register: baton_survey

- name: Choose the node that tries a new release first
  ansible.builtin.set_fact:
    baton_canary: >-
      {{ ansible_play_hosts | map('extract', hostvars) | selectattr('baton_survey.may_lead')
         | map(attribute='inventory_hostname') | first | default('') }}
