---
# A variable that is null leaves the node's own setting, or CronCord's default. Any other value is applied, and an empty
# one ("", [] or {}) clears the setting.

# Installation source: a system package, a wheel on the control node, or a version from a package index.
# croncord_package is a .deb or .rpm file (a path on the control node, or a URL), or a package name in the hosts'
# repositories: croncord, croncord=VERSION (apt) or croncord-VERSION (dnf).
croncord_package: ""
croncord_wheel: ""            # path of croncord-*.whl on the control node
croncord_wheelhouse: ""       # directory of wheels on the control node; if empty, a package index is used
croncord_version: ""          # version to install from a package index if croncord_wheel is not set
croncord_index_url: ""        # package index to use instead of pip's default
croncord_use_lock_file: true  # false: take the newest allowed dependencies from the index, not the locked ones
croncord_release: ""          # roll back to this release, which must still be installed on the hosts
croncord_keep_releases: 3     # number of releases to retain on a host, including the current one
croncord_python: null         # 3.11 or newer, with the venv module; by default python3, or python3.N if that is too old
croncord_venv_package: python3-venv  # installed on Debian-based systems if the venv module is missing
croncord_install_git: false   # install git and ssh on members; git sources need them

# true: hold the cluster feature level, so that you can roll back an upgrade. false: release the hold.
croncord_hold_level: ""

# Any setting of `croncord serve`, for example {output_bytes: 20000000000}. It overrides the variables below.
# null deletes a setting. If a node rejects a setting, it keeps its files, and the playbook stops before the next node.
croncord_settings: {}

# Cluster. croncord_kept describes a node that the role did not set up: it keeps its name and addresses.
croncord_group: croncord      # inventory group that contains the cluster's hosts
croncord_name: "{{ croncord_kept.name | default(inventory_hostname) }}"
# The address that other nodes connect to, and the local IP address that the node listens on.
croncord_address: "{{ croncord_kept.address | default(ansible_host | default(inventory_hostname)) }}"
croncord_listen: "{{ croncord_kept.listen | default('0.0.0.0') }}"
croncord_http_port: "{{ croncord_kept.http_port | default(8470) }}"
croncord_raft_port: "{{ croncord_kept.raft_port | default(8471) }}"
croncord_public_url: null     # URL at which users reach the cluster, for example https://cron.example.net
croncord_trusted_proxies: null  # IP addresses and networks of the reverse proxies in front of the cluster
croncord_labels: null         # node labels that jobs can target, for example {rack: a, gpu: "yes"}
croncord_role: null           # auto, voter, observer, or worker (a node that only runs jobs)
croncord_max_runs: null       # maximum number of concurrent runs on this host; 0 means no limit
croncord_run_jobs: null       # false: this member runs no jobs; workers ignore it
croncord_only_for: null       # reserve the node for jobs with one of these tags; [] ends a reservation, null leaves it
croncord_log_level: null      # debug, info, warning or error
croncord_log_format: null     # text or json
croncord_log_audit_entries: null   # true: members write each audit log entry to the journal as a JSON line

# Secrets. Set the cluster secret and the first admin token from a vault, or leave them empty: a new cluster then
# gets generated ones. A rotation of the secret does not restart the workers that have their own key.
croncord_secret: ""
croncord_accept_secret: null  # second cluster secret that the node accepts during a secret rotation
croncord_bootstrap_token: ""
# true: refuse workers that authenticate with the cluster secret. false: accept them. Empty: leave it unchanged.
croncord_require_node_keys: ""
# File on the control node where the admin token is saved. If empty, the token is not saved.
croncord_token_path: "{{ (inventory_dir | default(playbook_dir, true)) ~ '/croncord-admin.token' }}"

# Single sign-on (SSO) with OpenID Connect: the oidc_* settings without their prefix,
# for example {issuer: "https://sso.example.com", client_id: croncord, group: ["ops=admin"]}.
croncord_oidc: {}
croncord_oidc_client_secret: null  # store this in a vault

# Container jobs. If you turn the runtime off, Podman, its images and lingering stay. End the lingering with
# `loginctl disable-linger USER`.
croncord_container_runtime: null  # none, podman or docker
croncord_container_volumes: null  # host paths and named volumes that jobs may mount, for example ["/srv/in:ro", uploads]
croncord_container_networks: null  # named networks that jobs may join, for example [shop_default]
croncord_install_podman: false    # install Podman on the hosts whose runtime is podman

