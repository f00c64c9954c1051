"""Node settings and their validation. Precedence: default < file < environment < flag."""

import os
import socket
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Literal
from urllib.parse import urlsplit

import msgspec

from croncord.config.containers import check_allowed_volumes, parse_allowed_volumes
from croncord.config.file import read_config_file
from croncord.config.node_identity import StoredIdentity, no_stored_identity
from croncord.config.security_policy import (
    PING_RATE_LIMIT,
    TOKEN_AGE_DAYS_MAX,
    WEBHOOK_RATE_LIMIT,
    SecurityPolicy,
    is_host_pattern,
)
from croncord.domain.auth.credentials import Role
from croncord.domain.auth.secret_reference import parse_reference
from croncord.domain.auth.sso_group_roles import GroupRole, parse_group_role
from croncord.domain.capabilities import CONTAINERS, SECRET_COMMAND, VAULT
from croncord.domain.fields import field_types, wrong_fields
from croncord.domain.model import Name
from croncord.domain.node_model import LogLevel, NodeRole
from croncord.domain.public_url import public_url_error
from croncord.domain.spellings import standard_spelling
from croncord.errors import ConfigError, Invalid
from croncord.net.addresses import (
    HTTP_PORT,
    RAFT_PORT,
    Network,
    address_towards,
    is_loopback,
    is_own,
    is_secure_url,
    network_of,
    split_address,
    with_scheme,
)
from croncord.storage.file_modes import check_private, chown_hint
from croncord.text.files import read_text
from croncord.text.parsing import parse_pairs

SECRET_CHARACTERS_MIN = 16
_WEB = ("http://", "https://")
_LISTS = (
    "peer",
    "join",
    "label",
    "trusted_proxies",
    "tls_host",
    "container_volume",
    "secret_command",
    "notify_command",
    "notify_allowed_hosts",
    "oidc_scope",
    "oidc_group",
)


