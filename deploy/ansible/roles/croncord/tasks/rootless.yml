---
- name: Read the subordinate user and group IDs
  ansible.builtin.slurp:
    src: /etc/{{ item }}
  loop: [subuid, subgid]
  register: croncord_subordinate_ids

# useradd assigns none to system users.
- name: Assign subordinate IDs to the service user
  ansible.builtin.command:
    argv: [usermod, "--add-{{ item.item }}s", "{{ croncord_new_ids }}", "{{ croncord_run_as }}"]
  loop: "{{ croncord_subordinate_ids.results }}"
  loop_control:
    label: "{{ item.item }}"
  vars:
    croncord_new_ids: "{{ item.content | b64decode | croncord_new_id_range(croncord_run_as, croncord_uid) }}"
  changed_when: true
  when: croncord_new_ids | length > 0

- name: Keep the systemd instance of the service user running
  ansible.builtin.command:
    argv: [loginctl, enable-linger, "{{ croncord_run_as }}"]
    creates: /var/lib/systemd/linger/{{ croncord_run_as }}

- name: Look for Podman's image store
  ansible.builtin.stat:
    path: "{{ croncord_data_dir }}/.local/share/containers/storage"
    get_checksum: false
    get_mime: false
  register: croncord_store_look

# On Debian 12, the default is vfs, which copies the whole image for each run. An existing store cannot change its
# driver. Root does not write this file, because jobs can create symbolic links in the directory.
- name: Select the overlay storage driver
  ansible.builtin.command:
    argv: [runuser, -u, "{{ croncord_run_as }}", --, sh, -c, 'mkdir -p "${0%/*}" && cat >"$0"', "{{ croncord_storage_file }}"]
    stdin: |-
      [storage]
      driver = "overlay"
    creates: "{{ croncord_storage_file }}"
  vars:
    croncord_storage_file: "{{ croncord_data_dir }}/.config/containers/storage.conf"
  when: not croncord_store_look.stat.exists