# External secrets from Vault or OpenBao. Set a token, or a role ID and a secret ID.
# A new token, secret ID or CA certificate needs no restart. If you unset one, the role deletes its file.
croncord_vault_address: null       # for example https://vault.example.com:8200
croncord_vault_namespace: null
croncord_vault_ca_cert: null       # CA certificate (PEM) of the server; if empty, the system's CAs are used
croncord_vault_token: null         # encrypt this with ansible-vault
croncord_vault_token_file: null    # instead of croncord_vault_token: a file on the host, such as a Vault Agent sink
croncord_vault_role_id: null
croncord_vault_secret_id: null     # encrypt this with ansible-vault
croncord_vault_secret_id_file: null  # instead of croncord_vault_secret_id: a file on the host
croncord_secret_commands: null     # programs on the host that print secrets, for example {pass: /usr/local/bin/read-pass}

# Outbound proxy and private CAs for notifications, calendars and single sign-on. See docs/operate/configuration.md.
croncord_https_proxy: null    # for example http://proxy.example.com:3128; store it in a vault if it has a password
croncord_http_proxy: null     # the proxy for http:// URLs
croncord_no_proxy: null       # domains, IP addresses and networks to connect to directly
croncord_ssl_cert_file: null  # PEM file of trusted CAs on the host, used instead of the system's file
croncord_ssl_cert_dir: null   # directory of trusted CAs on the host, used instead of the system's directory

# Security policy of the members. See docs/reference/settings.md.
croncord_password_sign_in: null    # false: users sign in only with single sign-on
croncord_token_max_age_days: null  # maximum age of API tokens; 0 means no limit
croncord_webhook_rate_limit: null
croncord_ping_rate_limit: null
croncord_notify_allowed_hosts: null  # hosts that notification channels may use; empty allows all

# TLS for the web UI, the HTTP API and traffic between nodes.
croncord_tls: "{{ croncord_cluster.default_tls | default(true) }}"  # true, unless the role adopted a cluster without it
croncord_tls_mode: null       # require, or allow for one playbook run when you enable or disable TLS on a running cluster
# Directory on the control node for the CA certificate, ca.pem. If it also has ca.key, the role issues the certificates.
croncord_tls_dir: "{{ (inventory_dir | default(playbook_dir, true)) ~ '/croncord-tls' }}"
croncord_tls_ca_cert: ""      # CA certificate (PEM) from a vault, used instead of croncord_tls_dir
croncord_tls_ca_key: ""       # private key (PEM) of that CA
croncord_tls_hosts: null      # additional host names and IP addresses for this host's certificate
croncord_tls_days: 397        # validity of a certificate that the role issues
croncord_tls_renew_days: 30   # renew such a certificate if it expires within this many days, or its names change;
                              # the node needs no restart

# Unix users. The node runs as root. On a new host, jobs run as croncord, and other users are not allowed.
croncord_run_as: null         # the user of jobs, which is created if it is missing; root allows jobs of any user instead
croncord_user_groups: []      # supplementary groups of that user, on a host that allows no other users

# systemd service.
# Removed from the daemon and all jobs, for example [CAP_SYS_MODULE, CAP_SYS_BOOT].
croncord_dropped_capabilities: []
croncord_open_files: null     # limit of open files; CronCord's unit has 65536
croncord_unit_extra: []       # additional lines for the [Service] section

# Directories.
croncord_config_dir: /etc/croncord
croncord_data_dir: "{{ croncord_found.data_dir | default('/var/lib/croncord') }}"
croncord_install_dir: /opt/croncord

croncord_ready_seconds: 120   # how long to wait for a member to catch up, or for a worker to connect
croncord_batch: [1, 10%]      # how many workers restart together, as in Ansible's `serial`
croncord_force: false         # restart or remove nodes even if the cluster would lose its quorum
croncord_drain_seconds: 300   # remove.yml: how long to wait for a node's active runs to finish
croncord_remove_data: false   # remove.yml: also delete data, configuration, secrets, and the job user with its home

# backup.yml. A restore leaves automatic backups and the files of jobs in place. If it saves a new admin token, it
# keeps the earlier files as croncord-admin.token.*.
croncord_backup_ledger: true  # include the run history and the audit log
croncord_backup_output: false  # include the logs of runs
# Directory on the control node where the backup is saved. A backup contains password hashes and every script.
croncord_backup_dir: "{{ inventory_dir | default(playbook_dir, true) }}"
croncord_restore: ""          # backup file on the control node to restore the whole cluster from
croncord_restore_options: []  # options for `croncord cluster restore`: --paused, --catch-up, --old-secret-file FILE …
