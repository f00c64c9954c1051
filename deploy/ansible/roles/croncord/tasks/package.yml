---
# Installing a package restarts the node, so these tasks only bring it to the host.
- name: Update the package index
  ansible.builtin.command:
    argv: "{{ croncord_package_tool.refresh }}"
  changed_when: false
  check_mode: false
  when: not (croncord_package_is_file or croncord_is_second_pass | default(false))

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

# The unit would run that release, and so all its jobs, as root.
- name: Check that the repositories do not offer a release before 0.8.0
  ansible.builtin.fail:
    msg: The repositories offer a release before 0.8.0. To install it, add its version to croncord_package. No host was changed.
  when:
    - not (croncord_package_is_file or croncord_unix.is_single_user)
    - croncord_package_offer.stdout is search('(?m)^(' ~ croncord_package_tool.version ~ ')0[.][0-7][.]')

- name: Transfer the package to the host
  when: croncord_package_is_file and croncord_package_is_due and not ansible_check_mode
  block:
    - name: Create the installation directory
      ansible.builtin.file:
        path: "{{ croncord_install_dir }}"
        state: directory
        mode: "0755"

    - name: Copy the package
      ansible.builtin.copy:
        src: "{{ croncord_package | expanduser | realpath }}"
        dest: "{{ croncord_package_copy }}"
        mode: "0644"
      when: croncord_package is not search('://')

    - name: Download the package
      ansible.builtin.get_url:
        url: "{{ croncord_package }}"
        dest: "{{ croncord_package_copy }}"
        mode: "0644"
      when: croncord_package is search('://')
