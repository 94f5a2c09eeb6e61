---
# Inspects all nodes at once, so that a playbook can choose the order in which it visits them.
- name: Inspect the node
  baton_info:
  register: baton_survey

# A failing voter comes first, because the release may be its fix, and the cluster may be unable to spare another voter.
- name: Choose the voter that tries a new release first
  vars:
    baton_eligible: "{{ ansible_play_hosts | map('extract', hostvars) | selectattr('baton_survey.may_lead') | list }}"
  ansible.builtin.set_fact:
    baton_canary: >-
      {{ (baton_eligible | rejectattr('baton_survey.working') | list
          + baton_eligible | selectattr('baton_survey.crashed') | list
          + baton_eligible) | map(attribute='inventory_hostname') | first | default('') }}
