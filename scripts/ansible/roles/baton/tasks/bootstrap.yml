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
      mkdir -p "$dir" && sync --file-system "$dir"
    creates: "{{ baton_backup_to }}"
  when: baton_cluster.bootstrap and baton_backup_to is abs

- name: Bootstrap the cluster
  ansible.builtin.command: baton bootstrap --json
  register: baton_bootstrap
  changed_when: baton_bootstrap.rc == 0 and (baton_bootstrap.stdout | from_json).changed
  run_once: true
  when: baton_cluster.bootstrap

# Once the inventory contains the genesis file, no run can bootstrap this chain again, even with new_chain=true and an
# old copy of the secrets.
- name: Add the genesis file to the inventory, and delete the controller's copies of the node keys
  baton_bootstrapped:
    pending: "{{ baton_secrets_dir }}/pending"
    genesis: "{{ baton_genesis_file }}"
  run_once: true
  delegate_to: localhost
  become: false
