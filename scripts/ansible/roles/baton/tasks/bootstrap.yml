---
# Only the first run creates the directory, and only on a mounted volume. If it were created below a missing mount, the
# backups would silently go to the node's own disk.
- name: Create the backup directory
  ansible.builtin.shell:
    cmd: |
      dir={{ baton_backup_to | quote }}
      if [ "$(findmnt --noheadings --output TARGET --target "$(dirname "$dir")" | tail -n 1 | tr -d /)" = "" ]; then
        echo "The parent of $dir is missing or on the root file system. Mount the backup volume." >&2
        exit 1
      fi
      mkdir -p "$dir"
    creates: "{{ baton_backup_to }}"
  when: baton_cluster.bootstrap and baton_backup_to is abs

- name: Bootstrap the cluster
  ansible.builtin.command: "{{ baton_program }} bootstrap --json"
  register: baton_bootstrap
  changed_when: baton_bootstrap.rc == 0 and (baton_bootstrap.stdout | from_json).changed
  run_once: true
  when: baton_cluster.bootstrap

# Without these files, no later run can bootstrap this chain again, even with new_chain=true.
- name: Delete the controller's copies of the node keys
  ansible.builtin.file:
    path: "{{ baton_secrets_dir }}/pending"
    state: absent
  run_once: true
  delegate_to: localhost
  become: false
  when: baton_cluster.pending
