---
- name: Create a join token for this worker's name
  croncord_join_token:
    data_dir: "{{ croncord_contact_data_dir }}"
    name: "{{ croncord_name }}"
    labels: "{{ croncord_labels }}"
    only_for: "{{ croncord_only_for or [] }}"
    seconds: "{{ croncord_ready_seconds }}"
  delegate_to: "{{ croncord_contact | default(inventory_hostname, true) }}"  # also evaluated when the task is skipped
  register: croncord_join
  throttle: 5
  failed_when: false
  no_log: true
  when: not ansible_check_mode

- name: Check that the join token was created
  ansible.builtin.assert:
    that: croncord_join.token is defined
    fail_msg: "Cannot create a join token for {{ inventory_hostname }}: {{ croncord_join.msg | default('') }}"
    quiet: true
  when: not ansible_check_mode

- name: Write the join token
  ansible.builtin.lineinfile:
    path: "{{ croncord_join_file }}"
    regexp: ^CRONCORD_JOIN_TOKEN=
    line: CRONCORD_JOIN_TOKEN={{ croncord_join.token }}
    mode: "0600"
  diff: false
  no_log: true
  when: not ansible_check_mode
