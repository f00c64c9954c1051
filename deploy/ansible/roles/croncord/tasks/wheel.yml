---
- name: Compute the checksum of the wheel
  ansible.builtin.stat:
    path: "{{ croncord_wheel | expanduser | realpath }}"
    checksum_algorithm: sha256
    get_mime: false
  register: croncord_wheel_look
  delegate_to: localhost
  become: false
  run_once: true
  check_mode: false
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
  when:
    - croncord_release | length == 0
    - croncord_wheel | length > 0

- name: Check that the wheel exists
  ansible.builtin.assert:
    that: croncord_wheel_look.stat.exists
    fail_msg: "{{ croncord_wheel }} does not exist on the control node. Build it with `make wheel`."
    quiet: true
  when: croncord_wheel_look.stat is defined

# The checksum makes two builds of one version separate releases, so you can roll back to either.
- name: Determine the release name
  ansible.builtin.set_fact:
    croncord_wanted_release: "{{ croncord_release or croncord_built or croncord_version }}"
  vars:
    croncord_built: "{{ [croncord_wheel_version, croncord_wheel_look.stat.checksum[:8]] | join('-') if croncord_wheel else '' }}"
    croncord_wheel_version: "{{ (croncord_wheel | basename).split('-')[1] }}"

- name: Look for the release
  ansible.builtin.stat:
    path: "{{ croncord_install_dir }}/{{ croncord_wanted_release }}/.complete"
  register: croncord_release_look

- name: Check that the release to roll back to is installed
  ansible.builtin.assert:
    that: croncord_release_look.stat.exists
    fail_msg: "{{ croncord_install_dir }}/{{ croncord_release }} is not installed on {{ inventory_hostname }}."
    quiet: true
  when: croncord_release | length > 0

- name: Install the release
  ansible.builtin.include_tasks: install.yml
  when: not croncord_release_look.stat.exists
