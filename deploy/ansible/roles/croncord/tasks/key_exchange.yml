---
# The feature level rises only after the last worker is upgraded. The workers then exchange the secret for a key.
- name: Find a member
  ansible.builtin.include_tasks: contact.yml

- name: Wait until the workers have their keys
  croncord_credentials:
    data_dir: "{{ croncord_contact_data_dir }}"
    wait_for: "{{ ansible_play_batch | map('extract', croncord_names) | list }}"
    seconds: "{{ croncord_ready_seconds }}"
  delegate_to: "{{ croncord_contact | default(inventory_hostname, true) }}"  # also evaluated when the task is skipped
  run_once: true
  when: croncord_contact | length > 0

- name: Restart the worker without the cluster secret
  ansible.builtin.include_tasks: rolling.yml
  when: croncord_credentials.has_worker_keys | bool
