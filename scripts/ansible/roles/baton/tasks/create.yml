---
# Installs a node's config and keys. They come from `baton init` for a new chain, and otherwise from a running member,
# because only the cluster knows its current members and keys. They are never copied again.
- name: Read the node's initial files
  ansible.builtin.shell:
    cmd: set -o pipefail; COPYFILE_DISABLE=1 tar -cf - . | base64
    chdir: "{{ baton_secrets_dir }}/pending/{{ baton_machine.id }}"
    executable: /bin/bash
  register: baton_initial_files
  changed_when: false
  no_log: true
  delegate_to: localhost
  become: false
  when: baton_cluster.bootstrap and not ansible_check_mode

- name: Join the cluster
  when: not baton_cluster.bootstrap
  block:
    # If a later task fails, the next run admits a new key, and this one is forgotten.
    - name: Admit the node and fetch its files
      ansible.builtin.shell:
        cmd: |
          set -eo pipefail
          dir=$(mktemp -d -p /run)
          trap 'rm -rf "$dir"' EXIT
          # If the old machine still works, the other members may be backfilling from it.
          id={{ baton_machine.id | quote }}
          if [[ {{ baton_join | quote }} == replace* ]] && baton check --voter "$id" >/dev/null 2>&1; then
            baton check --wipe "$id" --wait {{ baton_wait | quote }} >&2
          fi
          baton member {{ baton_join }} --id "$id" --host {{ baton_machine.host | quote }} --out "$dir" >&2
          test -e "$dir/config.json"
          # The new node inherits the settings of this member, so it also needs their original values.
          test ! -e /etc/baton/ansible-originals.json || cp -p /etc/baton/ansible-originals.json "$dir"
          tar -C "$dir" -cf - . | base64
        executable: /bin/bash
      delegate_to: "{{ baton_sponsors | map(attribute='item') | first | default(inventory_hostname) }}"
      throttle: 1
      register: baton_admission
      changed_when: baton_admission.rc == 0
      failed_when: false
      no_log: true

    - name: Report a failed admission
      ansible.builtin.fail:
        msg: "{{ baton_admission.stderr | default('The member did not run the command.') }}"
      when: not ansible_check_mode and baton_admission.rc | default(1) != 0

    - name: List the remaining manual steps
      ansible.builtin.debug:
        msg: "{{ baton_admission.stderr_lines | select('match', 'Note: |  - ') | list }}"
      when: not ansible_check_mode

# config.json marks the machine as configured, so it is installed last.
- name: Install the node's config and keys
  ansible.builtin.shell:
    cmd: |
      set -eo pipefail
      dir=$(mktemp -d -p "$PWD")
      trap 'rm -rf "$dir"' EXIT
      base64 -d | tar -C "$dir" -xpf - --no-same-owner --no-overwrite-dir
      mv "$dir"/keys/* keys/
      find "$dir" -maxdepth 1 -type f ! -name config.json -exec mv -t . {} +
      chgrp baton "$dir/config.json"
      chmod g+r "$dir/config.json"
      sync -f .
      mv "$dir/config.json" .
      sync .
    stdin: "{{ (baton_initial_files if baton_cluster.bootstrap else baton_admission).stdout | default('') }}"
    chdir: /etc/baton
    executable: /bin/bash
  changed_when: true
  no_log: true
  when: not ansible_check_mode
