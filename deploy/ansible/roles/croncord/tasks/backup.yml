---
- name: Inspect the hosts
  ansible.builtin.import_tasks: look.yml

- name: Check that the hosts belong to one cluster
  ansible.builtin.fail:
    msg: "{{ croncord_cluster.conflicts | join(' ') }}"
  run_once: true
  when: croncord_cluster.conflicts | length > 0

- name: Choose a ready member
  ansible.builtin.set_fact:
    croncord_backup_host: "{{ croncord_cluster.ready | map(attribute='host') | select('in', ansible_play_batch) | first | default('') }}"
    croncord_backup_path: "{{ croncord_backup_dir }}/croncord-{{ now(utc=true).strftime('%Y%m%dT%H%M%SZ') }}.backup"
  run_once: true

- name: Check that at least one host is ready
  ansible.builtin.assert:
    that: croncord_backup_host | length > 0
    fail_msg: No host is ready. A consistent backup needs a cluster with a quorum.
    quiet: true
  run_once: true

- name: Back up the cluster from the chosen host
  when:
    - inventory_hostname == croncord_backup_host
    - not ansible_check_mode
  block:
    - name: Create a temporary directory
      # Owned by the SSH user: Ansible loads a file that only root can read fully into memory to fetch it.
      become: false
      ansible.builtin.tempfile:
        state: directory
        prefix: croncord-
      register: croncord_backup_place

    - name: Look up the owner of the temporary directory
      ansible.builtin.stat:
        path: "{{ croncord_backup_place.path }}"
      register: croncord_backup_place_look

    - name: Create the backup
      ansible.builtin.command:
        argv: >-
          {{ croncord_found.program + ['cluster', 'backup', croncord_backup_place.path ~ '/backup']
             + (['--ledger'] if croncord_backup_ledger | bool else [])
             + (['--output'] if croncord_backup_output | bool else []) }}
      environment:
        CRONCORD_DATA_DIR: "{{ croncord_data_dir }}"
        no_proxy: "*"
      register: croncord_backup_taken
      changed_when: true

    - name: Make the SSH user the owner of the backup
      ansible.builtin.file:
        path: "{{ croncord_backup_place.path }}/backup"
        owner: "{{ croncord_backup_place_look.stat.pw_name }}"
        mode: "0600"

    - name: Download the backup to the control node
      become: false
      ansible.builtin.fetch:
        src: "{{ croncord_backup_place.path }}/backup"
        dest: "{{ croncord_backup_path }}"
        flat: true

    - name: Make the backup readable only by its owner
      become: false
      delegate_to: localhost
      ansible.builtin.file:
        path: "{{ croncord_backup_path }}"
        mode: "0600"

    - name: Show the location and contents of the backup
      ansible.builtin.debug:
        msg: "{{ [croncord_backup_path] + croncord_backup_taken.stdout_lines[1:] }}"
  always:
    - name: Remove the temporary directory from the host
      ansible.builtin.file:
        path: "{{ croncord_backup_place.path }}"
        state: absent
      when: croncord_backup_place.path is defined
