---
- name: Read the cluster secrets of a member
  ansible.builtin.slurp:
    src: "{{ hostvars[croncord_contact].croncord_config_dir | default(croncord_config_dir) }}/{{ item }}"
  delegate_to: "{{ croncord_contact }}"
  loop: [secret, accept-secret]
  register: croncord_member_files
  throttle: 5
  failed_when: false
  no_log: true

- name: Choose the cluster secret
  ansible.builtin.set_fact:
    croncord_member_secrets: "{{ croncord_decoded }}"
    croncord_chosen_secret: "{{ croncord_secret or croncord_decoded[0] }}"
  vars:
    croncord_decoded: >-
      {{ croncord_member_files.results | map(attribute='content', default='') | map('b64decode') | map('trim') | list }}
  no_log: true

- name: Check that the worker and the members will accept each other's secret
  ansible.builtin.assert:
    that:
      - croncord_chosen_secret | length > 0
      - croncord_chosen_secret in croncord_member_secrets
      - croncord_member_secrets[0] in [croncord_chosen_secret, croncord_accept_secret]
    fail_msg: >-
      The cluster secret on {{ croncord_contact }} differs from the requested one, so {{ inventory_hostname }} could
      not connect. Follow "Rotating the cluster secret" in deploy/ansible/README.md.
    quiet: true
  when: not ansible_check_mode

- name: Write the cluster secrets
  ansible.builtin.include_tasks: secret_files.yml
