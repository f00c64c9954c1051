---
- name: Restart the nodes of this turn
  ansible.builtin.import_tasks: node.yml

- name: Show what the new service user means
  ansible.builtin.debug:
    msg: "{{ croncord_applied.user_meaning }}"
  when: croncord_applied.user_meaning | default('') | length > 0

# Release 0.1.0 cannot hold it, so this needs an upgraded member.
- name: Hold the cluster feature level
  croncord_policy:
    data_dir: "{{ croncord_data_dir }}"
    hold_level: true
    seconds: "{{ croncord_ready_seconds }}"
  when: inventory_hostname in croncord_turn and not croncord_is_worker and croncord_holds
