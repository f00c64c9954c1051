---
- name: Restart the nodes of this turn
  ansible.builtin.import_tasks: node.yml
