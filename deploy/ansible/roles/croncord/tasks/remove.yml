---
- name: Detect whether the node uses TLS
  ansible.builtin.include_tasks: scheme.yml

# A node leaves the cluster first, so that it no longer counts toward the quorum. When all members are removed,
# this step is skipped, and the cluster can later be started again from their data.
- name: Remove the node from the cluster
  ansible.builtin.include_tasks: leave.yml
  when: croncord_members | difference(ansible_play_hosts_all) | length > 0

- name: Look for the systemd unit
  ansible.builtin.stat:
    path: "{{ croncord_unit_file }}"
    get_checksum: false
    get_mime: false
  register: croncord_unit_look

- name: Stop the service
  ansible.builtin.systemd_service:
    name: croncord.service
    state: stopped
    enabled: false
  when: croncord_unit_look.stat.exists

# A node that has left the cluster cannot rejoin with its old data directory.
- name: Move the data directory aside
  ansible.builtin.command:
    argv: [mv, "{{ croncord_data_dir }}", "{{ croncord_aside }}"]
    creates: "{{ croncord_aside }}"
    removes: "{{ croncord_data_dir }}"
  vars:
    croncord_aside: "{{ croncord_data_dir }}.left-{{ now(utc=true).strftime('%Y%m%dT%H%M%SZ') }}"
  when:
    - croncord_drained.rc is defined
    - not croncord_remove_data | bool

- name: Look for an installed package
  ansible.builtin.stat:
    path: /usr/lib/croncord
    get_checksum: false
    get_mime: false
  register: croncord_home_look

- name: Remove the package
  when: croncord_home_look.stat.exists
  block:
    - name: Detect the package manager
      ansible.builtin.setup:
        gather_subset: ["!all", "!min", pkg_mgr]

    - name: Uninstall the package
      ansible.builtin.command:
        argv: "{{ croncord_package_tool.remove_all if croncord_remove_data | bool else croncord_package_tool.remove }}"
      environment:
        DEBIAN_FRONTEND: noninteractive
      changed_when: true
      when: not ansible_check_mode

- name: Remove the program files and the systemd unit
  ansible.builtin.file:
    path: "{{ item }}"
    state: absent
  loop:
    - "{{ croncord_unit_file }}"
    - /usr/local/bin/croncord
    - "{{ croncord_install_dir }}"

- name: Reload systemd
  ansible.builtin.systemd_service:
    daemon_reload: true
  when: croncord_unit_look.stat.exists

# A user that has processes cannot be removed.
- name: Stop the systemd instance that rootless Podman used
  ansible.builtin.shell:
    cmd: >-
      loginctl disable-linger {{ croncord_run_as | quote }} &&
      systemctl stop "user@$(id -u {{ croncord_run_as | quote }}).service"
    removes: /var/lib/systemd/linger/{{ croncord_run_as }}
  when:
    - croncord_remove_data | bool
    - croncord_run_as != 'root'

- name: Remove data, configuration and secrets
  ansible.builtin.file:
    path: "{{ item }}"
    state: absent
  loop:
    - "{{ croncord_config_dir }}"
    - "{{ croncord_data_dir }}"
  when: croncord_remove_data | bool

- name: Remove the system user
  ansible.builtin.user:
    name: "{{ croncord_run_as }}"
    state: absent
  when:
    - croncord_remove_data | bool
    - croncord_run_as != 'root'
