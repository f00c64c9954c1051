---
- name: Write the cluster secret
  ansible.builtin.copy:
    content: "{{ croncord_chosen_secret }}\n"
    dest: "{{ croncord_secret_file }}"
    owner: "{{ croncord_owner }}"
    group: root
    mode: "0600"
  register: croncord_secret_written
  diff: false
  no_log: true

- name: Write the second cluster secret
  ansible.builtin.copy:
    content: "{{ croncord_accept_secret }}\n"
    dest: "{{ croncord_accept_secret_file }}"
    owner: "{{ croncord_owner }}"
    group: root
    mode: "0600"
  register: croncord_accepted_written
  diff: false
  no_log: true
  when: croncord_accept_secret | length > 0
