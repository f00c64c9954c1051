---
- name: Create the cluster with `croncord cluster init`
  ansible.builtin.command:
    argv: >-
      {{ croncord_program + ['cluster', 'init', '--config', croncord_config_file, '--json']
         + ['--raft', croncord_plan.node.settings.raft | default(croncord_listen ~ ':' ~ croncord_raft_port)] + ([] if croncord_tls | bool else ['--no-tls']) }}
  environment: "{{ croncord_without_proxies }}"
  register: croncord_created
  changed_when: croncord_created.rc == 0
  failed_when: false
  no_log: true  # the output has a link that creates the first admin
  when: croncord_plan.node.action == 'init'

- name: Check that the cluster was created
  ansible.builtin.fail:
    msg: "{{ croncord_created.stderr or croncord_created.msg }}"
  when: croncord_created.rc | default(0) != 0

# A member that has lost its Raft data never creates a new cluster: it copies the data from the others. If they have no
# quorum, this fails with the node's recovery instructions.
- name: Wait for the members that were not ready
  croncord_ready:
    data_dir: "{{ croncord_data_dir }}"
    seconds: "{{ croncord_ready_seconds }}"
  when: croncord_plan.node.action == 'keep' and not (croncord_found.is_ready or croncord_plan.node.is_or_was_worker)

- name: Add the new hosts
  ansible.builtin.import_tasks: join.yml
  vars:
    croncord_joining:
      needs_token: "{{ croncord_plan.needs_token }}"
      is_new: "{{ croncord_plan.node.action == 'join' }}"
      program: "{{ croncord_program }}"
      options: "{{ ['--replace-data'] if croncord_plan.replaces_data else [] }}"
      terms: "{{ croncord_plan.terms }}"
      contact: "{{ croncord_cluster.contact }}"

- name: Show as whom jobs run
  ansible.builtin.debug:
    msg: >-
      Jobs run as {{ croncord_unix.job_user }}.
      {{ 'Admins can choose any other user.' if croncord_unix.allows_others else 'To allow other users, set croncord_run_as to root.' }}
  when: croncord_plan.node.action != 'keep'
