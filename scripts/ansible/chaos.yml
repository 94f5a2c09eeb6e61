---
# Kills the leader, isolates it and splits the cluster while payments are flowing. For test clusters only: see README.md.
- name: Run the chaos tests
  hosts: baton
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Test
      ansible.builtin.import_role: {name: baton, tasks_from: chaos}
