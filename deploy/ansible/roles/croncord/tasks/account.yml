---
- name: Set up the service user
  ansible.builtin.user:
    name: "{{ croncord_run_as }}"
    system: true
    # An existing account stays as it is.
    home: "{{ omit if croncord_found.has_account else croncord_data_dir }}"
    shell: "{{ omit if croncord_found.has_account else '/usr/sbin/nologin' }}"
    create_home: false
    groups: "{{ croncord_user_groups }}"
    append: true
  register: croncord_account
