---
- name: Remove the used join token
  ansible.builtin.lineinfile:
    path: "{{ croncord_join_file }}"
    regexp: ^CRONCORD_JOIN_TOKEN=
    state: absent
    mode: "0644"
  diff: false
  when: not ansible_check_mode

- name: Record that the worker has joined
  ansible.builtin.set_fact:
    croncord_needs_token: false
