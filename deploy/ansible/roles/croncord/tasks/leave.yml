---
- name: Check that at least one remaining member is ready
  ansible.builtin.assert:
    that: croncord_staying | length > 0 or croncord_force | bool
    fail_msg: >-
      Cannot remove {{ inventory_hostname }} from the cluster because none of the remaining members is ready.
      Start them first, or remove all hosts. Alternatively, set croncord_force=true and run `croncord node remove
      {{ croncord_name }}` later.
    quiet: true

- name: Release the adopted entries, which nothing would run during the drain
  ansible.builtin.import_tasks: release.yml

- name: Remove the node through a ready member
  when:
    - croncord_staying | length > 0 and not ansible_check_mode
    - croncord_found.cluster_id in ['', croncord_staying[0].cluster_id]  # in another cluster, its name means another node
  vars:
    croncord_leaving: "{{ croncord_found.name or croncord_name }}"
  delegate_to: "{{ croncord_staying[0].host | default(inventory_hostname) }}"
  environment:
    CRONCORD_DATA_DIR: "{{ croncord_staying[0].data_dir | default('') }}"
  block:
    - name: Drain the node
      ansible.builtin.command:
        argv: "{{ croncord_staying[0].program + ['node', 'drain', croncord_leaving] }}"
      register: croncord_drained
      changed_when: croncord_drained.rc == 0
      failed_when: croncord_drained.rc not in [0, 5]  # 5: the node is not in the cluster

    - name: Remove the node when its active runs have finished
      ansible.builtin.command:
        argv: "{{ croncord_staying[0].program + ['node', 'remove', croncord_leaving] + (['--force'] if croncord_force | bool else []) }}"
      throttle: 1
      register: croncord_left
      until: croncord_left.stderr is not search('active runs')
      retries: "{{ croncord_drain_seconds | int // 5 }}"
      delay: 5
      changed_when: true
      when: croncord_drained.rc == 0

    - name: Show the secrets that the worker had received
      ansible.builtin.debug:
        msg: "{{ croncord_left.stdout_lines }}"
      when: croncord_is_worker and croncord_drained.rc == 0

    - name: Report a node that the cluster does not know
      ansible.builtin.debug:
        msg: The cluster has no node named {{ croncord_leaving }}. If this host has another name in `croncord node list`, remove that.
      when: croncord_drained.rc == 5
  rescue:
    - name: Undrain the node
      ansible.builtin.command:
        argv: "{{ croncord_staying[0].program + ['node', 'undrain', croncord_leaving] }}"
      changed_when: true
      failed_when: false

    - name: Report why the node was not removed
      ansible.builtin.fail:
        msg: >-
          {{ inventory_hostname }} was not removed from the cluster: {{ croncord_left.stderr | default(croncord_drained.stderr) }}
          Set croncord_force=true to remove the node and abandon its active runs.
