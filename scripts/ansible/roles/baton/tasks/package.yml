---
- name: Copy the package
  ansible.builtin.copy:
    src: "{{ baton_package }}"
    dest: "{{ baton_cached_package }}"
    mode: "0644"
  register: baton_copy
  diff: false

- name: Check the package
  when: not ansible_check_mode
  block:
    # This catches a workstation's outdated package, and keeps a rollback from spreading the bad package.
    - name: Compare the package's version with the cluster's
      ansible.builtin.shell:
        cmd: |
          set -eo pipefail
          source={{ baton_package | quote }} current={{ baton_current_version | quote }}
          version=$(dpkg-deb --field {{ baton_cached_package }} Version)
          if {{ (baton_roll | default('') == 'rollback') | lower }}; then
            refused=gt advice="A rollback needs the previous package."
          else
            refused=lt advice="To roll back, run rollback.yml."
          fi
          if [ -n "$current" ] && dpkg --compare-versions "$version" $refused "$current"; then
            echo "$source has version $version, but the cluster runs $current. $advice" >&2
            exit 1
          fi
        executable: /bin/bash
      changed_when: false

    - name: Ask whether the node may switch to the package
      baton_service:
        package: "{{ baton_cached_package }}"
        wait: "{{ baton_wait }}"
      when: baton_roll | default('') == 'upgrade'
  rescue:
    - name: Remove the refused package, which check mode would take for the installed one
      ansible.builtin.file: {path: "{{ baton_cached_package }}", state: absent}

    - name: Report the refusal
      ansible.builtin.fail:
        msg: "{{ ansible_failed_result.stderr | default(ansible_failed_result.msg, true) }}"

# The apt module would first have to download python3-apt.
- name: Install the package
  ansible.builtin.shell:
    cmd: |
      set -eo pipefail
      deb={{ baton_cached_package }} source={{ baton_package | quote }}
      version=$(dpkg-deb --field $deb Version)
      dpkg --install --skip-same-version $deb
      sync --file-system /usr/bin /etc /var/lib/dpkg
      if ! dpkg-deb --info $deb md5sums | grep 'usr/bin/baton$' | (cd / && md5sum --check --status); then
        echo "A different binary is already installed as version $version. Build $source with a higher VERSION." >&2
        exit 1
      fi
    executable: /bin/bash
  environment: {LC_ALL: C}
  register: baton_dpkg
  changed_when: "'Setting up' in baton_dpkg.stdout"