class Peer(msgspec.Struct, frozen=True):
    """A member of a statically configured initial cluster."""

    name: str
    raft: str
    http: str


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of `croncord serve`."""

    name: str
    data_dir: Path
    http: str = f"127.0.0.1:{HTTP_PORT}"
    raft: str = f"127.0.0.1:{RAFT_PORT}"
    advertise_http: str = ""
    advertise_raft: str = ""
    public_url: str = ""
    """The cluster's URL for users. The cluster stores the value most recently given to a node."""
    trusted_proxies: tuple[str, ...] = ()
    """IP addresses and networks of proxies that are trusted to report the client's address."""
    peer: tuple[str, ...] = ()
    """NAME=RAFT_ADDR,HTTP_URL of every initial member, including this node."""
    join: tuple[str, ...] = ()
    """URLs of members of the running cluster to join."""
    join_token: str = ""
    """Has no flag, because other users of the host can read the command line."""
    join_token_file: Path | None = None
    secret_file: Path | None = None
    accept_secret_file: Path | None = None
    """A second cluster secret that is also accepted during a rotation."""
    tls_cert: Path | None = None
    """Certificate, key and CA from `croncord cluster init-tls`; set all three or none.

    A joining node receives the CA certificate from the cluster.
    """
    tls_key: Path | None = None
    tls_ca: Path | None = None
    tls_auto: bool = False
    """Whether a member issues and renews its own certificate, instead of using `tls_cert`."""
    tls_host: tuple[str, ...] = ()
    """Additional host names and IP addresses for that certificate."""
    tls_mode: Literal["require", "allow"] = "require"
    """`allow` also accepts plain connections, for migrating a running cluster to TLS."""
    bootstrap_token_file: Path | None = None
    role: NodeRole = "auto"
    label: tuple[str, ...] = ()
    max_runs: int = 0
    run_jobs: bool = True
    """False for a member that starts no job scripts."""
    container_runtime: Literal["none", "podman", "docker"] = "none"
    container_volume: tuple[str, ...] = ()
    """Host paths that jobs may mount, with all below them. `PATH:ro` allows only read-only mounts."""
    vault_address: str = ""
    vault_ca: Path | None = None
    vault_namespace: str = ""
    vault_token_file: Path | None = None
    vault_role_id: str = ""
    vault_secret_id_file: Path | None = None
    secret_command: tuple[str, ...] = ()
    """NAME=PATH of each program that may provide secrets on this node."""
    notify_command: tuple[str, ...] = ()
    """NAME=PATH of each program that may receive notifications on this node."""
    output_bytes: int = 0
    """Disk space for logs on this node; 0 means half of the file system."""
    oidc_issuer: str = ""
    """Issuer URL of the OIDC provider for single sign-on; empty to disable it."""
    oidc_client_id: str = ""
    oidc_client_secret_file: Path | None = None
    """None for a public client, which uses only PKCE."""
    oidc_name: str = ""
    """Display name of the provider; defaults to its host name."""
    oidc_scope: tuple[str, ...] = ("openid", "profile", "email")
    oidc_name_claim: str = ""
    """The claim with the user name; defaults to `preferred_username`, then `email`."""
    oidc_groups_claim: str = "groups"
    oidc_group: tuple[str, ...] = ()
    """GROUP=ROLE or GROUP=ROLE:TAG,TAG for each group that has access."""
    oidc_default_role: Role | Literal["none"] = "none"
    """Role of all single sign-on users; `none` rejects users who are in no mapped group."""
    webhook_rate_limit: int = WEBHOOK_RATE_LIMIT
    ping_rate_limit: int = PING_RATE_LIMIT
    token_max_age_days: int = 0
    password_sign_in: bool = True
    notify_allowed_hosts: tuple[str, ...] = ()
    log_level: LogLevel = "info"
    log_format: Literal["text", "json"] = "text"
    log_audit_entries: bool = False
    """Print each audit entry to standard error as one JSON line."""

    def read_join_token(self) -> str:
        """Return the configured join token, if any. Raises ConfigError."""
        if self.join_token_file is None:
            return self.join_token.strip()
        return read_key_file(self.join_token_file, "join_token_file")

    def read_accepted_secrets(self) -> tuple[bytes, ...]:
        """Return the other cluster secret that is accepted during a rotation. Raises ConfigError."""
        path = self.accept_secret_file
        return (read_secret(path, "accept_secret_file"),) if path else ()

    @property
    def peers(self) -> tuple[Peer, ...]:
        """The initial members; empty for a single-node cluster."""
        return tuple(parse_peer(text) for text in self.peer)

    @property
    def labels(self) -> dict[str, str]:
        found: dict[str, str] = {}
        for text in self.label:
            try:
                found |= parse_pairs(text)
            except ValueError as error:
                raise ConfigError(f"label: {error}", hint="Example: disk=ssd") from None
        if empty := next((name for name, value in found.items() if not value), None):
            raise ConfigError(f"label: {empty!r} has no value", hint="Example: disk=ssd")
        return found

    @property
    def proxy_networks(self) -> tuple[Network, ...]:
        return tuple(network_of(text, "trusted_proxies") for text in self.trusted_proxies)

    @property
    def notify_commands(self) -> dict[str, str]:
        """Paths of the notification programs, by name."""
        return dict(split_pair(text, "notify_command") for text in self.notify_command)

    @property
    def container_volumes(self) -> dict[Path, bool]:
        """The host paths that jobs may mount, and whether each is read-only."""
        return parse_allowed_volumes(self.container_volume)

    @property
    def secret_commands(self) -> dict[str, str]:
        """Paths of the programs that provide secrets, by name."""
        return dict(split_pair(text, "secret_command") for text in self.secret_command)

    @property
    def capabilities(self) -> tuple[str, ...]:
        """The value of `Node.capabilities`."""
        enabled = {CONTAINERS: self.container_runtime != "none", VAULT: bool(self.vault_address)}
        commands = (SECRET_COMMAND + name for name in sorted(self.secret_commands))
        return (*(name for name, is_enabled in enabled.items() if is_enabled), *commands)

    @property
    def security_policy(self) -> SecurityPolicy:
        return msgspec.convert(self, SecurityPolicy, from_attributes=True)

    @property
    def group_roles(self) -> tuple[GroupRole, ...]:
        return tuple(parse_group_role(text) for text in self.oidc_group)

    @property
    def http_url(self) -> str:
        """The URL at which other nodes and browsers reach this node."""
        mine = next((peer for peer in self.peers if peer.name == self.name), None)
        if self.advertise_http:
            given = self.advertise_http.rstrip("/")
        elif self.has_certificate and self.tls_mode == "allow":
            # Nodes without a certificate must still be able to connect.
            return with_scheme(mine.http if mine else f"http://{self.http}", "http")
        else:
            given = mine.http if mine else f"http://{self.http}"
        return with_scheme(given, "https") if self._is_https_only else given

    @property
    def local_url(self) -> str:
        """The URL at which programs on this host reach this node."""
        host, port = split_address(self.http, "http")
        own = {"0.0.0.0": "127.0.0.1", "::": "[::1]"}.get(host)  # noqa: S104  # what it stands for
        scheme = "https" if self._is_https_only else "http"
        return f"{scheme}://{f'{own}:{port}' if own else self.http}"

    @property
    def has_certificate(self) -> bool:
        """Whether this node, as a member, serves TLS."""
        return self.tls_auto or self.tls_cert is not None

    @property
    def _is_https_only(self) -> bool:
        return self.has_certificate and self.tls_mode == "require"

    @property
    def raft_address(self) -> str:
        """The Raft address that this node advertises."""
        mine = next((peer for peer in self.peers if peer.name == self.name), None)
        if self.advertise_raft:
            return self.advertise_raft
        return mine.raft if mine else self.raft


