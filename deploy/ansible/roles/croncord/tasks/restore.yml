---
- name: Inspect the hosts
  ansible.builtin.import_tasks: look.yml

- name: Choose the first member
  ansible.builtin.set_fact:
    croncord_first: >-
      {{ ansible_play_batch | map('extract', hostvars, 'croncord_host') | rejectattr('is_worker')
         | rejectattr('host', 'in', croncord_cluster.removed) | selectattr('node.was', 'equalto', 'member')
         | rejectattr('node.is_observer') | sort(attribute='node.is_restoring', reverse=true)
         | map(attribute='host') | first | default('') }}
  run_once: true

- name: Check that the play includes every host of the cluster
  ansible.builtin.assert:
    that: croncord_hosts | difference(ansible_play_batch) | length == 0
    fail_msg: >-
      A restore must include every host, but these hosts would continue to run the old cluster:
      {{ croncord_hosts | difference(ansible_play_batch) | join(', ') }}. Run the playbook without --limit.
    quiet: true
  run_once: true

- name: Check that the hosts belong to one cluster
  ansible.builtin.assert:
    that: croncord_cluster.conflicts | length == 0 or croncord_force | bool
    fail_msg: >-
      {{ croncord_cluster.conflicts | join(' ') }} To restore over all of them, as after an interrupted restore, set
      croncord_force=true.
    quiet: true
  run_once: true

- name: Check that no running member is missing from the inventory
  ansible.builtin.assert:
    that: croncord_strangers | length == 0 or croncord_force | bool
    fail_msg: >-
      These members are not in the inventory, and could continue to run the old cluster:
      {{ croncord_strangers | join(', ') }}. Add them to the inventory, or stop them first.
    quiet: true
  vars:
    croncord_strangers: >-
      {{ croncord_cluster.elsewhere | map('extract', croncord_cluster.nodes) | rejectattr('role', 'equalto', 'worker')
         | rejectattr('state', 'equalto', 'down') | map(attribute='name') | list }}
  run_once: true

- name: Check that the host is set up
  ansible.builtin.assert:
    that: croncord_first | length > 0 and croncord_found.has_unit and not croncord_found.conflict
    fail_msg: "{{ croncord_found.conflict or 'A restore needs hosts with a cluster. Run site.yml first.' }}"
    quiet: true

- name: Read the release of the node
  ansible.builtin.command:
    argv: "{{ croncord_found.program + ['--version'] }}"
  register: croncord_node_release
  changed_when: false
  check_mode: false

- name: Check that the role supports the release
  ansible.builtin.assert:
    that: croncord_node_release.stdout is not search(' 0[.][0-6][.]')
    fail_msg: >-
      A restore needs CronCord 0.7.0 or newer on every host, but this host has {{ croncord_node_release.stdout }}.
      Upgrade it, or use the playbooks of that release.
    quiet: true

# A worker runs its autonomous jobs until it joins again.
- name: Choose the nodes that must stop
  ansible.builtin.set_fact:
    croncord_must_stop: "{{ croncord_found.was != 'worker' }}"

- name: Restore the first member
  vars:
    croncord_upload: "/var/lib/ansible-croncord-restore"
    croncord_restore_command: >-
      {{ croncord_found.program + ['cluster', 'restore', croncord_upload ~ '/backup', '--config', croncord_config_file]
         + croncord_restore_options }}
  block:
    # Always the same one, so that the next restore removes the copy of an interrupted one.
    - name: Create a temporary directory
      ansible.builtin.file:
        path: "{{ croncord_upload }}"
        state: directory
        mode: "0700"
      check_mode: false
      when: inventory_hostname == croncord_first

    - name: Copy the backup
      ansible.builtin.copy:
        src: "{{ croncord_restore }}"
        dest: "{{ croncord_upload }}/backup"
        mode: "0600"
      check_mode: false
      when: inventory_hostname == croncord_first

    - name: Rehearse the restore while the cluster runs
      croncord_restore:
        command: "{{ croncord_restore_command }}"
        data_dir: "{{ croncord_data_dir }}"
        is_rehearsal: true
      when: inventory_hostname == croncord_first

    - name: Stop the members of the old cluster
      ansible.builtin.systemd_service:
        name: croncord.service
        state: stopped
      register: croncord_stopped
      ignore_errors: true
      ignore_unreachable: true
      when: croncord_must_stop

    - name: Restore the backup and start the node
      croncord_restore:
        command: "{{ croncord_restore_command }}"
        data_dir: "{{ croncord_data_dir }}"
        seconds: "{{ croncord_ready_seconds }}"
      register: croncord_restored
      ignore_errors: true
      when:
        - inventory_hostname == croncord_first and not ansible_check_mode
        - croncord_stops | rejectattr('state', 'defined') | list | length == 0
      vars:
        croncord_stops: >-
          {{ ansible_play_batch | map('extract', hostvars) | selectattr('croncord_must_stop')
             | map(attribute='croncord_stopped') | list }}
  always:
    - name: Remove the copy of the backup
      ansible.builtin.file:
        path: "{{ croncord_upload }}"
        state: absent
      check_mode: false
      when: inventory_hostname == croncord_first

