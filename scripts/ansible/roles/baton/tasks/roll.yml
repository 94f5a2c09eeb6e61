---
# Restarts one node, and waits until it is healthy. The play must have `serial: 1`. With baton_roll set to "upgrade" or
# "rollback", the package is installed first, and the node restarts only if necessary. A rollback neither asks whether
# the cluster can spare a member, nor requires it to become healthy.
- name: Inspect the node
  baton_info:
  register: baton_node

- name: Check that the machine has a node
  ansible.builtin.fail:
    msg: "{{ inventory_hostname }} has no node. Set it up with site.yml, add.yml or replace.yml."
  when: not baton_node.configured

- name: Replace the package
  ansible.builtin.include_tasks: package.yml
  vars: {baton_current_version: "{{ baton_node.version }}"}
  when: baton_roll != 'restart'

- name: Restart the node, and check it
  baton_service:
    restart: "{{ baton_roll == 'restart' or (baton_copy if ansible_check_mode else baton_dpkg) is changed }}"
    rollback: "{{ baton_roll == 'rollback' and not baton_node.replica }}"
    wait: "{{ baton_wait }}"
