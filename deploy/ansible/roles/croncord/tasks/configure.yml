---
- name: Inspect the data directory
  ansible.builtin.stat:
    path: "{{ croncord_data_dir }}"
    get_checksum: false
    get_mime: false
  register: croncord_data_look

- name: Check that the service user owns the data directory
  ansible.builtin.assert:
    that: croncord_data_look.stat.pw_name | default('') == croncord_owner
    fail_msg: >-
      {{ croncord_data_dir }} is owned by {{ croncord_data_look.stat.pw_name | default('an unknown user') }},
      but croncord_run_as is {{ croncord_owner }}. Stop croncord and change the owner of the directory and its
      contents, or restore the previous value of croncord_run_as.
    quiet: true
  when: croncord_data_look.stat.exists

- name: Create the data directory
  ansible.builtin.file:
    path: "{{ croncord_data_dir }}"
    state: directory
    owner: "{{ croncord_owner }}"
    mode: "0700"

- name: Set up rootless Podman
  ansible.builtin.include_tasks: rootless.yml
  when: croncord_is_rootless

# The node reads these files when it needs them, so state.yml does not restart it for a change.
- name: Write the Vault credential and CA certificate
  ansible.builtin.copy:
    content: "{{ croncord_vault_contents[item] | trim }}\n"
    dest: "{{ croncord_vault_paths[item] }}"
    owner: "{{ croncord_owner }}"
    group: root
    mode: "0600"
  loop: "{{ croncord_vault_paths | list }}"
  diff: false
  no_log: true
  when: croncord_uses_vault and croncord_vault_contents[item] is truthy

- name: Write the OpenID Connect client secret
  ansible.builtin.copy:
    content: "{{ croncord_oidc_client_secret }}\n"
    dest: "{{ croncord_oidc_secret_file }}"
    owner: "{{ croncord_owner }}"
    group: root
    mode: "0600"
  register: croncord_oidc_written
  diff: false
  no_log: true
  when: croncord_oidc_client_secret | length > 0 and not croncord_is_worker

- name: Write the configuration file
  ansible.builtin.template:
    src: croncord.toml.j2
    dest: "{{ croncord_config_file }}"
    owner: root
    group: "{{ croncord_account }}"
    mode: "0640"
  register: croncord_config_written

- name: Write the proxy and CA variables
  ansible.builtin.template:
    src: environment.j2
    dest: "{{ croncord_environment_file }}"
    owner: root
    group: root
    mode: "0600"
  register: croncord_environment_written
  diff: false
  no_log: true

- name: Remove the second cluster secret when it is no longer configured
  ansible.builtin.file:
    path: "{{ croncord_accept_secret_file }}"
    state: absent
  when: croncord_has_secret and croncord_accept_secret | length == 0

- name: Remove the admin token and the OpenID Connect client secret from workers
  ansible.builtin.file:
    path: "{{ item }}"
    state: absent
  loop: ["{{ croncord_token_file }}", "{{ croncord_oidc_secret_file }}"]
  when: croncord_is_worker

# The first node of a new cluster has no cluster to join yet. site.yml writes its file once it is ready.
- name: Write the join addresses
  ansible.builtin.include_tasks: join.yml
  when: inventory_hostname != croncord_roster.founder

- name: Write the systemd unit
  ansible.builtin.template:
    src: croncord.service.j2
    dest: "{{ croncord_unit_file }}"
    owner: root
    group: root
    mode: "0644"
  register: croncord_unit_written
