---
- name: Compare the inventory with the cluster
  ansible.builtin.include_tasks: members.yml
  when: croncord_roster is not defined

- name: Skip hosts that were removed from the cluster
  ansible.builtin.meta: end_host
  when: inventory_hostname in croncord_roster.removed

- name: Check the variables and the host
  ansible.builtin.include_tasks: check.yml

- name: Set up the service user
  ansible.builtin.include_tasks: account.yml
  when: croncord_account != 'root'

- name: Prepare the release
  ansible.builtin.include_tasks: release.yml

- name: Report the settings that the release does not support
  ansible.builtin.debug:
    msg: >-
      {{ croncord_wanted_release }} supports neither container jobs nor external secrets, so their settings are
      omitted. They need CronCord 0.4 or newer.
  when:
    - croncord_is_before_0_4
    - croncord_container_runtime != 'none' or croncord_vault_address | length > 0 or croncord_secret_commands | length > 0

- name: Set up the container runtime
  ansible.builtin.include_tasks: container_runtime.yml
  when: croncord_runtime != 'none'

- name: Create the configuration directory
  ansible.builtin.file:
    path: "{{ croncord_config_dir }}"
    state: directory
    owner: root
    group: "{{ croncord_account if croncord_is_packaged else 'root' }}"
    mode: "0755"

# rolling.yml configures and starts the workers, after the members are ready.
- name: Set up a member
  ansible.builtin.include_tasks: member.yml
  when: not croncord_is_worker
