---
argument_specs:
  main:
    short_description: Installs, configures and starts CronCord on this host
    options:
      croncord_package: {type: str, description: "Path or URL of a .deb or .rpm file, or a package name"}
      croncord_wheel: {type: str, description: "Path of the wheel on the control node"}
      croncord_wheelhouse: {type: str, description: "Directory of wheels on the control node"}
      croncord_version: {type: str, description: "Version to install from a package index"}
      croncord_use_lock_file: {type: bool, description: "Whether dependencies from a package index have the locked versions"}
      croncord_release: {type: str, description: "Installed release to roll back to"}
      croncord_hold_level: {type: str, description: "Whether to hold the cluster feature level to allow a rollback"}
      croncord_keep_releases: {type: int, description: "Number of releases to retain on a host"}
      croncord_install_git: {type: bool, description: "Install git and ssh on members, for git sources"}
      croncord_settings: {type: dict, description: "Settings of `croncord serve`, by name"}
      croncord_listen: {type: str, description: "IP address that the node listens on"}
      croncord_http_port: {type: int, description: "Port of the web UI and the HTTP API"}
      croncord_raft_port: {type: int, description: "Port for Raft traffic between nodes"}
      croncord_public_url: {type: str, description: "URL at which users reach the cluster"}
      croncord_trusted_proxies: {type: list, elements: str, description: "Reverse proxies whose forwarding headers are trusted"}
      croncord_labels: {type: dict, description: "Node labels that jobs can target"}
      croncord_role: {type: str, choices: [auto, voter, observer, worker, null], description: "Role of the node in the cluster"}
      # Before Ansible 2.19, a template can turn null into "".
      croncord_max_runs: {type: int, description: "Maximum number of concurrent runs on this host; 0 means no limit"}
      croncord_run_jobs: {type: bool, description: "Whether this member runs jobs"}
      croncord_only_for: {type: list, elements: str, description: "Tags of the jobs that the node is reserved for"}
      croncord_require_node_keys: {type: str, description: "Whether workers that use the cluster secret are refused"}
      croncord_log_audit_entries: {type: bool, description: "Whether members write audit log entries to the journal"}
      croncord_log_level: {type: str, choices: [debug, info, warning, error, null], description: "Log level"}
      croncord_log_format: {type: str, choices: [text, json, null], description: "Log format"}
      croncord_oidc: {type: dict, description: "OpenID Connect settings, without the oidc_ prefix"}
      croncord_oidc_client_secret: {type: str, description: "OpenID Connect client secret"}
      croncord_container_runtime: {type: str, choices: [none, podman, docker, null], description: "Runtime for container jobs"}
      croncord_container_volumes: {type: list, elements: str, description: "Host paths and named volumes that jobs may mount, as PATH[:ro] or NAME[:ro][@TAG]"}
      croncord_container_networks: {type: list, elements: str, description: "Named networks that jobs may join, as NAME[@TAG]"}
      croncord_install_podman: {type: bool, description: "Install Podman on the hosts whose runtime is podman"}
      croncord_vault_address: {type: str, description: "URL of the Vault or OpenBao server"}
      croncord_vault_namespace: {type: str, description: "Vault namespace"}
      croncord_vault_ca_cert: {type: str, description: "CA certificate (PEM) of the Vault server"}
      croncord_vault_token: {type: str, no_log: true, description: "Vault token"}
      croncord_vault_token_file: {type: str, description: "File on the host that contains a Vault token"}
      croncord_vault_role_id: {type: str, description: "Role ID of a Vault AppRole"}
      croncord_vault_secret_id: {type: str, no_log: true, description: "Secret ID of the AppRole"}
      croncord_vault_secret_id_file: {type: str, description: "File on the host that contains the secret ID"}
      croncord_secret_commands: {type: dict, description: "Paths of the programs that print secrets, by name"}
      croncord_https_proxy: {type: str, no_log: true, description: "Outbound proxy for https:// URLs"}
      croncord_http_proxy: {type: str, no_log: true, description: "Outbound proxy for http:// URLs"}
      croncord_no_proxy: {type: list, elements: str, description: "Domains, IP addresses and networks that bypass the proxy"}
      croncord_ssl_cert_file: {type: str, description: "PEM file on the host with the CAs of external services"}
      croncord_ssl_cert_dir: {type: str, description: "Directory on the host with the CAs of external services"}
      croncord_password_sign_in: {type: bool, description: "Whether users can sign in with a password"}
      croncord_token_max_age_days: {type: int, description: "Maximum age of API tokens in days; 0 means no limit"}
      croncord_webhook_rate_limit: {type: int, description: "Rate limit of each webhook"}
      croncord_ping_rate_limit: {type: int, description: "Rate limit of each ping URL"}
      croncord_notify_allowed_hosts: {type: list, elements: str, description: "Hosts that notification channels may use"}
      croncord_tls: {type: bool, description: "Whether the web UI, the HTTP API and traffic between nodes use TLS"}
      croncord_tls_mode: {type: str, choices: [require, allow, null], description: "Use allow while you enable or disable TLS"}
      croncord_tls_dir: {type: path, description: "Directory of the certificate authority (CA) on the control node"}
      croncord_tls_ca_cert: {type: str, description: "CA certificate (PEM) from a vault"}
      croncord_tls_ca_key: {type: str, description: "CA private key (PEM) from a vault"}
      croncord_tls_hosts: {type: list, elements: str, description: "Additional names for this host's certificate"}
      croncord_tls_days: {type: int, description: "Validity of a host certificate in days"}
      croncord_tls_renew_days: {type: int, description: "Renew a certificate that expires within this many days"}
      croncord_run_as: {type: str, description: "User of jobs, or root to allow jobs of any user"}
      croncord_data_dir: {type: path, description: "Data directory"}
      croncord_dropped_capabilities: {type: list, elements: str, description: "Capabilities removed from the daemon and all jobs"}
