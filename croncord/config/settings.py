"""Node settings, their defaults, and the key files that they name."""

import os
from pathlib import Path
from typing import Literal

import msgspec

from croncord.config.containers import named_capabilities, parse_allowed_volumes
from croncord.config.data_files import BACKUPS
from croncord.config.local_files import read_key_file
from croncord.config.security_policy import (
    PING_RATE_LIMIT,
    WEBHOOK_RATE_LIMIT,
    SecurityPolicy,
)
from croncord.domain.auth.credentials import Role
from croncord.domain.auth.sso_group_roles import GroupRole, parse_group_role
from croncord.domain.capabilities import CONTAINERS, SECRET_COMMAND, VAULT
from croncord.domain.node_model import LogLevel, NodeRole
from croncord.errors import ConfigError
from croncord.net.addresses import (
    HTTP_PORT,
    RAFT_PORT,
    Network,
    is_loopback,
    is_own,
    is_wildcard,
    network_of,
    split_address,
    with_scheme,
)
from croncord.storage.file_modes import check_private, user_name
from croncord.text.parsing import parse_pairs

SECRET_CHARACTERS_MIN = 16
TOKEN_CHARACTERS_MIN = 16
HOST_SHUTDOWN_WAIT_SECONDS = 30
CONTAINER_SHUTDOWN_WAIT_SECONDS = 5
"""By default, Docker and Podman kill a container 10 seconds after SIGTERM."""
SERVICE_ACCOUNT_TOKEN = Path("/var/run/secrets/kubernetes.io/serviceaccount/token")
WEB_SCHEMES = ("http://", "https://")


