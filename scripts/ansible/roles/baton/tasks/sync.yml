---
# A node that has lost its disk needs a current list of peers to rejoin, and a marked processor key to keep it from
# starting the chain again. A new member outdates the list on every machine, so add.yml and replace.yml also visit the
# members outside --limit. A member that is down or cannot write its files does not fail the run.
- name: Update the list of peers, and record that the chain has started
  ansible.builtin.command: baton member sync --json
  loop: "{{ baton_members if baton_join is defined else baton_members | select('in', ansible_play_batch) | list }}"
  delegate_to: "{{ item }}"
  register: baton_sync
  changed_when: baton_sync.rc | default(1) == 0 and (baton_sync.stdout | from_json).changed | length > 0
  failed_when: false
  ignore_unreachable: true
  any_errors_fatal: false # otherwise an unreachable member ends the play in spite of ignore_unreachable
  when: not ansible_check_mode and inventory_hostname == ansible_play_batch[0] # run_once would end the play too

- name: Report the members whose files are still outdated
  vars:
    baton_problems: >-
      {{ (item.stdout | from_json).warnings if item.rc | default(1) == 0
         else [item.stderr | default('The member did not run the command.')] }}
  ansible.builtin.debug:
    msg: "WARNING: run `baton member sync` on {{ item.item }} later: {{ baton_problems | join('; ') }}"
  loop: "{{ baton_sync.results | default([]) }}"
  loop_control: {label: "{{ item.item }}"}
  when: item is not skipped and baton_problems | length > 0
