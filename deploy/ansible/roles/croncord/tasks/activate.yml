---
# Installing the package restarts a running node. Its scripts keep running.
- name: Install the package
  ansible.builtin.command:
    argv: "{{ croncord_package_tool.install + [croncord_package_copy if croncord_package_is_file else croncord_package] }}"
  environment:
    DEBIAN_FRONTEND: noninteractive
  changed_when: true
  when:
    - croncord_is_packaged
    - croncord_package_is_due
    - not ansible_check_mode

- name: Remove the copy of the package
  ansible.builtin.file:
    path: "{{ croncord_package_copy }}"
    state: absent
  when:
    - croncord_is_packaged
    - croncord_package_is_file

- name: Validate the configuration
  ansible.builtin.command:
    argv:
      - runuser
      - -u
      - "{{ croncord_owner }}"
      - --
      - "{{ croncord_wanted_home }}/bin/croncord"
      - serve
      - --config
      - "{{ croncord_config_file }}"
      - --check-config
  register: croncord_settings_check
  changed_when: false
  failed_when: croncord_settings_check.rc not in [0, 2]  # 2: an older release without this option
  when: not ansible_check_mode

- name: Switch to the release
  ansible.builtin.file:
    src: "{{ croncord_wanted_home }}"
    dest: "{{ croncord_current }}"
    state: link
    force: "{{ ansible_check_mode }}"  # the target does not exist before the first deployment
    owner: root
    group: root

- name: Link the CLI into /usr/local/bin
  ansible.builtin.file:
    src: "{{ croncord_current }}/bin/croncord"
    dest: /usr/local/bin/croncord
    state: link
    force: "{{ ansible_check_mode }}"
    owner: root
    group: root

- name: Check whether the package restarted the node
  ansible.builtin.include_tasks: state.yml
  when: croncord_is_packaged

# systemd does not report why a start failed. ready.yml runs next and shows the end of the daemon log.
- name: Start or restart the service
  ansible.builtin.systemd_service:
    name: croncord.service
    state: restarted
    enabled: true
    daemon_reload: true
  register: croncord_restarted
  failed_when: croncord_restarted is failed and 'Unable to restart' not in croncord_restarted.msg
  # In check mode, the unit does not exist yet on a new host.
  when:
    - croncord_is_stale
    - not ansible_check_mode or croncord_files.results[2].stat.exists
