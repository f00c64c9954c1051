---
croncord_kept: "{{ croncord_found.kept | default({}) }}"
croncord_hosts: "{{ groups[croncord_group] }}"
croncord_is_worker: "{{ croncord_role == 'worker' }}"
croncord_holds: "{{ croncord_hold_level | default(false, true) | bool }}"
croncord_config_file: "{{ croncord_config_dir }}/croncord.toml"
croncord_tls_path: "{{ croncord_tls_dir | expanduser | realpath }}"
croncord_saved_token_path: "{{ croncord_token_path | expanduser | realpath }}"
croncord_drop_ins: /etc/systemd/system/croncord.service.d
croncord_program: ["{{ croncord_install_dir }}/current/bin/croncord"]

# The release. A wheel's checksum makes two builds of one version separate releases, so you can roll back to either.
croncord_is_packaged: "{{ croncord_package | length > 0 and croncord_release | length == 0 }}"
croncord_package_is_file: "{{ croncord_package is search('[.](deb|rpm)$') }}"
croncord_package_name: "{{ croncord_package | replace('+', '%2B') | urldecode | basename }}"
croncord_package_copy: "{{ croncord_install_dir }}/{{ croncord_package_name }}"
croncord_wheel_name: >-
  {{ (croncord_wheel | basename).split('-')[1] ~ '-' ~ croncord_wheel_look.stat.checksum[:8]
     if croncord_wheel_look.stat.checksum is defined else '' }}
croncord_wanted_release: "{{ croncord_release or croncord_package_name or croncord_wheel_name or croncord_version }}"
croncord_home: "{{ croncord_found.home }}"
croncord_pythons: >-
  {{ [croncord_python] if croncord_python
     else ['python3', 'python3.12', 'python3.13', 'python3.14', 'python3.15', 'python3.11'] }}
croncord_interpreter: "{{ croncord_python_found.stdout }}"
croncord_wheels: "{{ croncord_home }}/wheels"
croncord_wheelhouse_path: "{{ croncord_wheelhouse | expanduser | realpath }}"
croncord_package_differs: >-
  {{ croncord_is_packaged and (croncord_found.package != croncord_package_name if croncord_package_is_file
     else croncord_package_offer.stdout is search(croncord_package_tool.would)) }}
croncord_package_is_due: "{{ croncord_package_differs or (croncord_is_packaged and not croncord_found.is_installed) }}"
croncord_package_command: "{{ croncord_package_tool.install if croncord_package_differs else croncord_package_tool.reinstall }}"
croncord_package_tool: "{{ croncord_package_tools['apt' if croncord_found.has_apt else 'dnf'] }}"
croncord_package_tools:
  apt:
    refresh: [apt-get, update, --quiet]
    look: [apt-get, install, --simulate, --allow-downgrades]
    would: '(?m)^Inst croncord '
    version: 'Inst croncord [^(]*[(]|croncord is already the newest version [(]'  # what precedes the offered version
    install:  # the role manages the configuration file, so dpkg must not prompt about it
      [apt-get, install, --yes, --quiet, --allow-downgrades, --option=Dpkg::Options::=--force-confold]
    reinstall: [apt-get, reinstall, --yes, --quiet, --option=Dpkg::Options::=--force-confold]
    remove: [apt-get, remove, --yes, --quiet, croncord]
    remove_all: [apt-get, purge, --yes, --quiet, croncord]
  dnf:
    refresh: [dnf, makecache]
    look: [dnf, install, --assumeno]
    would: '(?m)^ croncord '
    version: ' croncord +[^ ]+ +|Package "?croncord-'
    install: [dnf, install, --assumeyes]
    reinstall: [dnf, reinstall, --assumeyes]
    remove: [dnf, remove, --assumeyes, croncord]
    remove_all: [dnf, remove, --assumeyes, croncord]

croncord_runtime: "{{ croncord_plan.node.settings.container_runtime | default('none', true) }}"
croncord_installs_podman: "{{ croncord_runtime == 'podman' and croncord_install_podman | bool }}"
croncord_unix: "{{ croncord_plan.users }}"
croncord_is_rootless: "{{ croncord_unix.podman_user | length > 0 }}"
croncord_job_groups: "{{ [] if croncord_unix.allows_others else croncord_user_groups }}"
croncord_network_values:
  HTTPS_PROXY: "{{ croncord_https_proxy }}"
  HTTP_PROXY: "{{ croncord_http_proxy }}"
  NO_PROXY: "{{ croncord_no_proxy }}"
  SSL_CERT_FILE: "{{ croncord_ssl_cert_file }}"
  SSL_CERT_DIR: "{{ croncord_ssl_cert_dir }}"