_PATHS = {name for name, kind in field_types(Settings).items() if "Path" in str(kind)}


def default_data_dir(environment: Mapping[str, str]) -> Path:
    """Return the default data directory for the current user."""
    if os.geteuid() == 0:
        return Path("/var/lib/croncord")
    home = environment.get("XDG_STATE_HOME") or str(Path.home() / ".local" / "state")
    default = Path(home) / "croncord"
    # With `--user croncord`, the container image of 0.3 and earlier kept the data there.
    nested = default / ".local/state/croncord"
    return nested if os.access(nested / "node.json", os.F_OK) else default


def load_settings(
    flags: Mapping[str, Any],
    environment: Mapping[str, str],
    config_file: Path | None,
    *,
    place_of: Callable[[Path], StoredIdentity] = no_stored_identity,
) -> Settings:
    """Merge and validate the settings from all sources. Raises ConfigError.

    `place_of` reads the node identity stored in a data directory, which supplies defaults.
    """
    given = read_config_file(config_file, Settings.__struct_fields__) if config_file else {}
    given |= _from_environment(environment)
    given |= {key: value for key, value in flags.items() if value is not None}
    given = {key: v.strip() if isinstance(v, str) else v for key, v in given.items()}
    data_dir = _absolute_path(Path(str(given.get("data_dir", default_data_dir(environment)))))
    known = place_of(data_dir)
    _check_owner(given.get("name"), known.identity.name, data_dir)
    merged = {"name": known.identity.name or socket.gethostname(), "data_dir": str(data_dir)}
    merged |= _addresses(given, known) | standard_spelling(Settings, given)
    try:
        settings = msgspec.convert(merged, Settings, strict=False, dec_hook=_path)
    except msgspec.ValidationError as error:
        raise ConfigError(f"settings: {_setting_error(merged) or error}") from None
    check(settings)
    return settings


def _check_owner(given: str | None, owner: str, data_dir: Path) -> None:
    if given and owner and given != owner:
        raise ConfigError(
            f"name is {given!r}, but the data directory {data_dir} belongs to node {owner!r}",
            hint=f"Omit the name or set it to {owner}. To start {given} as a new node, use an empty --data-dir.",
        )


def _addresses(given: Mapping[str, Any], known: StoredIdentity) -> dict[str, str]:
    """Return default addresses for a node that other nodes must reach.

    The addresses of the last start are reused if they are still local. Otherwise the local address
    of the route to the cluster is used.
    """
    found: dict[str, str] = {}
    urls = given.get("join") or known.urls
    if not urls or isinstance(urls, str) or given.get("peer"):
        return found
    for key, default in (("http", HTTP_PORT), ("raft", RAFT_PORT)):
        if key in given:
            continue
        before = getattr(known.identity, key)
        host, port = split_address(before, key) if before else ("", default)
        if host and is_own(host):
            found |= {key: before, f"advertise_{key}": getattr(known.identity, f"advertise_{key}")}
        elif towards := address_towards(urls[0]):
            found[key] = f"{towards}:{port}"
    return found


def _setting_error(merged: Mapping[str, Any]) -> str:
    """Describe the first invalid setting; empty if only a path setting is invalid."""
    others = {key: value for key, value in merged.items() if key not in _PATHS}
    invalid = (e for e in wrong_fields(Settings, others, from_text=True) if e.field in others)
    return next((f"{error.field}: {error.message}" for error in invalid), "")


def _absolute_path(path: Path) -> Path:
    """Return the absolute path. `~` is expanded unless the literal path exists."""
    try:
        return (path if path.exists() else path.expanduser()).absolute()
    except (OSError, RuntimeError):
        return path.absolute()


