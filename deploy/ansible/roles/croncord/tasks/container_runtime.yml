---
- name: Look for the programs of the container runtime
  ansible.builtin.shell:
    cmd: >-
      for program in {{ croncord_runtime | quote }} {{ 'newuidmap newgidmap' if croncord_is_rootless else '' }};
      do command -v "$program" >/dev/null || echo "$program"; done
  register: croncord_missing_programs
  changed_when: false
  check_mode: false

- name: Check that the container runtime is installed
  ansible.builtin.assert:
    that: croncord_missing_programs.stdout_lines == []
    fail_msg: >-
      croncord_container_runtime is {{ croncord_runtime }}, but {{ inventory_hostname }} lacks
      {{ croncord_missing_programs.stdout_lines | join(', ') }}.
      {{ 'Set croncord_install_podman=true' if croncord_runtime == 'podman' else 'Install Docker first' }}.
    quiet: true
  when: not croncord_installs_podman

- name: Detect the distribution
  ansible.builtin.setup:
    gather_subset: ["!all", "!min", distribution]
  when: croncord_installs_podman

- name: Update the package index for Podman
  ansible.builtin.command:
    argv: "{{ croncord_package_tool.refresh }}"
  changed_when: false
  when: croncord_missing_programs.stdout_lines != []

# Podman only recommends the other packages. catatonit is the init process of every job's container.
- name: Install Podman
  ansible.builtin.package:
    name: "{{ croncord_podman_packages.always + (croncord_podman_packages.rootless if croncord_is_rootless else []) }}"
    state: present
  register: croncord_podman_installed
  # On a minimal Debian host, Ansible first installs python3-apt, which it cannot do in check mode.
  failed_when:
    - croncord_podman_installed is failed
    - not (ansible_check_mode and 'python3-apt' in croncord_podman_installed.msg)
  vars:
    croncord_podman_packages: "{{ croncord_podman_debs if croncord_found.has_apt else croncord_podman_rpms }}"
    croncord_podman_debs:
      always: [podman, catatonit, iptables, ca-certificates]
      rootless: >-
        {{ ['uidmap', 'dbus-user-session', 'fuse-overlayfs', 'slirp4netns']
           + ([] if ansible_facts.distribution_release in ['bullseye', 'bookworm', 'jammy'] else ['passt']) }}
    croncord_podman_rpms:
      always: [podman]
      rootless: [fuse-overlayfs, slirp4netns]
  when: croncord_installs_podman
