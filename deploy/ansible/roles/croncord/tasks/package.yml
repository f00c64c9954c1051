---
# Only one version of a package can be installed, and installing it restarts the node. These tasks therefore only
# copy the package to the host. activate.yml installs it during the rolling restart.
- name: Determine the release name
  ansible.builtin.set_fact:
    croncord_wanted_release: "{{ croncord_package | replace('+', '%2B') | urldecode | basename }}"

- name: Check that the package file has its original name
  ansible.builtin.assert:
    that: croncord_wanted_release is match('croncord[-_][0-9]')
    fail_msg: >-
      {{ croncord_package }} has been renamed, but the role reads the version from the file name. Restore the
      name that `make deb` or `make rpm` created.
    quiet: true
  when: croncord_package_is_file

- name: Update the package index
  ansible.builtin.command:
    argv: "{{ croncord_package_tool.refresh }}"
  changed_when: false
  check_mode: false
  when: not croncord_package_is_file

- name: Compare the requested package with the installed one
  ansible.builtin.include_tasks: package_state.yml

- name: Create the installation directory
  ansible.builtin.file:
    path: "{{ croncord_install_dir }}"
    state: directory
    owner: root
    group: root
    mode: "0755"

- name: Transfer the package to the host
  when:
    - croncord_package_is_file
    - croncord_package_is_due
    - not ansible_check_mode
  block:
    - name: Copy the package
      ansible.builtin.copy:
        src: "{{ croncord_package | expanduser | realpath }}"
        dest: "{{ croncord_package_copy }}"
        owner: root
        group: root
        mode: "0644"
      when: croncord_package is not search('://')

    - name: Download the package
      ansible.builtin.get_url:
        url: "{{ croncord_package }}"
        dest: "{{ croncord_package_copy }}"
        owner: root
        group: root
        mode: "0644"
      when: croncord_package is search('://')