croncord_service_environment: "{{ lookup('ansible.builtin.template', 'environment.j2') | default('', true) | trim }}"

# The input of croncord_plan. The settings have no filters, which would lose a null before Ansible 2.19.
croncord_wanted:
  host: "{{ inventory_hostname }}"
  name: "{{ croncord_name }}"
  role: "{{ croncord_role }}"
  release: "{{ croncord_wanted_release }}"
  holds_level: "{{ croncord_holds }}"
  run_as: "{{ croncord_run_as }}"
  only_for: "{{ croncord_only_for }}"
  force: "{{ croncord_force | bool }}"
  config_dir: "{{ croncord_config_dir }}"
  data_dir: "{{ croncord_data_dir }}"
  listen: "{{ croncord_listen }}"
  address: "{{ croncord_address }}"
  http_port: "{{ croncord_http_port }}"
  raft_port: "{{ croncord_raft_port }}"
  tls: "{{ croncord_tls | bool }}"
  tls_dir: "{{ croncord_tls_path }}"
  tls_hosts: "{{ croncord_tls_hosts }}"
  ca_cert: "{{ croncord_tls_ca_cert }}"
  secret: "{{ croncord_secret }}"
  cluster_secret: "{{ croncord_credentials.secret | default('') }}"
  token: "{{ croncord_admin_token }}"
  extra_settings: "{{ croncord_settings }}"
  oidc: "{{ croncord_oidc }}"
  settings:
    label: "{{ croncord_labels }}"
    max_runs: "{{ croncord_max_runs }}"
    tls_mode: "{{ croncord_tls_mode }}"
    log_level: "{{ croncord_log_level }}"
    log_format: "{{ croncord_log_format }}"
    container_runtime: "{{ croncord_container_runtime }}"
    container_volume: "{{ croncord_container_volumes }}"
    container_network: "{{ croncord_container_networks }}"
    secret_command: "{{ croncord_secret_commands }}"
    vault_address: "{{ croncord_vault_address }}"
    vault_namespace: "{{ croncord_vault_namespace }}"
    vault_role_id: "{{ croncord_vault_role_id }}"
    vault_token_file: "{{ croncord_vault_token_file }}"
    vault_secret_id_file: "{{ croncord_vault_secret_id_file }}"
  member_settings:
    public_url: "{{ croncord_public_url }}"
    trusted_proxies: "{{ croncord_trusted_proxies }}"
    run_jobs: "{{ croncord_run_jobs }}"
    log_audit_entries: "{{ croncord_log_audit_entries }}"
    password_sign_in: "{{ croncord_password_sign_in }}"
    token_max_age_days: "{{ croncord_token_max_age_days }}"
    webhook_rate_limit: "{{ croncord_webhook_rate_limit }}"
    ping_rate_limit: "{{ croncord_ping_rate_limit }}"
    notify_allowed_hosts: "{{ croncord_notify_allowed_hosts }}"
  contents:  # of the files that these settings name
    accept_secret_file: "{{ croncord_accept_secret }}"
    vault_ca: "{{ croncord_vault_ca_cert }}"
    vault_token_file: "{{ croncord_vault_token }}"
    vault_secret_id_file: "{{ croncord_vault_secret_id }}"
  member_contents:
    oidc_client_secret_file: "{{ croncord_oidc_client_secret }}"

# `cluster init` and `join` would save these variables of Ansible's session for the service.
croncord_without_proxies: "{{ dict(croncord_network_variables | product([''])) }}"
croncord_network_variables: [HTTPS_PROXY, https_proxy, HTTP_PROXY, http_proxy, NO_PROXY, no_proxy, SSL_CERT_FILE, SSL_CERT_DIR]

croncord_cluster_remains: "{{ croncord_outside.results | default([]) | rejectattr('item', 'in', ansible_play_hosts_all) | list | length > 0 }}"
