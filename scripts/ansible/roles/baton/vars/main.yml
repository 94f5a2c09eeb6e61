---
# Role variables take precedence over the inventory, so only `-e new_chain=true` can override this.
new_chain: false
ansible_pipelining: true

baton_cached_package: /var/cache/baton.deb
baton_ca_drop_in: /etc/systemd/system/baton.service.d/ansible-ca.conf

# All machines of the inventory by host name, regardless of --limit. `host` is the form that baton's commands take.
baton_machines: >-
  {%- set machines = {} -%}
  {%- for name in groups.baton -%}
  {%-   set v = hostvars[name] -%}
  {%-   set address = v.baton_address | default(v.ansible_host) | default(name) -%}
  {%-   set url_host = '[' ~ address ~ ']' if ':' in address else address -%}
  {%-   set bind = v.baton_listen_address | default(address) -%}
  {%-   set listen = {'api': baton_base_port | int + 2, 'sync': baton_base_port | int + 3} -%}
  {%-   for settings in [v.baton_settings | default({}), v.baton_host_settings | default({})] -%}
  {%-     for key in ['api', 'sync'] -%}
  {%-       set _ = listen.update({key: settings.get(key ~ '.listen') or settings.get(key, {}).get('listen') or listen[key]}) -%}
  {%-     endfor -%}
  {%-   endfor -%}
  {%-   set _ = machines.update({name: {
          'id': v.baton_id | default(name),
          'address': address,
          'host': address ~ ('=' ~ v.baton_listen_address if v.baton_listen_address is defined else ''),
          'replica': v.baton_replica | default(false) | bool,
          'bind': '[' ~ bind ~ ']' if ':' in bind else bind,
          'api': url_host ~ ':' ~ (listen.api | string).split(':')[-1],
          'sync': url_host ~ ':' ~ (listen.sync | string).split(':')[-1]}}) -%}
  {%- endfor -%}
  {{ machines }}
baton_machine: "{{ baton_machines[inventory_hostname] }}"
baton_members: "{{ baton_machines | dict2items | rejectattr('value.replica') | map(attribute='key') | list }}"

# The members that report a leader, as results of baton_info. `item` is the host name.
baton_sponsors: >-
  {{ baton_others.results | default([]) | selectattr('has_leader', 'defined') | selectattr('has_leader')
     | selectattr('chain', '==', baton_cluster.chain) | list }}

# The results of baton_info for the hosts of this run.
baton_nodes: "{{ ansible_play_hosts | map('extract', hostvars, 'baton_node') | list }}"

# The settings that the role derives from the inventory. baton_settings and baton_host_settings override them.
baton_role_settings: >-
  {%- set machines = baton_machines -%}
  {%- set members = machines.values() | rejectattr('replica') | sort(attribute='id') -%}
  {%- set settings = {'api.tls_cert': 'cert.pem', 'api.tls_key': 'keys/key.pem', 'api.auth': 'tokens'} -%}
  {%- if machines[inventory_hostname].replica -%}
  {%-   set _ = settings.update({
          'keys.token': 'keys/token',
          'upstream': members | map(attribute='api') | map('regex_replace', '^', 'https://') | list,
          'sync.sources': members | map(attribute='sync') | map('regex_replace', '^', 'https://') | list}) -%}
  {%- else -%}
  {%-   set _ = settings.update({'backup.to': baton_backup_to}) -%}
  {%-   if members | length < machines | length -%}
  {%-     set _ = settings.update({'sync.listen': machines[inventory_hostname].bind ~ ':' ~ (baton_base_port | int + 3)}) -%}
  {%-   endif -%}
  {%- endif -%}
  {{ settings }}

# The files that configure.yml installs, with their contents in base64.
baton_node_files: >-
  {%- set files = {} -%}
  {%- if baton_issued.key is defined -%}
  {%-   set _ = files.update({'keys/key.pem': baton_issued.key | b64encode,
                              'cert.pem': baton_issued.certificate | b64encode}) -%}
  {%- endif -%}
  {%- for file in baton_key_contents.results | default([]) -%}
  {%-   set _ = files.update({'keys/' ~ file.item | basename: file.content}) -%}
  {%- endfor -%}
  {%- if baton_machine.replica -%}
  {%-   set _ = files.update({'keys/token': lookup('file', baton_replica_token_file) | b64encode}) -%}
  {%-   if baton_ca_file is exists -%}
  {%-     set _ = files.update({'ca.pem': lookup('file', baton_ca_file, rstrip=false) | b64encode,
                                baton_ca_drop_in: baton_ca_drop_in_text | b64encode}) -%}
  {%-   endif -%}
  {%- endif -%}
  {{ files }}
# A variable, unlike api.ca_file, is harmless to every release that a replica may be rolled back to.
baton_ca_drop_in_text: |
  [Service]
  Environment=SSL_CERT_FILE=/etc/baton/ca.pem
baton_tokens_text: |
  {% for line in baton_tokens %}
  {{ line }}
  {% endfor %}

# The inventory must not undo what `baton member` commands and key rotations change. Nor may it change the directories,
# because that would point all nodes at empty ones.
baton_reserved_settings: [id, genesis_file, keys, keys.node, keys.processor, peers, backup, backup.recipient, data_dir,
                          meta_dir]
baton_reserved_key_files: [node.json, processor.json]
