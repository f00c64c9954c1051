---
# Deploys or adopts a cluster, and corrects configuration drift. You can run it again at any time.
# It uses `croncord cluster init` and `croncord join`, so the croncord commands keep working on the cluster.
- name: Deploy CronCord
  hosts: "{{ croncord_group | default('croncord') }}"
  become: true
  gather_facts: false
  roles:
    - role: croncord
