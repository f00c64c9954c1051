---
# Writes a worker's credentials and configuration. They depend on the cluster feature level, so the members must
# be running. Sets croncord_has_secret and croncord_needs_token.
- name: Find a member
  ansible.builtin.include_tasks: contact.yml

- name: Inspect the worker's data directory
  ansible.builtin.stat:
    path: "{{ croncord_data_dir }}/{{ item }}"
    get_checksum: false
    get_mime: false
  loop: [worker.key, raft/journal, cluster.json]
  register: croncord_worker_files

# The cluster decides whether a host may receive the secret. A compromised worker can fake the files on its disk.
- name: Choose the worker's credential
  ansible.builtin.set_fact:
    croncord_gets_secret: "{{ croncord_is_entitled }}"
    croncord_has_secret: "{{ croncord_is_entitled or croncord_is_still_member }}"
    croncord_needs_token: "{{ not (croncord_is_entitled or croncord_is_still_member or croncord_has_key) }}"
  vars:
    croncord_has_key: "{{ croncord_worker_files.results[0].stat.exists }}"
    croncord_is_still_member: "{{ croncord_worker_files.results[1].stat.exists }}"
    croncord_has_joined: "{{ croncord_is_still_member or croncord_worker_files.results[2].stat.exists }}"
    croncord_is_entitled: >-
      {{ not croncord_credentials.has_worker_keys | bool
         or (croncord_has_joined and croncord_name in croncord_credentials.secret_users) }}

- name: Give the cluster secret to a worker that cannot use a key yet
  ansible.builtin.include_tasks: worker_secret.yml
  when: croncord_gets_secret

- name: Set up the TLS certificates
  ansible.builtin.include_tasks: certificates.yml
  when: croncord_tls | bool

- name: Remove the CA certificate that the worker received when it joined
  ansible.builtin.file:
    path: "{{ croncord_data_dir }}/cluster-ca.pem"
    state: absent
  when: not croncord_tls | bool

- name: Write the configuration
  ansible.builtin.include_tasks: configure.yml

- name: Create a join token
  ansible.builtin.include_tasks: join_token.yml
  when: croncord_needs_token
