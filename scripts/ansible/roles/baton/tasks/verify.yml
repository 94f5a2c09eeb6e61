---
# Waits until a node is healthy. The play must have `serial: 1`, because the node restarts if its files require that.
- name: Check the node
  baton_service: {wait: "{{ baton_wait }}"}