class Peer(msgspec.Struct, frozen=True):
    """A member of a statically configured initial cluster."""

    name: str
    raft: str
    http: str


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of `croncord serve`. `setting_table.py` describes each of them."""

    name: str
    data_dir: Path
    http: str = f"127.0.0.1:{HTTP_PORT}"
    raft: str = f"127.0.0.1:{RAFT_PORT}"
    health_http: str = ""
    advertise_http: str = ""
    advertise_raft: str = ""
    public_url: str = ""
    allowed_host: tuple[str, ...] = ()
    trusted_proxies: tuple[str, ...] = ()
    peer: tuple[str, ...] = ()
    pod_uid: str = ""
    join: tuple[str, ...] = ()
    join_token: str = ""
    join_token_file: Path | None = None
    worker_token_file: Path | None = None
    secret_file: Path | None = None
    accept_secret_file: Path | None = None
    tls_cert: Path | None = None
    tls_key: Path | None = None
    tls_ca: Path | None = None
    tls_ca_key: Path | None = None
    no_tls: bool = False
    tls_auto: bool = False
    tls_host: tuple[str, ...] = ()
    tls_mode: Literal["require", "allow"] = "require"
    bootstrap_token_file: Path | None = None
    role: NodeRole = "auto"
    label: tuple[str, ...] = ()
    max_runs: int = 0
    run_jobs: bool = True
    job_user: str = ""
    allow_other_users: bool | None = None
    trust_editors: bool = False
    helper_user: str = ""
    host_shutdown_wait_seconds: int | None = None
    shutdown_wait_seconds: int | None = None
    discovery: Literal["off", "read", "adopt"] = "adopt"
    discovery_samples: Path | None = None
    container_runtime: Literal["none", "podman", "docker"] = "none"
    container_volume: tuple[str, ...] = ()
    container_network: tuple[str, ...] = ()
    vault_address: str = ""
    vault_ca: Path | None = None
    vault_namespace: str = ""
    vault_token_file: Path | None = None
    vault_role_id: str = ""
    vault_secret_id_file: Path | None = None
    vault_kubernetes_role: str = ""
    vault_kubernetes_token_file: Path | None = None
    vault_auth_mount: str = ""
    secret_command: tuple[str, ...] = ()
    notify_command: tuple[str, ...] = ()
    output_bytes: int = 0
    backups: bool = True
    backup_dir: Path | None = None
    oidc_issuer: str = ""
    oidc_client_id: str = ""
    oidc_client_secret_file: Path | None = None
    oidc_name: str = ""
    oidc_scope: tuple[str, ...] = ("openid", "profile", "email")
    oidc_name_claim: str = ""
    oidc_groups_claim: str = "groups"
    oidc_group: tuple[str, ...] = ()
    oidc_default_role: Role | Literal["none"] = "none"
    webhook_rate_limit: int = WEBHOOK_RATE_LIMIT
    ping_rate_limit: int = PING_RATE_LIMIT
    token_max_age_days: int = 0
    password_sign_in: bool = True
    notify_allowed_hosts: tuple[str, ...] = ()
    log_level: LogLevel = "info"
    log_format: Literal["text", "json"] = "text"
    log_audit_entries: bool = False

    def read_join_token(self) -> str:
        """Return the configured join token, if any. Raises ConfigError."""
        if self.join_token_file is None:
            return self.join_token.removeprefix("\N{BYTE ORDER MARK}").strip()
        return read_key_file(self.join_token_file, "join_token_file")

    def read_accepted_secrets(self) -> tuple[bytes, ...]:
        """Return the other cluster secret that is accepted during a rotation. Raises ConfigError."""
        path = self.accept_secret_file
        return (read_secret(path, "accept_secret_file"),) if path else ()

    @property
    def backup_directory(self) -> Path:
        return self.backup_dir or self.data_dir / BACKUPS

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
    def additional_hosts(self) -> tuple[str, ...]:
        """More names of this node, for the Host check and for its automatic certificate."""
        return (*self.allowed_host, *self.tls_host)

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
    def container_names(self) -> tuple[str, ...]:
        """The capabilities for the named volumes and networks that jobs may use."""
        return named_capabilities(self.container_volume, self.container_network)

    @property
    def secret_commands(self) -> dict[str, str]:
        """Paths of the programs that provide secrets, by name."""
        return dict(split_pair(text, "secret_command") for text in self.secret_command)

    @property
    def capabilities(self) -> tuple[str, ...]:
        """The value of `Node.capabilities`."""
        enabled = {CONTAINERS: self.container_runtime != "none", VAULT: bool(self.vault_address)}
        commands = (SECRET_COMMAND + name for name in sorted(self.secret_commands))
        names = self.container_names if enabled[CONTAINERS] else ()
        return (*(name for name, is_enabled in enabled.items() if is_enabled), *commands, *names)

    @property
    def service_user(self) -> str:
        """The value of `Node.service_user`, once `with_unix_users` has applied the defaults."""
        if self.allow_other_users:
            return "root"
        return self.job_user or user_name(os.geteuid())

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
        scheme = "https" if self._is_https_only else "http"
        if not is_wildcard(host):
            return f"{scheme}://{self.http}"
        return f"{scheme}://{'[::1]' if host == '::' and is_own('::1') else '127.0.0.1'}:{port}"

    @property
    def has_certificate(self) -> bool:
        """Whether this node, as a member, serves TLS."""
        return self.tls_auto or self.tls_cert is not None

    @property
    def needs_tls_choice(self) -> bool:
        """Whether other hosts can reach this member without TLS, although `no_tls` is not set."""
        is_local = is_loopback(split_address(self.http, "http")[0])
        return not (is_local or self.has_certificate or self.no_tls)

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


def parse_peer(text: str) -> Peer:
    """Parse NAME=RAFT_ADDR,HTTP_URL."""
    name, address = split_pair(text, "peer")
    raft, comma, http = address.partition(",")
    if not comma or not http.startswith(WEB_SCHEMES):
        raise ConfigError(
            f"peer: {text!r} is not in NAME=RAFT_ADDR,HTTP_URL format",
            hint="Example: n1=10.0.0.1:8471,https://10.0.0.1:8470",
        )
    split_address(raft, "peer")
    return Peer(name, raft, http.rstrip("/"))


def split_pair(text: str, setting: str) -> tuple[str, str]:
    """Parse KEY=VALUE."""
    key, equals, value = (part.strip() for part in text.partition("="))
    if not equals or not key or not value:
        raise ConfigError(f"{setting}: {text!r} is not in KEY=VALUE format")
    return key, value


def read_token(path: Path, setting: str) -> str:
    """Return a token that an operator has generated. Raises ConfigError if it is missing or short."""
    token = read_key_file(path, setting)
    if len(token) < TOKEN_CHARACTERS_MIN:
        raise ConfigError(
            f"{setting}: {path} contains {len(token)} characters, but at least {TOKEN_CHARACTERS_MIN} are "
            "required",
            hint="Generate one with `head -c 32 /dev/urandom | base64`.",
        )
    return token


def read_secret(path: Path, setting: str = "secret_file") -> bytes:
    """Return the cluster secret. Raises ConfigError if it is missing, short or not private."""
    text = read_key_file(path, setting)
    check_private(path, setting)
    if len(text) < SECRET_CHARACTERS_MIN:
        raise ConfigError(
            f"{setting}: {path} contains {len(text)} characters, but at least {SECRET_CHARACTERS_MIN} are required"
        )
    return text.encode()
