---
- name: Record the node's labels and reservation
  ansible.builtin.set_fact:
    croncord_terms:
      name: "{{ croncord_name }}"
      labels: "{{ croncord_labels }}"
      only_for: "{{ croncord_only_for }}"

- name: Apply the settings that need an admin
  when: >-
    ansible_play_hosts | intersect(croncord_workers) | length > 0
    or croncord_all_terms | map(attribute='only_for') | reject('none') | list | length > 0
    or croncord_require_node_keys | string | length > 0
  run_once: true
  vars:
    croncord_all_terms: "{{ ansible_play_hosts | map('extract', hostvars, 'croncord_terms') | list }}"
  block:
    - name: Find a member
      ansible.builtin.include_tasks: contact.yml

    - name: Accept labels, reserve nodes and require node keys
      croncord_node_policy:
        data_dir: "{{ croncord_contact_data_dir }}"
        nodes: "{{ croncord_all_terms }}"
        require_keys: "{{ croncord_require_node_keys if croncord_require_node_keys | string else omit }}"
        seconds: "{{ croncord_ready_seconds }}"
      delegate_to: "{{ croncord_contact | default(inventory_hostname, true) }}"  # also evaluated when the task is skipped
      when: croncord_contact | length > 0
