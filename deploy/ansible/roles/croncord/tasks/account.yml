---
- name: Create the system user
  ansible.builtin.user:
    name: "{{ croncord_account }}"
    comment: CronCord
    system: true
    home: "{{ croncord_data_dir }}"
    create_home: false
    shell: /usr/sbin/nologin
    groups: "{{ croncord_user_groups }}"
    append: true
  register: croncord_user
