---
- name: Check that the backup directory exists
  ansible.builtin.shell:
    cmd: |
      timeout 30 test -d {{ baton_backup_to | quote }} && exit
      echo {{ baton_backup_to | quote }} "is missing. Mount the backup volume, or create the directory on it." >&2
      exit 1
  changed_when: false
  check_mode: false
  when: baton_backup_to is abs and not baton_machine.replica and not (ansible_check_mode and baton_cluster.bootstrap)
