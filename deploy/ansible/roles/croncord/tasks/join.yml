---
- name: Create a join token for the node's name
  croncord_join_token:
    data_dir: "{{ croncord_joining.contact.data_dir }}"
    terms: "{{ croncord_joining.terms }}"
    seconds: "{{ croncord_ready_seconds }}"
  delegate_to: "{{ croncord_joining.contact.host }}"
  register: croncord_join
  throttle: 5
  failed_when: false
  no_log: true
  when: croncord_joining.needs_token

- name: Check that the join token was created
  ansible.builtin.fail:
    msg: "Cannot create a join token: {{ croncord_join.msg | default('') }}"
  when: croncord_joining.needs_token and croncord_join.token is not defined

- name: Join the cluster with `croncord join`
  ansible.builtin.command:
    argv: >-
      {{ croncord_joining.program + ['join'] + croncord_join.urls + croncord_joining.options
         + ['--token-file', '-', '--config', croncord_config_file, '--json'] }}
    stdin: "{{ croncord_join.token }}"
  environment: "{{ croncord_without_proxies }}"
  register: croncord_joined
  changed_when: croncord_joined.rc == 0
  failed_when: false
  no_log: true
  when: croncord_joining.is_new

- name: Check that the node has joined
  ansible.builtin.fail:
    msg: "{{ croncord_joined.stderr or croncord_joined.msg }}"
  when: croncord_joined.rc | default(0) != 0
