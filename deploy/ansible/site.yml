---
# Deploys CronCord and corrects configuration drift. You can run it again at any time.
- name: Discover the cluster members
  hosts: "{{ croncord_group | default('croncord') }}"
  become: true
  gather_facts: false
  tasks:
    - name: Compare the inventory with the cluster
      ansible.builtin.import_role:
        name: croncord
        tasks_from: members

- name: Install, configure and start CronCord
  hosts: croncord_taking_part
  become: true
  roles:
    - role: croncord

- name: Wait for the members to become ready
  hosts: croncord_serving
  become: true
  gather_facts: false
  tasks:
    - name: Wait until the node is ready
      ansible.builtin.import_role:
        name: croncord
        tasks_from: ready

    - name: Write the join addresses, now also on the first node
      ansible.builtin.import_role:
        name: croncord
        tasks_from: join

    - name: Find the leader
      ansible.builtin.import_role:
        name: croncord
        tasks_from: leader

    - name: Order the hosts so that the leader restarts last
      ansible.builtin.add_host:
        name: "{{ item }}"
        groups: croncord_line
      loop: "{{ ansible_play_hosts | reject('in', croncord_leading) | list + croncord_leading }}"
      changed_when: false
      vars:
        croncord_leading: >-
          {{ ansible_play_hosts | map('extract', hostvars) | selectattr('croncord_leads')
             | map(attribute='inventory_hostname') | list }}

- name: Restart members that have an outdated release or configuration, one at a time
  hosts: croncord_line
  become: true
  gather_facts: false
  serial: 1
  tasks:
    - name: Restart the node if needed
      ansible.builtin.import_role:
        name: croncord
        tasks_from: rolling

- name: Start or restart the workers in batches
  hosts: "{{ groups.croncord_working | default([]) }}"
  become: true
  gather_facts: false
  order: sorted
  serial: "{{ croncord_batch | default(hostvars[croncord_one].croncord_batch) | default([1, '10%']) }}"
  any_errors_fatal: true
  vars:
    croncord_one: "{{ (groups.croncord_working | default(groups[croncord_group | default('croncord')])) | first }}"
  tasks:
    - name: Restart the node if needed
      ansible.builtin.import_role:
        name: croncord
        tasks_from: rolling

- name: Remove the cluster secret from workers that have exchanged it for a key, in batches
  hosts: "{{ groups.croncord_working_with_secret | default([]) }}"
  become: true
  gather_facts: false
  order: sorted
  serial: "{{ croncord_batch | default(hostvars[croncord_one].croncord_batch) | default([1, '10%']) }}"
  any_errors_fatal: true
  vars:
    croncord_one: "{{ (groups.croncord_working | default(groups[croncord_group | default('croncord')])) | first }}"
  tasks:
    - name: Complete the key exchange
      ansible.builtin.import_role:
        name: croncord
        tasks_from: key_exchange

- name: Apply labels, reservations and the key requirement
  hosts: croncord_taking_part
  become: true
  gather_facts: false
  tasks:
    - name: Apply the inventory's node settings to the cluster
      ansible.builtin.import_role:
        name: croncord
        tasks_from: policy
