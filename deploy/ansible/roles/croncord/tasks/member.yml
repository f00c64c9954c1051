---
- name: Install git and ssh for git sources
  ansible.builtin.package:
    name: [git, "{{ 'openssh-client' if ansible_facts.os_family == 'Debian' else 'openssh-clients' }}"]
    state: present
  when: croncord_install_git | bool

- name: Set up the cluster secret and the first admin token
  ansible.builtin.include_tasks: secrets.yml

- name: Set up the TLS certificates
  ansible.builtin.include_tasks: certificates.yml
  when: croncord_tls | bool

- name: Write the configuration
  ansible.builtin.include_tasks: configure.yml

- name: Check whether the node is ready and up to date
  ansible.builtin.include_tasks: state.yml

# rolling.yml restarts ready members one at a time. Members that are not ready are started here, all at once: this
# cannot cause downtime, and a new cluster has no quorum until most of its members run.
- name: Start members that are not ready
  ansible.builtin.include_tasks: activate.yml
  when:
    - croncord_is_stale
    - not croncord_is_ready
