---
- name: Check whether the node is ready and up to date
  ansible.builtin.include_tasks: state.yml

- name: Check that the node runs the new release and is ready
  ansible.builtin.assert:
    that:
      - croncord_is_ready
      - not croncord_is_stale
    fail_msg: "{{ inventory_hostname }} is not running {{ croncord_wanted_release }}, or is not ready."
    success_msg: "{{ inventory_hostname }} is running {{ croncord_wanted_release }}"
  when: not ansible_check_mode
