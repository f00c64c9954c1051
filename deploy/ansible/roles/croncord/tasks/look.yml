---
# Changes nothing. Sets croncord_found (this host's node) and croncord_cluster.
- name: Check that no host has the variable croncord_node_role
  ansible.builtin.fail:
    msg: >-
      The role does not read croncord_node_role, so a worker's host would become a member. Rename the variable to
      croncord_role. No host was changed.
  run_once: true
  when: >-
    croncord_node_role is defined
    or croncord_hosts | map('extract', hostvars) | selectattr('croncord_node_role', 'defined') | list | length > 0

- name: Inspect the node
  croncord_info:
    config_dir: "{{ croncord_config_dir }}"
    data_dir: "{{ croncord_data_dir }}"
    install_dir: "{{ croncord_install_dir }}"
    users: "{{ [croncord_run_as, croncord_settings.job_user | default('')] | select | list }}"
    release: "{{ croncord_wanted_release }}"
    is_packaged: "{{ croncord_is_packaged }}"
    python: "{{ croncord_python if croncord_python and not croncord_release else omit }}"
  register: croncord_found

- name: Record the host
  ansible.builtin.set_fact:
    croncord_host:
      host: "{{ inventory_hostname }}"
      name: "{{ croncord_name }}"
      is_worker: "{{ croncord_is_worker }}"
      data_dir: "{{ croncord_data_dir }}"
      batch: "{{ croncord_batch }}"
      node: "{{ croncord_found }}"

# With --limit, they may be the only ones that have the cluster.
- name: Inspect the members outside of this run
  croncord_info:
    config_dir: "{{ hostvars[item].croncord_config_dir | default(croncord_config_dir) }}"
    data_dir: "{{ hostvars[item].croncord_data_dir | default('/var/lib/croncord') }}"
    install_dir: "{{ hostvars[item].croncord_install_dir | default(croncord_install_dir) }}"
  delegate_to: "{{ item }}"
  loop: "{{ croncord_member_lines | default('', true) | split }}"
  register: croncord_outside
  run_once: true
  ignore_unreachable: true
  failed_when: false
  vars:
    croncord_member_lines: |-
      {% for host in croncord_hosts | difference(ansible_play_batch) | sort %}
      {% if hostvars[host].croncord_role | default('') != 'worker' %}
      {{ host }}
      {% endif %}
      {% endfor %}

- name: Compare the inventory with the cluster
  croncord_survey:
    hosts: "{{ ansible_play_batch | map('extract', hostvars, 'croncord_host') | list }}"
    others: "{{ croncord_outside.results | default([]) }}"
    is_whole: "{{ croncord_hosts | difference(ansible_play_batch) | length == 0 }}"
    needs_health: "{{ croncord_is_upgrade | default(false) and not (croncord_force | bool or croncord_is_second_pass | default(false)) }}"
    holds_level: "{{ croncord_holds }}"
  register: croncord_cluster
  run_once: true
