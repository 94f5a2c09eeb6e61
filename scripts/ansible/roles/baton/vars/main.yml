---
# Role variables take precedence over the inventory, so only `-e new_chain=true` can override this.
new_chain: false
ansible_pipelining: true

baton_config_dir: /etc/{{ baton_program }}
baton_cached_package: /var/cache/{{ baton_program }}.deb

# All machines of the inventory by host name, regardless of --limit. `host` is the form that baton's commands take.
baton_machines: >-
  {%- set machines = {} -%}
  {%- for name in groups.baton -%}
  {%-   set v = hostvars[name] -%}
  {%-   set address = v.baton_address | default(v.ansible_host) | default(name) -%}
  {%-   set listen = (v.baton_settings | default({})).get('api.listen', ':' ~ (baton_base_port | int + 2)) -%}
  {%-   set _ = machines.update({name: {
          'id': v.baton_id | default(name),
          'address': address,
          'host': address ~ ('=' ~ v.baton_listen_address if v.baton_listen_address is defined else ''),
          'api': ('[' ~ address ~ ']' if ':' in address else address) ~ ':' ~ listen.split(':')[-1]}}) -%}
  {%- endfor -%}
  {{ machines }}
baton_machine: "{{ baton_machines[inventory_hostname] }}"

# The results of baton_info for the hosts of this run.
baton_nodes: "{{ ansible_play_hosts | map('extract', hostvars, 'baton_node') | list }}"

# The keys and values for `baton config set`.
baton_setting_args: >-
  {%- set args = [] -%}
  {%- set role = {'api.tls_cert': 'cert.pem', 'api.tls_key': 'keys/key.pem', 'api.auth': 'tokens',
                  'backup.to': baton_backup_to} -%}
  {%- for key, value in (role | combine(baton_settings)).items() -%}
  {%-   set _ = args.extend([key, value if value is string else value | to_json]) -%}
  {%- endfor -%}
  {{ args }}

# The inventory must not undo what `baton member` commands and key rotations change. Nor may it change the directories,
# because that would point all nodes at empty ones.
baton_reserved_settings: [id, genesis_file, keys, keys.node, keys.processor, peer, peer.peers, raftify,
                          raftify.peer_list, backup, backup.recipient, data_dir, meta_dir]
baton_reserved_key_files: [node.json, processor.json]
