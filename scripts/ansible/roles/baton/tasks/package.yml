---
- name: Copy the package
  ansible.builtin.copy:
    src: "{{ baton_package }}"
    dest: "{{ baton_cached_package }}"
    mode: "0644"
  register: baton_copy
  diff: false

# The apt module would first have to download python3-apt. The version check catches a workstation's outdated package,
# and keeps a rollback from spreading the bad package.
- name: Install the package
  ansible.builtin.shell:
    cmd: |
      set -eo pipefail
      deb={{ baton_cached_package }} source={{ baton_package | quote }} current={{ baton_current_version | quote }}
      version=$(dpkg-deb --field $deb Version)
      if {{ baton_refuse_newer | default(false) | lower }}; then
        refused=gt advice="A rollback needs the previous package."
      else
        refused=lt advice="To roll back, run rollback.yml."
      fi
      if [ -n "$current" ] && dpkg --compare-versions "$version" $refused "$current"; then
        echo "$source has version $version, but the cluster runs $current. $advice" >&2
        rm $deb # check mode takes the copy for the installed package
        exit 1
      fi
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
