---
# Injects baton_fault, checks that it has the intended effect, and waits until the cluster has recovered.
- name: Find the leader
  ansible.builtin.command: baton status --json
  register: baton_before
  until: baton_before is succeeded
  retries: 60
  delay: 1
  changed_when: false
  failed_when: not (baton_before.stdout | default('{}', true) | from_json).leader | default('')
  run_once: true

- name: Choose the machines
  vars:
    baton_leader: >-
      {{ baton_machines | dict2items | selectattr('value.id', '==', (baton_before.stdout | from_json).leader)
         | map(attribute='key') | list }}
    baton_candidates: >-
      {{ (baton_leader if baton_fault.leader | bool else []) + baton_members | reject('in', baton_leader) | list }}
  ansible.builtin.set_fact:
    baton_victims: "{{ baton_candidates[: [baton_fault.cut | int, 1] | max] }}"

- name: Mark the start of the fault
  ansible.builtin.shell: >-
    echo {{ (baton_fault.name ~ ' (' ~ baton_victims | join(', ') ~ ')') | quote }} >>{{ baton_chaos_marks | quote }}
  changed_when: true
  run_once: true
  delegate_to: localhost
  become: false

# systemd restarts the node by itself.
- name: Kill the node and its supervisor # noqa: command-instead-of-module (the module cannot send a signal)
  ansible.builtin.command: systemctl kill --signal=KILL baton.service
  changed_when: true
  when: inventory_hostname in baton_victims and baton_fault.cut | int == 0

# The rules are in their own table, and match only the members' peer ports, so SSH, the API and the operator's rules are
# unaffected. The table exists only while a transient unit runs, and systemd stops that unit after the timeout, whatever
# happens to Ansible.
- name: Cut the machine off from the majority
  ansible.builtin.shell:
    cmd: |
      set -eo pipefail
      ports='{{ baton_members | map('extract', hostvars, ['baton_chaos_port', 'stdout']) | unique | join(', ') }}'
      addresses=$(getent ahosts {{ baton_members | reject('in', baton_victims) | map('extract', baton_machines, 'address')
                                   | map('quote') | join(' ') }} | cut -d ' ' -f 1 | sort -u)
      chain() {
        echo -n "chain $1 { type filter hook $1 priority 0; "
        for address in $addresses; do
          [[ $address == *:* ]] && family=ip6 || family=ip
          for port in sport dport; do
            echo -n "$family $2 $address tcp $port { $ports } drop; "
          done
        done
        echo -n '}; '
      }
      systemd-run --unit=baton-chaos-firewall --collect --property=RuntimeMaxSec={{ baton_chaos_timeout | int }} \
        --property="ExecStartPre=nft 'table inet baton_chaos { $(chain input saddr) $(chain output daddr) }'" \
        --property='ExecStopPost=nft delete table inet baton_chaos' sleep infinity
    executable: /bin/bash
  changed_when: true
  when: inventory_hostname in baton_victims and baton_fault.cut | int > 0

- name: Mark that the fault is in effect
  ansible.builtin.shell: echo expect {{ baton_fault.expect }} >>{{ baton_chaos_marks | quote }}
  changed_when: true
  run_once: true
  delegate_to: localhost
  become: false

- name: Let the fault last
  ansible.builtin.wait_for: {timeout: "{{ baton_chaos_hold if baton_fault.cut | int > 0 else 10 }}"}
  run_once: true
  delegate_to: localhost
  become: false

# Without this check, a fault that missed its target would look like a perfect failover.
- name: Check that the majority has noticed the fault and has a leader
  vars:
    baton_view: "{{ baton_during.stdout | default('{}', true) | from_json }}"
    baton_silent: "{{ baton_view.nodes | rejectattr('alive') | map(attribute='id') | list }}"
    baton_victim_ids: "{{ baton_victims | map('extract', baton_machines, 'id') | list }}"
  ansible.builtin.command: baton status --json
  register: baton_during
  until: baton_during is succeeded
  retries: 60
  delay: 1
  changed_when: false
  failed_when: >-
    not baton_view.leader | default('')
    or baton_fault.leader | bool and baton_view.term <= (baton_before.stdout | from_json).term
    or baton_fault.cut | int > 0 and (baton_victim_ids is not subset(baton_silent) or baton_view.leader in baton_victim_ids)
  when: inventory_hostname == baton_members | reject('in', baton_victims) | first

- name: Mark the end of the fault
  ansible.builtin.shell: echo heal >>{{ baton_chaos_marks | quote }}
  changed_when: true
  run_once: true
  delegate_to: localhost
  become: false

- name: Remove the firewall rules # noqa: command-instead-of-module (the module fails if the unit has expired)
  ansible.builtin.command: systemctl stop baton-chaos-firewall.service
  register: baton_heal
  changed_when: baton_heal.rc == 0
  failed_when: baton_heal.rc not in [0, 5] # 5 means that there is no such unit
  when: inventory_hostname in baton_victims and baton_fault.cut | int > 0

- name: Wait until every node is a healthy voter again
  ansible.builtin.command: baton check --voter {{ baton_node.id }} --wait {{ baton_wait }}
  changed_when: false
