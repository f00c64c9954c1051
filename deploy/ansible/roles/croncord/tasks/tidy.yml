---
- name: List the releases
  ansible.builtin.find:
    paths: "{{ croncord_install_dir }}"
    patterns: .complete
    hidden: true
    recurse: true
    depth: 2
  register: croncord_releases

- name: Remove the oldest releases
  ansible.builtin.file:
    path: "{{ item }}"
    state: absent
  loop: "{{ croncord_old[croncord_keep_releases | int - 1 :] }}"
  vars:
    croncord_old: >-
      {{ croncord_releases.files | sort(attribute='mtime', reverse=true) | map(attribute='path')
         | map('dirname') | reject('equalto', croncord_wanted_home) }}
