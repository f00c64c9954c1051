---
- name: Restart the nodes of this turn
  ansible.builtin.import_tasks: node.yml

- name: Show what the new service user means
  ansible.builtin.debug:
    msg: "{{ croncord_applied.user_meaning }}"
  when: croncord_applied.user_meaning | default('') | length > 0
