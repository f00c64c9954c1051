---
# Restarts one host during a rolling restart. Use it with `serial: 1` and the leader last.
- name: Set up a worker
  ansible.builtin.include_tasks: worker.yml
  when: croncord_is_worker

- name: Check whether the node is ready and up to date
  ansible.builtin.include_tasks: state.yml

- name: Restart the node without downtime
  when:
    - croncord_is_stale
  vars:
    croncord_voters: >-
      {{ (croncord_cluster.json | default({})).nodes | default([]) | rejectattr('role', 'in', ['observer', 'worker']) | list }}
  block:
    - name: Query the cluster status
      ansible.builtin.include_tasks: leader.yml

    - name: Check whether the other voters are ready
      ansible.builtin.uri:
        url: "{{ item | regex_replace('^https?', croncord_scheme) }}/readyz"
        use_proxy: false
        ca_path: "{{ croncord_trusted }}"
        timeout: 5
      loop: "{{ croncord_voters | rejectattr('name', 'equalto', croncord_name) | map(attribute='http') | list }}"
      register: croncord_others
      failed_when: false
      check_mode: false

    - name: Check that the cluster has a quorum without this node
      ansible.builtin.assert:
        that: croncord_others.results | selectattr('status', 'equalto', 200) | length >= croncord_cluster.json.majority
        fail_msg: >-
          Restarting {{ inventory_hostname }} would leave the cluster without a quorum (other voters ready:
          {{ croncord_others.results | selectattr('status', 'equalto', 200) | length }}, required:
          {{ croncord_cluster.json.majority }}). Start the missing voters first, or set croncord_force=true.
        quiet: true
      when:
        - croncord_is_ready
        - croncord_voters | length > 2
        - croncord_name in croncord_voters | map(attribute='name')
        - not croncord_force | bool

    - name: Transfer leadership
      ansible.builtin.include_tasks: hand_over.yml
      when:
        - croncord_leads
        - croncord_voters | length > 1
        - not ansible_check_mode

    - name: Restart the node
      ansible.builtin.include_tasks: activate.yml

    - name: Wait until the node is ready
      ansible.builtin.include_tasks: ready.yml

- name: Clean up the Vault files of the previous configuration
  ansible.builtin.import_tasks: vault_cleanup.yml

- name: Clean up after joining
  ansible.builtin.include_tasks: joined.yml
  when: croncord_needs_token

- name: Delete the cluster secret and the certificate from a worker that has its own key
  croncord_secret_cleanup:
    config_dir: "{{ croncord_config_dir }}"
    data_dir: "{{ croncord_data_dir }}"
  when: not croncord_has_secret

- name: Group the workers that still have the cluster secret
  ansible.builtin.group_by:
    key: croncord_working_with_secret
  changed_when: false
  when: croncord_is_worker and croncord_has_secret

- name: Apply croncord_hold_level
  ansible.builtin.include_tasks: level.yml
  when: croncord_hold_level | string | length > 0 and not croncord_is_worker

- name: Remove old releases
  ansible.builtin.include_tasks: tidy.yml
