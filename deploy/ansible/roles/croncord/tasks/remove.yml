---
- name: Inspect the hosts
  ansible.builtin.import_tasks: look.yml

# A node leaves the cluster first, so that it no longer counts toward the quorum. When all members are removed,
# this step is skipped, and the cluster can later be started again from their data.
- name: Remove the node from the cluster
  ansible.builtin.include_tasks: leave.yml
  vars:
    croncord_staying: "{{ croncord_cluster.ready | rejectattr('host', 'in', ansible_play_hosts_all) | list }}"
  when: croncord_cluster_remains

- name: Release the adopted entries
  ansible.builtin.include_tasks: release.yml
  when: not croncord_cluster_remains

- name: Stop the service
  ansible.builtin.systemd_service:
    name: croncord.service
    state: stopped
    enabled: false
  when: croncord_found.has_unit

# A user that has processes cannot be removed.
- name: Stop the systemd instance that rootless Podman used
  ansible.builtin.shell:
    cmd: >-
      loginctl disable-linger {{ croncord_found.own_account.name | quote }} &&
      systemctl stop "user@$(id -u {{ croncord_found.own_account.name | quote }}).service"
    removes: /var/lib/systemd/linger/{{ croncord_found.own_account.name }}
  when: croncord_remove_data | bool and croncord_found.own_account | length > 0

# A node that has left the cluster cannot rejoin with its old data.
- name: Delete the data and the configuration, or move the data aside
  croncord_data:
    data_dir: "{{ croncord_data_dir }}"
    config_dir: "{{ croncord_config_dir }}"
    backup_dir: "{{ croncord_found.settings.backup_dir | default(omit) }}"
    job_home: "{{ croncord_found.own_account.home | default(omit) }}"
    state: "{{ 'absent' if croncord_remove_data | bool else 'aside' }}"
  register: croncord_data_left
  when: croncord_remove_data | bool or croncord_drained is defined

- name: Uninstall the package
  ansible.builtin.command:
    argv: "{{ croncord_package_tool.remove_all if croncord_remove_data | bool else croncord_package_tool.remove }}"
  environment:
    DEBIAN_FRONTEND: noninteractive
  register: croncord_uninstalled
  changed_when: true
  when: croncord_found.package | length > 0

- name: Show what the package has kept
  ansible.builtin.debug:
    msg: "{{ croncord_kept_lines }}"
  vars:
    croncord_kept_lines: "{{ croncord_uninstalled.stdout_lines | default([]) | select('match', 'croncord: kept') | list }}"
  when: croncord_kept_lines | length > 0

- name: Remove the program and the systemd unit
  ansible.builtin.file:
    path: "{{ item }}"
    state: absent
  loop: "{{ croncord_always + ([croncord_drop_ins] if croncord_remove_data | bool else []) }}"
  vars:
    croncord_always:
      - /etc/systemd/system/croncord.service
      - "{{ croncord_drop_ins }}/05-host.conf"
      - "{{ croncord_drop_ins }}/20-ansible.conf"
      - /usr/local/bin/croncord
      - "{{ croncord_install_dir }}"

- name: Reload systemd
  ansible.builtin.systemd_service:
    daemon_reload: true
  when: croncord_found.has_unit

# Only an account like the one that the role and the package create: any other may be someone's.
- name: Remove the job user
  ansible.builtin.user:
    name: "{{ croncord_found.own_account.name }}"
    state: absent
  when: croncord_remove_data | bool and croncord_found.own_account | length > 0

- name: Show the data that remains
  ansible.builtin.debug:
    msg: >-
      Files, which can include the cluster secret, remain in
      {{ croncord_data_left.old_data | default([croncord_data_dir]) | join(', ') }}.
  when: croncord_data_left.old_data | default(croncord_found.was) | length > 0

- name: Show the backups that remain
  ansible.builtin.debug:
    msg: Automatic backups, which contain password hashes and every script, remain in {{ croncord_data_left.backups | join(', ') }}.
  when: croncord_data_left.backups | default([]) | length > 0
