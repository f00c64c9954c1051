---
croncord_config_file: "{{ croncord_config_dir }}/croncord.toml"
croncord_secret_file: "{{ croncord_config_dir }}/secret"
croncord_accept_secret_file: "{{ croncord_config_dir }}/accept-secret"
croncord_ca_file: "{{ croncord_config_dir }}/ca.pem"
croncord_cert_file: "{{ croncord_config_dir }}/cert.pem"
croncord_key_file: "{{ croncord_config_dir }}/key.pem"
croncord_tls_path: "{{ croncord_tls_dir | expanduser | realpath }}"
croncord_wanted_tls: "{{ croncord_tls_mode if croncord_tls | bool else 'no' }}"
croncord_token_file: "{{ croncord_config_dir }}/bootstrap-token"
croncord_oidc_secret_file: "{{ croncord_config_dir }}/oidc.secret"
croncord_environment_file: "{{ croncord_config_dir }}/environment"
croncord_unit_file: /etc/systemd/system/croncord.service
croncord_current: "{{ croncord_install_dir }}/current"
croncord_is_packaged: "{{ croncord_package | length > 0 and croncord_release | length == 0 }}"
croncord_package_is_file: "{{ croncord_package is search('[.](deb|rpm)$') }}"
croncord_package_copy: "{{ croncord_install_dir }}/{{ croncord_wanted_release }}"
croncord_package_tool: "{{ croncord_package_tools[ansible_facts.pkg_mgr if ansible_facts.pkg_mgr == 'apt' else 'dnf'] }}"
croncord_package_tools:
  apt:
    installed: [dpkg-query, --show, "--showformat=${db:Status-Status} ${Package}_${Version}_${Architecture}.deb", croncord]
    refresh: [apt-get, update, --quiet]
    look: [apt-get, install, --simulate, --allow-downgrades]
    would: '(?m)^Inst croncord '
    install:  # the role manages the configuration file, so dpkg must not prompt about it
      [apt-get, install, --yes, --quiet, --allow-downgrades, --option=Dpkg::Options::=--force-confold]
    remove: [apt-get, remove, --yes, --quiet, croncord]
    remove_all: [apt-get, purge, --yes, --quiet, croncord]
  dnf:
    installed: [rpm, --query, "--queryformat=installed %{NAME}-%{VERSION}-%{RELEASE}.%{ARCH}.rpm", croncord]
    refresh: [dnf, makecache]
    look: [dnf, install, --assumeno]
    would: '(?m)^ croncord '
    install: [dnf, install, --assumeyes]
    remove: [dnf, remove, --assumeyes, croncord]
    remove_all: [dnf, remove, --assumeyes, croncord]
# The target of the croncord_current symlink. A package installs the program in its own directory.
croncord_wanted_home: >-
  {{ '/usr/lib/croncord' if croncord_is_packaged else croncord_install_dir ~ '/' ~ croncord_wanted_release }}
croncord_owner: "{{ croncord_run_as }}"
# The package creates its own user, and every installation assigns the configuration to that user's group.
croncord_account: "{{ 'croncord' if croncord_is_packaged else croncord_run_as }}"
# Releases before 0.4 do not start with settings for container jobs or external secrets.
croncord_is_before_0_4: "{{ croncord_wanted_release is match('(croncord[-_=])?0[.][0-3]([^0-9]|$)') }}"
croncord_runtime: "{{ 'none' if croncord_is_before_0_4 else croncord_container_runtime }}"
croncord_installs_podman: "{{ croncord_runtime == 'podman' and croncord_install_podman | bool }}"
croncord_is_rootless: "{{ croncord_runtime == 'podman' and croncord_run_as != 'root' }}"
croncord_uses_vault: "{{ croncord_vault_address | length > 0 and not croncord_is_before_0_4 }}"
# The files that the role writes for Vault, and their contents, by setting.
croncord_vault_paths:
  vault_ca: "{{ croncord_config_dir }}/vault-ca.pem"
  vault_token_file: "{{ croncord_config_dir }}/vault.token"
  vault_secret_id_file: "{{ croncord_config_dir }}/vault.secret-id"
croncord_vault_contents:
  vault_ca: "{{ croncord_vault_ca_cert }}"
  vault_token_file: "{{ croncord_vault_token }}"
  vault_secret_id_file: "{{ croncord_vault_secret_id }}"
croncord_vault_settings:
  vault_address: "{{ croncord_vault_address }}"
  vault_namespace: "{{ croncord_vault_namespace }}"
  vault_ca: "{{ croncord_vault_paths.vault_ca if croncord_vault_ca_cert else '' }}"
  vault_token_file: "{{ croncord_vault_paths.vault_token_file if croncord_vault_token else croncord_vault_token_file }}"
  vault_role_id: "{{ croncord_vault_role_id }}"
  vault_secret_id_file: >-
    {{ croncord_vault_paths.vault_secret_id_file if croncord_vault_secret_id else croncord_vault_secret_id_file }}
# In check mode, a new user has no ID yet.
croncord_uid: "{{ croncord_user.uid | default('UID') }}"
# The CA file that verifies requests to the nodes. Omitted without TLS.
croncord_trusted: "{{ croncord_ca_file if croncord_scheme == 'https' else omit }}"
croncord_join_file: "{{ croncord_config_dir }}/join.env"
croncord_is_worker: "{{ croncord_node_role == 'worker' }}"
# The values for members. tasks/worker.yml sets them for workers.
croncord_gets_secret: true  # whether the role writes the cluster secret and a certificate
croncord_has_secret: true  # whether the node is configured to use them
croncord_needs_token: false
croncord_contact_data_dir: "{{ hostvars[croncord_contact].croncord_data_dir | default(croncord_data_dir) }}"
croncord_hosts: "{{ groups[croncord_group] }}"
croncord_workers: "{{ croncord_worker_lines | default('', true) | split }}"
croncord_worker_lines: |-
  {% for host in croncord_hosts %}
  {% if (hostvars[host].croncord_node_role | default(hostvars[host].croncord_role) | default('')) == 'worker' %}
  {{ host }}
  {% endif %}
  {% endfor %}
# Voters and observers: the nodes that hold the replicated state and listen on an address.
croncord_members: "{{ croncord_hosts | reject('in', croncord_workers) | list }}"
croncord_shown_address: "{{ '[' ~ croncord_address ~ ']' if ':' in croncord_address else croncord_address }}"
# The URL for requests from the host itself. It uses the host's address, because the node may not listen on loopback.
croncord_url: "{{ croncord_scheme }}://{{ croncord_shown_address }}:{{ croncord_http_port }}"
# The scheme that the other nodes use to reach this node.
croncord_peer_scheme: "{{ 'https' if croncord_wanted_tls == 'require' else 'http' }}"
# Node names and URLs, by inventory host.
croncord_names: "{{ dict(croncord_hosts | zip(croncord_name_lines | split('\n'))) }}"
croncord_urls: "{{ dict(croncord_members | zip(croncord_url_lines | split('\n'))) }}"
croncord_name_lines: |-
  {% for host in croncord_hosts %}
  {{ hostvars[host].croncord_name | default(host) }}
  {% endfor %}
croncord_url_lines: |-
  {% for host in croncord_members %}
  {% set its = hostvars[host] %}
  {% set address = its.croncord_address | default(its.ansible_host) | default(host) %}
  {% set shown = '[' ~ address ~ ']' if ':' in address else address %}
  {{ croncord_peer_scheme }}://{{ shown }}:{{ its.croncord_http_port | default(croncord_http_port) }}
  {% endfor %}
