"""Options and descriptions of the node settings, for `serve --help` and the manual.

A setting's type, allowed values and default come from `Settings`.
"""

from types import MappingProxyType
from typing import Any, Final, Literal, NamedTuple, get_args, get_origin

import msgspec

from croncord.config.settings import (
    CONTAINER_SHUTDOWN_WAIT_SECONDS,
    HOST_SHUTDOWN_WAIT_SECONDS,
    SECRET_CHARACTERS_MIN,
    SERVICE_ACCOUNT_TOKEN,
    TOKEN_CHARACTERS_MIN,
    Settings,
)

_FIELDS: Final = {field.name: field for field in msgspec.structs.fields(Settings)}
_OTHER_OPTIONS: Final = {
    "join_token": "",
    "trusted_proxies": "--trusted-proxy",
    "notify_allowed_hosts": "--notify-allowed-host",
}


class Setting(NamedTuple):
    """The user-facing texts of one setting."""

    name: str
    value: str
    """Metavar of the option; empty for a switch or a choice."""
    about: str
    implied: str = ""
    """What applies if the setting is not given, where its default value does not say so."""

    @property
    def option(self) -> str:
        """The option of `croncord serve`; empty if it has none."""
        return _OTHER_OPTIONS.get(self.name, f"--{self.name.replace('_', '-')}")

    @property
    def kind(self) -> Any:
        return _FIELDS[self.name].type

    @property
    def is_negatable(self) -> bool:
        """Whether its option also has a `--no-` form."""
        return self.kind is bool and self.name not in ("log_audit_entries", "no_tls")

    @property
    def is_list(self) -> bool:
        return get_origin(self.kind) is tuple

    @property
    def choices(self) -> list[str]:
        parts = (self.kind, *get_args(self.kind))
        return [it for part in parts if get_origin(part) is Literal for it in get_args(part)]

    @property
    def default(self) -> str:
        """The default value as text; empty if there is none."""
        value = _FIELDS[self.name].default
        if value is None or value is msgspec.NODEFAULT:
            return ""
        return " ".join(value) if self.is_list else str(value).lower()


