---
# Creates a backup on one ready host and downloads it to the control node. With -e croncord_restore=FILE,
# restores the whole cluster from that file instead.
- name: Back up or restore the cluster
  hosts: "{{ croncord_group | default('croncord') }}"
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Back up the cluster
      ansible.builtin.include_role:
        name: croncord
        tasks_from: backup
      when: croncord_restore | default('') | length == 0

    - name: Restore the cluster from a backup
      ansible.builtin.include_role:
        name: croncord
        tasks_from: restore
      when: croncord_restore | default('') | length > 0
