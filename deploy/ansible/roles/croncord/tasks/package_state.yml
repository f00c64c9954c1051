---
# Sets croncord_package_is_due: whether the requested package differs from the installed one. For a file, the version
# comes from the file name. For a package in a repository, the package manager simulates the installation.
- name: Query the installed package
  ansible.builtin.command:
    argv: "{{ croncord_package_tool.installed }}"
  register: croncord_package_look
  changed_when: false
  failed_when: false
  check_mode: false
  when: croncord_package_is_file

- name: Simulate the installation from the repositories
  ansible.builtin.command:
    argv: "{{ croncord_package_tool.look + [croncord_package] }}"
  register: croncord_package_offer
  changed_when: false
  failed_when:  # dnf --assumeno exits with an error
    - croncord_package_offer.rc != 0
    - "'Operation aborted' not in croncord_package_offer.stdout ~ croncord_package_offer.stderr"
  check_mode: false
  when: not croncord_package_is_file

- name: Decide whether the package must be installed
  ansible.builtin.set_fact:
    croncord_package_is_due: >-
      {{ croncord_package_look.stdout | default('') != 'installed ' ~ croncord_wanted_release if croncord_package_is_file
         else croncord_package_offer.stdout is search(croncord_package_tool.would) }}
