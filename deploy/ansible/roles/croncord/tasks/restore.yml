---
- name: Check that the play includes every host of the cluster
  ansible.builtin.assert:
    that: croncord_hosts | difference(ansible_play_hosts_all) | length == 0
    fail_msg: >-
      A restore must include every host, but these hosts would continue to run the old cluster:
      {{ croncord_hosts | difference(ansible_play_hosts_all) | join(', ') }}. Run the playbook without --limit.
    quiet: true
  run_once: true

- name: Choose the first member and one timestamp for all hosts
  ansible.builtin.set_fact:
    croncord_first: "{{ croncord_members | first }}"
    croncord_moment: "{{ now(utc=true).strftime('%Y%m%dT%H%M%SZ') }}"
  run_once: true

- name: Choose the directory for the old data
  ansible.builtin.set_fact:
    croncord_aside: "{{ croncord_data_dir }}.before-{{ croncord_moment }}"

- name: Upload the backup to the first host
  when: inventory_hostname == croncord_first
  block:
    - name: Create a temporary directory
      ansible.builtin.tempfile:
        state: directory
        prefix: croncord-
      register: croncord_restore_place
      check_mode: false

    - name: Make the service user the owner of the temporary directory
      ansible.builtin.file:
        path: "{{ croncord_restore_place.path }}"
        state: directory
        owner: "{{ croncord_owner }}"
        mode: "0700"

    - name: Copy the backup
      ansible.builtin.copy:
        src: "{{ croncord_restore }}"
        dest: "{{ croncord_restore_place.path }}/backup"
        owner: "{{ croncord_owner }}"
        mode: "0600"
      check_mode: false

    - name: Verify the backup before changing anything
      ansible.builtin.command:
        argv:
          - "{{ croncord_current }}/bin/croncord"
          - cluster
          - restore
          - "{{ croncord_restore_place.path }}/backup"
          - --dry-run
      changed_when: false
      check_mode: false

- name: Stop every node of the old cluster
  ansible.builtin.systemd_service:
    name: croncord.service
    state: stopped

- name: Move the old data directory aside
  ansible.builtin.command:
    argv: [mv, "{{ croncord_data_dir }}", "{{ croncord_aside }}"]
    creates: "{{ croncord_aside }}"

- name: Create an empty data directory
  ansible.builtin.file:
    path: "{{ croncord_data_dir }}"
    state: directory
    owner: "{{ croncord_owner }}"
    mode: "0700"

- name: Keep the home directory of jobs, the links into it, and hidden files such as SSH keys and Podman's images
  ansible.builtin.command:
    cmd: >-
      find {{ croncord_aside | quote }}/ -mindepth 1 -maxdepth 1
      ( -name job-home -o -name job-home.json -o -lname 'job-home/*' -o -name '.*' )
      -exec mv --target-directory {{ croncord_data_dir | quote }} {} +
    removes: "{{ croncord_aside }}"

- name: Restore the backup on the first host
  ansible.builtin.command:
    argv: >-
      {{ [croncord_current ~ '/bin/croncord', 'cluster', 'restore',
          croncord_restore_place.path ~ '/backup', '--config', croncord_config_file]
         + croncord_restore_options }}
    creates: "{{ croncord_data_dir }}/raft"
  become: true
  become_user: "{{ croncord_owner }}"
  register: croncord_restored
  when: inventory_hostname == croncord_first

- name: Start the first host
  ansible.builtin.include_tasks: start.yml
  when: inventory_hostname == croncord_first

- name: Detect whether the node uses TLS
  ansible.builtin.include_tasks: scheme.yml

- name: Wait until the first host is the leader
  ansible.builtin.include_tasks: ready.yml
  when: inventory_hostname == croncord_first

- name: Start the other members with empty data directories
  ansible.builtin.include_tasks: start.yml
  when: inventory_hostname != croncord_first and not croncord_is_worker

- name: Wait until all members are ready
  ansible.builtin.include_tasks: ready.yml
  when: not croncord_is_worker

- name: Join the workers to the restored cluster
  when: croncord_is_worker
  block:
    - name: Find a member
      ansible.builtin.include_tasks: contact.yml

    - name: Create a join token
      ansible.builtin.include_tasks: join_token.yml
      when: croncord_credentials.has_worker_keys | bool

    - name: Start the workers with empty data directories
      ansible.builtin.include_tasks: start.yml

    - name: Wait until the workers are connected
      ansible.builtin.include_tasks: ready.yml

    - name: Clean up after joining
      ansible.builtin.include_tasks: joined.yml

- name: Remove the copy of the backup
  ansible.builtin.file:
    path: "{{ croncord_restore_place.path }}"
    state: absent
  when: croncord_restore_place.path is defined

- name: Show the result of the restore and the location of the old data
  ansible.builtin.debug:
    msg: "{{ croncord_restored.stdout_lines | default([]) + ['The old data was moved to ' ~ croncord_aside] }}"
  when: inventory_hostname == croncord_first
