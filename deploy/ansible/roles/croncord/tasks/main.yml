---
- name: Check that a package, wheel, version or release is specified
  ansible.builtin.assert:
    that: (croncord_package ~ croncord_wheel ~ croncord_version ~ croncord_release) | length > 0
    fail_msg: >-
      Nothing to install. Set croncord_package (a file from `make deb` or `make rpm`, or a package name in your
      repository), croncord_wheel (a file from `make wheel`), croncord_version (a version in a package index), or
      croncord_release (a release that is still installed on the hosts).
    quiet: true
  run_once: true

- name: Compute the checksum of the wheel
  ansible.builtin.stat:
    path: "{{ croncord_wheel | expanduser | realpath }}"
    checksum_algorithm: sha256
    get_mime: false
  register: croncord_wheel_look
  delegate_to: localhost
  become: false
  run_once: true
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
  when: croncord_wheel | length > 0 and (croncord_release ~ croncord_package) | length == 0

- name: Set up the cluster
  ansible.builtin.import_tasks: converge.yml

# Some steps depend on the results of others: the CA and the members' URLs exist once the nodes have joined, and a
# worker gives up the cluster secret once it has a key.
- name: Complete the changes
  ansible.builtin.include_tasks: converge.yml
  vars:
    croncord_is_second_pass: true
  when: (croncord_has_changed or croncord_policy_applied is changed) and not ansible_check_mode
