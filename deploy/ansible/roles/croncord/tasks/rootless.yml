---
# useradd assigns none to system users. The new range starts after all existing ones.
- name: Assign subordinate IDs to Podman's user
  ansible.builtin.shell:
    cmd: |
      grep -q -e "^$NAME:" -e "^$(id -u "$NAME"):" /etc/sub{{ item }} && exit
      first=$(awk -F: 'BEGIN {n = 100000} !/^#/ && $2 + $3 > n {n = $2 + $3} END {printf "%.0f", n}' /etc/sub{{ item }})
      usermod --add-sub{{ item }}s "$first-$((first + 65535))" "$NAME" && echo assigned
  environment:
    NAME: "{{ croncord_unix.podman_user }}"
  loop: [uid, gid]
  register: croncord_subordinate_ids
  changed_when: croncord_subordinate_ids.stdout == 'assigned'

- name: Keep the systemd instance of Podman's user running
  ansible.builtin.command:
    argv: [loginctl, enable-linger, "{{ croncord_unix.podman_user }}"]
    creates: /var/lib/systemd/linger/{{ croncord_unix.podman_user }}

- name: Look for Podman's image store
  ansible.builtin.stat:
    path: "{{ croncord_podman_account.home }}/.local/share/containers/storage"
    get_checksum: false
    get_mime: false
  register: croncord_store_look

# On Debian 12, the default is vfs, which copies the whole image for each run. An existing store cannot change its
# driver. Root does not write this file, because jobs can create symbolic links in the directory.
- name: Select the overlay storage driver
  ansible.builtin.command:
    argv: [runuser, -u, "{{ croncord_unix.podman_user }}", --, sh, -c, 'mkdir -p "${0%/*}" && cat >"$0"', "{{ croncord_storage_file }}"]
    stdin: |-
      [storage]
      driver = "overlay"
    creates: "{{ croncord_storage_file }}"
  vars:
    croncord_storage_file: "{{ croncord_podman_account.home }}/.config/containers/storage.conf"
  when: not croncord_store_look.stat.exists
