---
- name: Install git and ssh for git sources
  ansible.builtin.package:
    name: [git, "{{ 'openssh-client' if croncord_found.has_apt else 'openssh-clients' }}"]
    state: present