- name: Return to the old cluster
  when: not ansible_check_mode and hostvars[croncord_first].croncord_restored.terms is not defined
  block:
    - name: Start the nodes with their old data
      ansible.builtin.systemd_service:
        name: croncord.service
        state: started
        no_block: true
      when: croncord_found.is_active

    - name: Report the failure
      ansible.builtin.fail:
        msg: >-
          The restore failed, and the nodes that were running have been started again with their old data.
          {{ hostvars[croncord_first].croncord_restored.msg | default('A node could not be stopped.') }}
      run_once: true

- name: Replace the saved admin token if the restored cluster rejects it
  when:
    - inventory_hostname == croncord_first and not ansible_check_mode
    - croncord_saved_token_path is file
  block:
    - name: Check the saved admin token, or create one
      croncord_admin_token:
        data_dir: "{{ croncord_data_dir }}"
        token: "{{ lookup('ansible.builtin.file', croncord_saved_token_path) }}"
        replace: true
        seconds: "{{ croncord_ready_seconds }}"
      register: croncord_token_look
      failed_when: false  # the other hosts have yet to join
      no_log: true

    - name: Save the new admin token on the control node
      ansible.builtin.copy:
        content: "{{ croncord_token_look.token }}\n"
        dest: "{{ croncord_saved_token_path }}"
        mode: "0600"
        backup: true
      delegate_to: localhost
      become: false
      diff: false
      register: croncord_token_saved
      ignore_errors: true
      vars:
        ansible_python_interpreter: "{{ ansible_playbook_python }}"
      when: croncord_token_look is changed  # noqa: no-handler

- name: Add the other hosts to the restored cluster
  when: inventory_hostname != croncord_first and not ansible_check_mode
  block:
    - name: Join the restored cluster
      ansible.builtin.import_tasks: join.yml
      vars:
        croncord_before: "{{ hostvars[croncord_first].croncord_restored.terms[croncord_name] | default({}) }}"
        # With --replace-data, a node forgets the CA that is not named again.
        croncord_ca_option: >-
          {{ ['--tls-ca', croncord_found.settings.tls_ca]
             if 'tls_ca' in croncord_found.settings and not croncord_cluster.has_auto_tls else [] }}
        croncord_joining:
          needs_token: true
          is_new: true
          program: "{{ croncord_found.program }}"
          options: "{{ ['--name', croncord_name, '--replace-data'] + croncord_ca_option }}"
          contact: "{{ hostvars[croncord_first].croncord_host }}"
          terms:
            name: "{{ croncord_name }}"
            role: "{{ 'worker' if croncord_found.was == 'worker' else croncord_found.settings.role | default('auto') }}"
            labels: >-
              {{ croncord_before.labels | default({}) if croncord_labels is none
                 else dict(croncord_labels | dictsort | map('map', 'string')) }}
            only_for: "{{ croncord_before.only_for | default([]) if croncord_only_for is none else croncord_only_for }}"
  rescue:
    - name: Report how to continue
      ansible.builtin.fail:
        msg: >-
          The restored cluster is running on {{ croncord_first }}, but this host has not joined it. Correct the error
          above. Run `croncord cluster join-token --name {{ croncord_name }} --format join
          {{- ' --role worker' if croncord_found.was == 'worker' else '' }}` on {{ croncord_first }}, and the printed command
          with --replace-data on this host. Then run site.yml.
          {{- ' Until then, do not start or reboot this host: it could run the old cluster.' if croncord_must_stop else '' }}

- name: Inspect the restored cluster, which may have the CA of the backup
  ansible.builtin.import_tasks: look.yml

- name: Save the CA certificate
  ansible.builtin.import_tasks: save.yml

- name: Show the result
  ansible.builtin.debug:
    msg: "{{ croncord_restored.summary }}"
  when: croncord_restored.summary is defined

- name: Show what remains on the host
  ansible.builtin.debug:
    msg: >-
      Old data, which can include the cluster secret and the admin token, remains in
      {{ croncord_found.old_data | join(', ') or 'no directory' }}.
      Delete it when you no longer need it{{ ', as well as the file in --old-secret-file'
      if inventory_hostname == croncord_first and croncord_restore_options | join is search('--old-secret-file') else '' }}.
  when: not ansible_check_mode

- name: Show the new admin token's file
  ansible.builtin.debug:
    msg: The backup did not have the saved admin token, so {{ croncord_saved_token_path }} now has a new one.
  when: croncord_token_saved is changed  # noqa: no-handler

- name: Check that the saved admin token works
  ansible.builtin.fail:
    msg: >-
      The cluster was restored, but {{ croncord_saved_token_path }} could not be updated:
      {{ croncord_token_look.msg | default(croncord_token_saved.msg) }}.
      Run `croncord token create NAME --role admin` on a member.
  when: croncord_token_look.msg is defined or croncord_token_saved is failed
