---
- name: Copy the package
  ansible.builtin.copy:
    src: "{{ baton_package }}"
    dest: "{{ baton_cached_package }}"
    mode: "0644"
  register: baton_copy
  diff: false

# The apt module would first have to download python3-apt.
- name: Install the package
  ansible.builtin.command:
    argv: [dpkg, --install, --skip-same-version, "{{ baton_cached_package }}"]
  environment: {LC_ALL: C}
  register: baton_dpkg
  changed_when: "'Setting up' in baton_dpkg.stdout"
