---
# Queries the running cluster for its members and sets croncord_roster (see filter_plugins/croncord_roster.py).
# The membership may have changed since the inventory was written.

# Both expressions read the variables of all hosts. Evaluating them per host would take minutes for a few hundred.
- name: Read the inventory once for all hosts
  ansible.builtin.set_fact:
    croncord_workers: "{{ croncord_workers }}"
    croncord_names: "{{ croncord_names }}"
  run_once: true

- name: Detect whether the node uses TLS
  ansible.builtin.include_tasks: scheme.yml

- name: Check whether the host has been in a cluster
  ansible.builtin.stat:
    path: "{{ croncord_data_dir }}/{{ item }}"
    get_checksum: false
    get_mime: false
  loop: [raft/journal, removed.json]
  register: croncord_traces

- name: Read the cluster information in the data directory
  ansible.builtin.slurp:
    src: "{{ croncord_data_dir }}/cluster.json"
  register: croncord_record
  failed_when: false

- name: Query the cluster status
  ansible.builtin.include_tasks: leader.yml

- name: Record the host's membership
  ansible.builtin.set_fact:
    croncord_seen:
      host: "{{ inventory_hostname }}"
      name: "{{ croncord_name }}"
      was: "{{ 'member' if croncord_traces.results[0].stat.exists else 'worker' if croncord_did_work else '' }}"
      was_removed: "{{ croncord_traces.results[1].stat.exists }}"
      cluster: "{{ croncord_cluster.json | default({}) }}"
  vars:
    croncord_did_work: >-
      {{ (croncord_record.content | default('e30=') | b64decode | from_json).role | default('') == 'worker' }}

- name: Compare the hosts with the cluster
  ansible.builtin.set_fact:
    croncord_roster: >-
      {{ ansible_play_hosts | map('extract', hostvars, 'croncord_seen') | list
         | croncord_roster(croncord_names, croncord_workers) }}

- name: Report hosts that were removed from the cluster
  ansible.builtin.debug:
    msg: >-
      {{ inventory_hostname }} was removed from the cluster, so it is skipped. Remove it from the
      inventory. To let it rejoin with an empty data directory, run remove.yml for this host, then site.yml.
  when: inventory_hostname in croncord_roster.removed

- name: Report members that are not in the inventory
  ansible.builtin.debug:
    msg: >-
      These cluster members are not in the inventory and are not changed:
      {{ croncord_roster.elsewhere | join(', ') }}. Upgrade them to the same release manually, or remove them
      from the cluster with `croncord node remove NAME`.
  run_once: true
  when: croncord_roster.elsewhere | length > 0

- name: Group the hosts into members, workers and removed hosts
  ansible.builtin.group_by:
    key: "{{ 'croncord_removed' if croncord_is_out else 'croncord_working' if croncord_is_worker else 'croncord_serving' }}"
    parents: "{{ 'all' if croncord_is_out else 'croncord_taking_part' }}"
  changed_when: false
  vars:
    croncord_is_out: "{{ inventory_hostname in croncord_roster.removed }}"
