---
- name: Apply the release, settings and files
  croncord_node:
    node: "{{ croncord_plan.node }}"
    files: "{{ (croncord_plan.files + croncord_issued_files + croncord_service_files + croncord_private_files) | to_json }}"
    home: "{{ croncord_home }}"
    install: "{{ croncord_package_command + [croncord_package_source] if croncord_package_is_due else [] }}"
    groups: "{{ croncord_job_groups }}"
    is_turn: "{{ croncord_turn is defined }}"
    force: "{{ croncord_force }}"
    config_dir: "{{ croncord_config_dir }}"
    data_dir: "{{ croncord_data_dir }}"
    install_dir: "{{ croncord_install_dir }}"
    seconds: "{{ croncord_ready_seconds }}"
  register: croncord_applied
  when: inventory_hostname in croncord_turn | default([inventory_hostname])
  vars:
    croncord_package_source: "{{ croncord_package_copy if croncord_package_is_file else croncord_package }}"
    croncord_issued_files: "{{ croncord_certificates.files if croncord_plan.certificates else [] }}"
    croncord_service_files:
      - path: "{{ croncord_drop_ins }}/10-user.conf"
        content: "{{ lookup('ansible.builtin.template', 'user.conf.j2') }}"
        effect: restart
      - path: "{{ croncord_drop_ins }}/20-ansible.conf"
        content: "{{ lookup('ansible.builtin.template', 'ansible.conf.j2') }}"
        effect: restart
    # The join token is for a worker that becomes a member.
    croncord_join_file: "{{ croncord_plan.node.settings.join_token_file | default('', true) }}"
    croncord_private_files: >-
      {{ [{'path': croncord_config_dir ~ '/ansible.env', 'content': croncord_service_environment or none,
           'mode': 0o600, 'effect': 'restart'}]
         + ([{'path': croncord_join_file, 'content': croncord_join.token | default('not created yet'),
              'is_for_node': true, 'mode': 0o600}] if croncord_join_file else []) }}
