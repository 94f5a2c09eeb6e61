---
# Restarts one node if necessary, and waits until it votes again. The play must have `serial: 1`. With baton_roll set
# to "upgrade" the package is installed first, and with "restart" the node restarts in any case.
- name: Inspect the node
  baton_info: {program: "{{ baton_program }}"}
  register: baton_node

- name: Check that the machine has a node
  ansible.builtin.fail:
    msg: "{{ inventory_hostname }} has no node. Set it up with site.yml, add.yml or replace.yml."
  when: baton_roll is defined and not baton_node.configured

- name: Upgrade the package
  ansible.builtin.import_tasks: package.yml
  when: baton_roll | default('') == 'upgrade'

- name: Restart the node
  when: >-
    baton_roll | default('') == 'restart' or baton_node.pending_restart | length > 0
    or baton_dpkg is changed and baton_roll is defined
    or ansible_check_mode and baton_node.running and (baton_copy is changed
      or (baton_set.stdout | default('{}') | from_json).restart | default([]) | length > 0)
  block:
    - name: Check the config
      ansible.builtin.command: "{{ baton_program }} config check"
      changed_when: false

    - name: Wait until the cluster can spare the node
      ansible.builtin.command: "{{ baton_program }} check --stop {{ baton_node.id }} --wait {{ baton_wait }}"
      changed_when: false
      when: baton_node.running

    - name: Restart the service
      ansible.builtin.systemd:
        name: "{{ baton_program }}.service"
        state: restarted

- name: Wait until the node is a healthy voter
  ansible.builtin.command: "{{ baton_program }} check --voter {{ baton_node.id }} --wait {{ baton_wait }}"
  changed_when: false
  when: not baton_node.has_left
