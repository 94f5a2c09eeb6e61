---
# Replaces a bad release with the older baton_package. Unlike upgrade.yml, it restarts a member even if the
# cluster cannot spare it, so it also works when the chain is down. Skips nodes that already run that version.
- name: Check the inventory
  ansible.builtin.import_playbook: inventory.yml

- name: Inspect the nodes
  hosts: baton
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Inspect
      ansible.builtin.import_role: {name: baton, tasks_from: survey}

# These members come first, because the chain may still be running on the others.
- name: Roll back the members that do not work, one at a time
  hosts: baton
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Roll back the member
      ansible.builtin.include_role: {name: baton, tasks_from: roll}
      vars: {baton_roll: rollback}
      when: not baton_survey.replica and not baton_survey.working

- name: Roll back the other members, one at a time
  hosts: baton
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Roll back the member
      ansible.builtin.include_role: {name: baton, tasks_from: roll}
      vars: {baton_roll: rollback}
      when: not baton_survey.replica and baton_survey.working

- name: Check that the members are healthy, one at a time
  hosts: baton
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Check the member
      ansible.builtin.include_role: {name: baton, tasks_from: verify}
      when: not baton_survey.replica

- name: Roll back the replicas, one at a time
  hosts: baton
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Roll back the replica
      ansible.builtin.include_role: {name: baton, tasks_from: roll}
      vars: {baton_roll: rollback}
      when: baton_survey.replica
