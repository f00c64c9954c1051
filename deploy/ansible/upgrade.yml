---
# Rolling upgrade, one member at a time. The leader is upgraded last, after it has transferred leadership.
# Running scripts are not interrupted. To roll back: -e croncord_release=<a directory name in /opt/croncord>.
- name: Check that the cluster is ready for an upgrade
  hosts: "{{ croncord_group | default('croncord') }}"
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Compare the inventory with the cluster
      ansible.builtin.import_role:
        name: croncord
        tasks_from: members

    - name: Check that every member is healthy
      ansible.builtin.import_role:
        name: croncord
        tasks_from: whole

- name: Upgrade every host
  ansible.builtin.import_playbook: site.yml

- name: Verify the upgrade
  hosts: croncord_taking_part
  become: true
  gather_facts: false
  tasks:
    - name: Verify the running release
      ansible.builtin.import_role:
        name: croncord
        tasks_from: upgraded