def _path(kind: type, value: Any) -> Any:
    if kind is Path or isinstance(value, Path):
        return _absolute_path(Path(value))
    raise NotImplementedError(f"{kind} cannot be read from a setting")


def _from_environment(environment: Mapping[str, str]) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for field in Settings.__struct_fields__:
        value = environment.get(f"CRONCORD_{field.upper()}")
        if value is not None:
            found[field] = _split(field, value) if field in _LISTS else value
    return found


def _split(field: str, value: str) -> list[str]:
    """Split a list setting at whitespace and strip commas around the entries."""
    entries = [entry.strip(",") for entry in value.split()]
    are_whole = field != "label" or all("=" in entry for entry in entries)
    return entries if are_whole else [value]


def parse_peer(text: str) -> Peer:
    """Parse NAME=RAFT_ADDR,HTTP_URL."""
    name, address = split_pair(text, "peer")
    raft, comma, http = address.partition(",")
    if not comma or not http.startswith(_WEB):
        raise ConfigError(
            f"peer: {text!r} is not in NAME=RAFT_ADDR,HTTP_URL format",
            hint="Example: n1=10.0.0.1:8471,http://10.0.0.1:8470",
        )
    split_address(raft, "peer")
    return Peer(name, raft, http.rstrip("/"))


def split_pair(text: str, setting: str) -> tuple[str, str]:
    """Parse KEY=VALUE."""
    key, equals, value = (part.strip() for part in text.partition("="))
    if not equals or not key or not value:
        raise ConfigError(f"{setting}: {text!r} is not in KEY=VALUE format")
    return key, value


def check(settings: Settings) -> None:
    """Raise ConfigError for invalid or conflicting settings."""
    hosts = {
        "http": split_address(settings.http, "http")[0],
        "raft": split_address(settings.raft, "raft")[0],
    }
    if settings.http == settings.raft:
        raise ConfigError(
            f"http and raft are both set to {settings.http}",
            hint="Use different ports for http and raft.",
        )
    _check_group(settings)
    exposed = sorted(key for key, host in hosts.items() if not is_loopback(host))
    omitted_secret_file = _had_secret_file(settings.data_dir)
    receives_secret = settings.join and not omitted_secret_file
    has_secret = settings.secret_file or receives_secret or _has_secret(settings.data_dir)
    if not has_secret and not _is_worker(settings) and (exposed or len(settings.peers) > 1):
        cause = (
            f"{exposed[0]} listens on {getattr(settings, exposed[0])}"
            if exposed
            else "peers are configured"
        )
        raise ConfigError(
            f"a cluster secret is required because {cause}",
            hint="Start this node with the same --secret-file as before."
            if omitted_secret_file
            else "Create one with `head -c 32 /dev/urandom | base64 > secret; chmod 600 secret`, then start every node "
            "with --secret-file secret.",
        )
    _check_tls(settings)
    _check_oidc(settings)
    _check_vault(settings)
    _check_secret_commands(settings)
    _ = settings.labels, settings.proxy_networks
    if settings.public_url and (message := public_url_error(settings.public_url)):
        raise ConfigError(
            f"public_url: {settings.public_url!r} {message}",
            hint="Examples: https://cron.example.com or https://example.com/cron",
        )
    if invalid := [path for path in settings.notify_commands.values() if not path.startswith("/")]:
        raise ConfigError(
            f"notify_command: {invalid[0]!r} is not an absolute path",
            hint="Example: page=/usr/local/bin/page-oncall",
        )
    _check_counts(settings)
    check_allowed_volumes(settings.container_volumes, settings.data_dir)
    if settings.role == "worker":
        check_worker(settings)
    _check_security_policy(settings.security_policy)


def _check_security_policy(policy: SecurityPolicy) -> None:
    for name, maximum in (
        ("webhook_rate_limit", 10**9),
        ("ping_rate_limit", 10**9),
        ("token_max_age_days", TOKEN_AGE_DAYS_MAX),
    ):
        if not 0 <= (value := getattr(policy, name)) <= maximum:
            raise ConfigError(f"{name} is {value}, but must be 0 (no limit) to {maximum:,}")
    if invalid := [it for it in policy.notify_allowed_hosts if not is_host_pattern(it)]:
        raise ConfigError(
            f"notify_allowed_hosts: {invalid[0]!r} is not a host name or IP address",
            hint="Omit the scheme, port and path. Examples: hooks.slack.com, *.example.com",
        )


