---
# configure.yml adds the remaining settings. config.json marks the machine as configured, so it is installed last.
- name: Install the replica's genesis file and config
  vars:
    baton_replica_config:
      id: "{{ baton_machine.id }}"
      roles: [api]
      data_dir: /var/lib/baton/data
      api: {listen: "{{ baton_machine.bind }}:{{ baton_base_port | int + 2 }}"}
  baton_files:
    files: >-
      {{ {'genesis.json': lookup('file', baton_cluster.genesis, rstrip=false) | b64encode,
          'config.json': baton_replica_config | to_nice_json | b64encode} | to_json }}
  when: not ansible_check_mode
