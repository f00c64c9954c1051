---
# Uninstalls CronCord. Data, configuration and secrets are not deleted unless croncord_remove_data=true.
# Running scripts continue until they finish.
- name: Remove CronCord
  hosts: "{{ croncord_group | default('croncord') }}"
  become: true
  gather_facts: false
  tasks:
    - name: Remove CronCord from the host
      ansible.builtin.import_role:
        name: croncord
        tasks_from: remove