def check_worker(settings: Settings) -> None:
    """Raise ConfigError for settings that are invalid on a worker."""
    if not settings.run_jobs and settings.role in ("auto", "worker"):
        raise ConfigError(
            "run_jobs is false, but this node is a worker, and workers only run jobs",
            hint="Remove the setting. To stop new runs on a worker, run `croncord node drain NAME`.",
        )


def _check_counts(settings: Settings) -> None:
    half = "run logs may use up to half of the disk's total size"
    for name, zero_meaning in (("max_runs", "no limit"), ("output_bytes", half)):
        if (value := getattr(settings, name)) < 0:
            raise ConfigError(
                f"{name} is {value}, but must be 0 or greater (0 means {zero_meaning})"
            )


def _check_group(settings: Settings) -> None:
    """Validate the node name and the `peer` and `join` settings."""
    peers = settings.peers
    _check_names(settings.name, [peer.name for peer in peers])
    if settings.join and peers:
        raise ConfigError(
            "join and peer cannot be used together",
            hint="Use --peer for the initial members of a cluster, and --join for nodes added later.",
        )
    invalid = [url for url in settings.join if not url.startswith(("http://", "https://"))]
    if invalid:
        raise ConfigError(
            f"join: {invalid[0]!r} is not an HTTP or HTTPS URL",
            hint="Example: http://10.0.0.1:8470",
        )


def _check_names(own: str, peers: Sequence[str]) -> None:
    for name in (own, *peers):
        try:
            msgspec.convert(name, Name)
        except msgspec.ValidationError:
            raise ConfigError(
                f"name: {name!r} is not a valid node name",
                hint="Use 1 to 128 characters, without / or control characters.",
            ) from None
    if len(set(peers)) < len(peers):
        raise ConfigError("peer: duplicate node name", hint="Every member needs a unique name.")
    if peers and own not in peers:
        raise ConfigError(
            f"this node's name {own!r} is not in the peer list ({', '.join(peers)})",
            hint="Set --name to one of the peer names, or add this node to the list with --peer.",
        )


def _has_secret(data_dir: Path) -> bool:
    """Whether the data directory holds a generated or received cluster secret."""
    return (data_dir / "cluster.secret").exists()


def _is_worker(settings: Settings) -> bool:
    """Whether this node starts as a worker, which listens on no address."""
    if (settings.data_dir / "raft/journal").exists():
        return False
    return settings.role == "worker" or (settings.data_dir / "worker.key").exists()


def _had_secret_file(data_dir: Path) -> bool:
    """Whether this node is a member whose cluster secret is outside its data directory."""
    is_member = (data_dir / "raft/journal").exists() and not (data_dir / "removed.json").exists()
    return is_member and not _has_secret(data_dir)


def _check_tls(settings: Settings) -> None:
    files = {key: getattr(settings, key) for key in ("tls_cert", "tls_key", "tls_ca")}
    missing = [key for key, path in files.items() if path is None]
    given = [key for key in files if key not in missing]
    has_cluster_ca = bool(settings.join) or (settings.data_dir / "cluster-ca.pem").exists()
    only_verifies = (settings.role == "worker" or settings.tls_auto) and given == ["tls_ca"]
    if settings.tls_auto and given and not only_verifies:
        raise ConfigError(
            f"tls_auto and {given[0]} cannot be used together",
            hint="Remove tls_auto to use your own certificate, or remove tls_cert and tls_key.",
        )
    if settings.tls_host and not settings.tls_auto:
        raise ConfigError(
            "tls_host is set, but tls_auto is not",
            hint="tls_host adds names to automatic certificates. Remove it, or set tls_auto.",
        )
    if given and missing and not (missing == ["tls_ca"] and has_cluster_ca) and not only_verifies:
        raise ConfigError(
            f"{given[0]} is set, but {' and '.join(missing)} {_is_or_are(missing)} not",
            hint="Set tls_cert, tls_key and tls_ca together. Create the files with `croncord cluster init-tls`.",
        )
    if not given and not settings.tls_auto and settings.tls_mode == "allow":
        raise ConfigError(
            "tls_mode is allow, but no TLS certificate is configured",
            hint="Set tls_cert, tls_key and tls_ca. Create the files with `croncord cluster init-tls`.",
        )
    if settings.advertise_http and not settings.advertise_http.startswith(_WEB):
        raise ConfigError(
            f"advertise_http: {settings.advertise_http!r} is not an HTTP or HTTPS URL",
            hint="Example: https://n1.example.com:8470",
        )