SETTING_GROUPS: Final = MappingProxyType({
    "node": (
        Setting(
            "name", "NAME", "name of this node; it cannot be changed after the first start",
            "the name stored in the data directory, or the host name on the first start",
        ),
        Setting(
            "data_dir", "DIR", "directory where the node stores all of its data",
            "`/var/lib/croncord` for root, otherwise `$XDG_STATE_HOME/croncord` or `~/.local/state/croncord`",
        ),
        Setting(
            "role", "",
            "role of this node; with `auto`, it becomes a voter if there are fewer than five voters, and an "
            "observer otherwise; a worker only runs jobs and needs no inbound connections",
        ),
        Setting("label", "KEY=VALUE", "node label that jobs can target"),
        Setting("max_runs", "N", "maximum number of concurrent runs on this node; 0 means no limit"),
        Setting("run_jobs", "", "whether this member runs jobs; a worker does not start if this is off"),
        Setting(
            "shutdown_wait_seconds", "N",
            "how long a node that gets SIGTERM waits for its active runs before it terminates them",
            f"{CONTAINER_SHUTDOWN_WAIT_SECONDS} in a container; otherwise the node exits at once and its scripts continue",
        ),
        Setting(
            "host_shutdown_wait_seconds", "N",
            "how long a node waits for its active runs when its host shuts down, before it terminates them",
            f"shutdown_wait_seconds if that is set, otherwise {HOST_SHUTDOWN_WAIT_SECONDS}",
        ),
        Setting(
            "discovery", "",
            "whether admins can list this host's cron jobs and timers (`read`), and also adopt and release them (`adopt`)",
        ),
        Setting(
            "discovery_samples", "DIR",
            "for demos and tests: discover sample files, such as DIR/etc/crontab, instead of this host's own",
        ),
        Setting(
            "output_bytes", "SIZE", "maximum disk space for run logs on this node, such as 20G",
            "0, which means half of the file system that holds the data directory",
        ),
        Setting("backups", "", "whether this member keeps daily backups of the cluster state"),
        Setting("backup_dir", "DIR", "directory for this member's automatic backups", "`DATA_DIR/backups`"),
        Setting(
            "notify_command", "NAME=PATH",
            "program that notification channels may run on this node, with an absolute path",
        ),
    ),
    "Unix users": (
        Setting(
            "job_user", "USER", "user of the jobs that name none; a node that is not root can only use its own",
            "`croncord` for root, which the node creates, or the former service user of an upgraded host",
        ),
        Setting(
            "allow_other_users", "",
            "whether admins and grants may run jobs as any user of this host, including root, and adopt its cron jobs",
            "false, or true on an upgraded host whose node ran as root",
        ),
        Setting(
            "trust_editors", "",
            "accept that everyone who can edit a job gets the cluster's keys, on a member that cannot keep them from "
            "its jobs; otherwise only admins can put a job there",
        ),
        Setting(
            "helper_user", "USER", "user that runs the container runtime and the programs of secret_command and notify_command",
            "the node's user, or the former service user of an upgraded host that has one of these settings",
        ),
    ),
    "network": (
        Setting("http", "HOST:PORT", "listen address for the web UI and HTTP API"),
        Setting("raft", "HOST:PORT", "listen address for Raft traffic between nodes"),
        Setting("health_http", "HOST:PORT", "listen address for only `/healthz` and `/readyz`, without TLS; also for workers"),
        Setting("advertise_http", "URL", "URL at which other nodes and browsers reach this node", "the listen address"),
        Setting("advertise_raft", "HOST:PORT", "Raft address at which other nodes reach this node", "the listen address"),
        Setting(
            "public_url", "URL",
            "URL at which users reach the cluster, for example through a reverse proxy; setting it on one node "
            "applies it to the whole cluster",
        ),
        Setting(
            "allowed_host", "HOST",
            "additional host name or IP address under which this node accepts requests, such as that of a Kubernetes "
            "Service; an automatic certificate includes it",
        ),
        Setting(
            "trusted_proxies", "ADDRESS", "IP address or network of a reverse proxy whose forwarded headers are trusted",
        ),
    ),
    "cluster membership": (
        Setting("join", "URL", "join an existing cluster through the node at this URL; only needed on first start"),
        Setting(
            "join_token", "TOKEN",
            "token from `croncord cluster join-token`; it has no option, because other users of the host can read "
            "command lines",
        ),
        Setting(
            "join_token_file", "FILE",
            "file with a token from `croncord cluster join-token`, or for a worker the token of the members' "
            "worker_token_file (or set CRONCORD_JOIN_TOKEN)",
        ),
        Setting(
            "worker_token_file", "FILE",
            f"on a member, a file with a random token of at least {TOKEN_CHARACTERS_MIN} characters, with which any "
            "number of ephemeral workers can join; a change applies without a restart",
        ),
        Setting(
            "peer", "NAME=RAFT_ADDR,HTTP_URL",
            "one of the nodes that form a new cluster; list each of them, including this node; cannot be combined "
            "with --join",
        ),
        Setting(
            "pod_uid", "UID",
            "UID of the Kubernetes pod; with --peer, a removed member joins again as a new node when it starts in "
            "another pod",
        ),
    ),
    "secrets and TLS": (
        Setting(
            "secret_file", "FILE",
            f"file with the cluster secret, which must be the same on every node: at least {SECRET_CHARACTERS_MIN} "
            "characters, readable only by its owner, or by a group of the node if root or another user owns it; required if the node has "
            "peers or listens on an address other than loopback",
            "`cluster.secret` in the data directory, which a single node on loopback generates and a joining node receives",
        ),
        Setting(
            "accept_secret_file", "FILE",
            "file with a second cluster secret to accept from other nodes during secret rotation",
        ),
        Setting(
            "bootstrap_token_file", "FILE",
            f"file with a token of at least {TOKEN_CHARACTERS_MIN} characters, which becomes an admin API token on "
            "the very first start",
        ),
        Setting("no_tls", "", "serve plain HTTP on an address other than loopback, for example behind a TLS proxy"),
        Setting(
            "tls_auto", "",
            "enable HTTPS with a certificate that the member issues and renews itself; the first node creates the CA, "
            "and members receive it when they join; cannot be combined with --tls-cert",
            "on if --http is not a loopback address, except in a cluster that already runs without TLS",
        ),
        Setting("tls_host", "HOST", "like --allowed-host, but requires --tls-auto"),
        Setting("tls_cert", "FILE", "this node's TLS certificate; enables HTTPS; set it together with --tls-key and --tls-ca"),
        Setting("tls_key", "FILE", "private key of the certificate, with the same permissions as --secret-file"),
        Setting(
            "tls_ca", "FILE",
            "certificate of the CA that signed all node certificates; a node that joins can omit it, and receives it "
            "from the cluster",
        ),
        Setting(
            "tls_ca_key", "FILE",
            "private key of the CA in --tls-ca, with which --tls-auto issues certificates; the node only reads both files",
            "the CA in the data directory",
        ),
        Setting(
            "tls_mode", "",
            "whether connections must use TLS; `allow` also accepts unencrypted connections, for use while you "
            "migrate a cluster to TLS",
        ),
    ),
    "container jobs": (
        Setting(
            "container_runtime", "",
            "runtime for jobs that set container.image; with `none`, it runs no "
            "such jobs",
        ),
        Setting(
            "container_volume", "PATH[:ro]|NAME[:ro][@TAG]",
            "absolute host path that container jobs may mount, including the paths below it, or a named volume; `:ro` "
            "allows only read-only mounts, and `@TAG` only jobs with that tag",
        ),
        Setting(
            "container_network", "NAME[@TAG]",
            "network of the runtime that container jobs may join; `@TAG` allows only jobs with that tag",
        ),
    ),
    "external secrets": (
        Setting("vault_address", "URL", "URL of the Vault or OpenBao server; HTTP is allowed only for loopback addresses"),
        Setting("vault_ca", "FILE", "PEM file with the CA certificate of that server", "the system's trust store"),
        Setting("vault_namespace", "NAME", "Vault namespace"),
        Setting("vault_token_file", "FILE", "file that contains a Vault token, such as a sink of Vault Agent"),
        Setting("vault_role_id", "ID", "AppRole role ID; set it together with --vault-secret-id-file, instead of a token file"),
        Setting("vault_secret_id_file", "FILE", "file that contains the AppRole secret ID"),
        Setting("vault_kubernetes_role", "NAME", "Vault role for the Kubernetes login, instead of a token file or an AppRole"),
        Setting("vault_kubernetes_token_file", "FILE", "service account token for that login; read again for each login", str(SERVICE_ACCOUNT_TOKEN)),
        Setting("vault_auth_mount", "PATH", "path below auth/ at which the login method is enabled", "approle or kubernetes"),
        Setting(
            "secret_command", "NAME=PATH",
            "program that prints the value of a `command:NAME:ARGUMENT` secret, with an absolute path",
        ),
    ),
    "single sign-on (SSO) with OpenID Connect": (
        Setting("oidc_issuer", "URL", "issuer URL of the identity provider"),
        Setting("oidc_client_id", "ID", "client ID of this cluster at the identity provider"),
        Setting("oidc_client_secret_file", "FILE", "file with the OIDC client secret, if the identity provider issued one"),
        Setting(
            "oidc_group", "GROUP=ROLE[:TAG,…]",
            "grant a role to a group, optionally only for jobs with the given tags; "
            "`GROUP=operator:TAG; as USER; on LABEL=VALUE` also names Unix users and nodes",
        ),
        Setting(
            "oidc_default_role", "",
            "role that every SSO user gets in addition to those of their groups; with `none`, only members of an "
            "--oidc-group can sign in",
        ),
        Setting("oidc_name", "NAME", "name of the identity provider on the sign-in page", "the issuer's host name"),
        Setting("oidc_scope", "SCOPE", "OAuth scope to request from the identity provider"),
        Setting(
            "oidc_name_claim", "CLAIM", "OIDC claim that contains the user name",
            "`preferred_username`, or `email` if that claim is missing",
        ),
        Setting("oidc_groups_claim", "CLAIM", "OIDC claim that contains the user's groups"),
    ),
    "limits and credentials": (
        Setting("webhook_rate_limit", "N", "requests per minute that this node accepts for each webhook; 0 means no limit"),
        Setting("ping_rate_limit", "N", "requests per minute that this node accepts for each ping URL; 0 means no limit"),
        Setting(
            "token_max_age_days", "DAYS",
            "reject API tokens, including existing ones, this long after they were created or rotated; 0 means no limit",
        ),
        Setting(
            "password_sign_in", "",
            "whether users can sign in with a password; if not, their own API tokens are rejected too",
        ),
        Setting(
            "notify_allowed_hosts", "HOST",
            "host name or IP address that notifications may be sent to, such as hooks.slack.com or *.example.com",
            "any host",
        ),
    ),
    "logging": (
        Setting("log_level", "", "verbosity of the daemon log on standard error"),
        Setting("log_format", "", "format of the daemon log"),
        Setting("log_audit_entries", "", "print each audit log entry to standard error as one JSON line, for syslog"),
    ),
})  # fmt: skip
"""By the title of their group."""
