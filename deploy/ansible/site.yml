---
# Deploys or adopts a cluster, and corrects configuration drift. You can run it again at any time.
- name: Deploy CronCord
  hosts: "{{ croncord_group | default('croncord') }}"
  become: true
  gather_facts: false
  roles:
    - role: croncord