def _check_oidc(settings: Settings) -> None:
    defaults = {field.name: field.default for field in msgspec.structs.fields(Settings)}
    given = [key for key in defaults if key.startswith("oidc_")]
    given = [key for key in given if getattr(settings, key) != defaults[key]]
    needed = {"oidc_issuer", "oidc_client_id"}
    if given and (missing := sorted(needed.difference(given))):
        raise ConfigError(
            f"{given[0]} is set, but {' and '.join(missing)} {_is_or_are(missing)} not",
            hint="You get the issuer URL and client ID when you register CronCord with your identity provider.",
        )
    if settings.oidc_issuer and not is_secure_url(settings.oidc_issuer):
        raise ConfigError(
            f"oidc_issuer: {settings.oidc_issuer!r} is not an HTTPS URL",
            hint="Example: https://sso.example.com/realms/staff",
        )
    if given and not settings.group_roles and settings.oidc_default_role == "none":
        raise ConfigError(
            "oidc_issuer is set, but no role is configured for single sign-on users",
            hint="Map a group to a role (--oidc-group ops=admin), or set a role for all users (--oidc-default-role "
            "viewer).",
        )


def _check_vault(settings: Settings) -> None:
    """Check the Vault settings but not their files, which Vault Agent may write later."""
    keys = (key for key in Settings.__struct_fields__ if key.startswith("vault_"))
    given = [key for key in keys if getattr(settings, key)]
    if not given:
        return
    example = "Example: https://vault.example.com:8200"
    if not settings.vault_address:
        raise ConfigError(f"{given[0]} is set, but vault_address is not", hint=example)
    if message := _vault_address_error(settings.vault_address):
        raise ConfigError(f"vault_address {message}", hint=example)
    login = [key for key in given if key not in ("vault_address", "vault_ca", "vault_namespace")]
    if login not in (["vault_token_file"], ["vault_role_id", "vault_secret_id_file"]):
        raise ConfigError(
            f"Vault needs one complete login method, but has {' and '.join(login) or 'none'}",
            hint="Set either vault_token_file, or vault_role_id and vault_secret_id_file.",
        )
    if " " in settings.vault_namespace or not settings.vault_namespace.isprintable():
        raise ConfigError(
            f"vault_namespace: {settings.vault_namespace!r} contains a space or control character",
            hint="Example: admin/shop",
        )


def _vault_address_error(url: str) -> str:
    if not is_secure_url(url):
        return "must be an HTTPS URL (HTTP is allowed only for loopback addresses)"
    if any(it in url for it in "@?# ") or not url.isprintable():
        return "must not contain credentials, a query, a fragment or spaces"
    parts = urlsplit(url)
    try:
        _ = parts.port
    except ValueError:
        return "has an invalid port"
    return "must not include /v1 or /ui" if {"v1", "ui"} & set(parts.path.split("/")) else ""


def _check_secret_commands(settings: Settings) -> None:
    example = "Example: pass=/usr/local/bin/read-pass"
    for name, path in (split_pair(text, "secret_command") for text in settings.secret_command):
        try:
            is_valid = parse_reference(f"command:{name}:argument")[0] == name
        except ValueError:
            is_valid = False
        if not is_valid:
            raise ConfigError(f"secret_command: {name!r} is not a valid name", hint=example)
        if not path.startswith("/") or not path.isprintable():
            raise ConfigError(f"secret_command: {path!r} is not an absolute path", hint=example)
        if path != settings.secret_commands[name]:
            raise ConfigError(
                f"secret_command: the name {name} is used for two programs",
                hint="Give each program its own name.",
            )


def _is_or_are(names: list[str]) -> str:
    return "is" if len(names) == 1 else "are"


def read_key_file(path: Path, setting: str) -> str:
    """Return the stripped token or secret in a file. Raises ConfigError."""
    try:
        text = read_text(path).strip()
    except Invalid as error:
        hint = error.hint or chown_hint(path)
        raise ConfigError(f"{setting}: {error.message}", hint=hint) from None
    if not text.isascii():
        raise ConfigError(
            f"{setting}: {path} contains non-ASCII characters",
            hint="Copy the token or secret again. It contains only ASCII letters, digits and punctuation.",
        )
    return text


def read_secret(path: Path, setting: str = "secret_file") -> bytes:
    """Return the cluster secret. Raises ConfigError if it is missing, short or not private."""
    text = read_key_file(path, setting)
    check_private(path, setting)
    if len(text) < SECRET_CHARACTERS_MIN:
        raise ConfigError(
            f"{setting}: {path} contains {len(text)} characters, but at least {SECRET_CHARACTERS_MIN} are required"
        )
    return text.encode()
