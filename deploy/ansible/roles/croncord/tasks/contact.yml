---
# Sets croncord_contact (a member that responds; empty if none does) and croncord_credentials (its response).
# The members do not have to be in the play, so this also works with --limit.
- name: Ask the members how the nodes authenticate
  croncord_credentials:
    data_dir: "{{ hostvars[item].croncord_data_dir | default(croncord_data_dir) }}"
    seconds: 15
  delegate_to: "{{ item }}"
  loop: "{{ croncord_members | reject('in', croncord_roster.removed | default([])) | list }}"
  register: croncord_responses
  run_once: true
  ignore_unreachable: true
  failed_when: false

- name: Choose a member that responds
  ansible.builtin.set_fact:
    croncord_contact: "{{ croncord_response.item | default('') }}"
    croncord_credentials:
      has_worker_keys: "{{ croncord_response.has_worker_keys | default(true) }}"
      secret_users: "{{ croncord_response.secret_users | default([]) }}"
  run_once: true
  vars:
    croncord_response: "{{ croncord_responses.results | selectattr('has_worker_keys', 'defined') | first | default({}) }}"

# In check mode, the cluster does not exist yet before the first deployment.
- name: Check that a member responds
  ansible.builtin.assert:
    that: croncord_contact | length > 0 or ansible_check_mode
    fail_msg: >-
      No member responded. Ansible must be able to connect to at least one member, also if --limit excludes the
      members, and the cluster needs a quorum.
      {{ croncord_responses.results | map(attribute='msg', default='') | unique | join('; ') }}
    quiet: true
  run_once: true
