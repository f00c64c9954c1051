"""Rejects invalid or conflicting node settings."""

from collections.abc import Sequence
from pathlib import Path
from urllib.parse import urlsplit

import msgspec

from croncord.config.containers import check_allowed_volumes, named_capabilities
from croncord.config.security_policy import (
    TOKEN_AGE_DAYS_MAX,
    SecurityPolicy,
    is_host_pattern,
)
from croncord.config.settings import WEB_SCHEMES, Settings, split_pair
from croncord.domain.auth.secret_reference import parse_reference
from croncord.domain.model import Name
from croncord.domain.public_url import public_url_error
from croncord.errors import ConfigError
from croncord.net.addresses import (
    is_loopback,
    is_secure_url,
    split_address,
)

_SHUTDOWN_WAIT_SECONDS_MAX = 7 * 86_400
_TLS_FILES = ("tls_cert", "tls_key", "tls_ca")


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
    _check_health_address(settings)
    _check_group(settings)
    exposed = sorted(key for key, host in hosts.items() if not is_loopback(host))
    omitted_secret_file = _had_secret_file(settings.data_dir)
    receives_secret = settings.join and not omitted_secret_file
    has_secret = settings.secret_file or receives_secret or _has_secret(settings.data_dir)
    if not has_secret and not _is_worker(settings) and (exposed or len(settings.peers) > 1):
        if exposed:
            cause = f"{exposed[0]} listens on {getattr(settings, exposed[0])}"
        else:
            cause = "peers are configured"
        if omitted_secret_file:
            hint = "Start this node with the same --secret-file as before."
        else:
            hint = (
                "Create one with `head -c 32 /dev/urandom | base64 > secret; chmod 600 secret`, then start every node "
                "with --secret-file secret."
            )
        raise ConfigError(f"a cluster secret is required because {cause}", hint=hint)
    _check_allowed_hosts(settings.allowed_host)
    _check_tls(settings)
    _check_advertised_url(settings)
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
    named_capabilities(settings.container_volume, settings.container_network)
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


def _check_health_address(settings: Settings) -> None:
    if not settings.health_http:
        return
    port = split_address(settings.health_http, "health_http")[1]
    used = [split_address(it, "http")[1] for it in (settings.http, settings.raft)]
    if port in used and settings.role != "worker":
        raise ConfigError(
            f"health_http uses port {port}, which http or raft uses too",
            hint="Choose another port, such as 8472. A member also serves /healthz and /readyz at its http address.",
        )


def _check_counts(settings: Settings) -> None:
    for name in ("shutdown_wait_seconds", "host_shutdown_wait_seconds"):
        if not 0 <= (wait := getattr(settings, name) or 0) <= _SHUTDOWN_WAIT_SECONDS_MAX:
            raise ConfigError(f"{name} is {wait}, but must be 0 to {_SHUTDOWN_WAIT_SECONDS_MAX:,}")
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
            hint="Remove one of them. With --peer, an empty node joins the listed nodes if they have a cluster.",
        )
    invalid = [url for url in settings.join if not url.startswith(("http://", "https://"))]
    if invalid:
        raise ConfigError(
            f"join: {invalid[0]!r} is not an HTTP or HTTPS URL",
            hint="Example: https://10.0.0.1:8470",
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
    """Whether the data directory holds a generated or received cluster secret.

    For a registered member, startup reports a missing secret, with the steps for its case.
    """
    return (data_dir / "cluster.secret").exists() or (data_dir / "introduced").exists()


def _is_worker(settings: Settings) -> bool:
    """Whether this node starts as a worker, which listens on no address."""
    if (settings.data_dir / "raft/journal").exists():
        return False
    return settings.role == "worker" or (settings.data_dir / "worker.key").exists()


def _had_secret_file(data_dir: Path) -> bool:
    """Whether this node is a member whose cluster secret is outside its data directory."""
    is_member = (data_dir / "raft/journal").exists() and not (data_dir / "removed.json").exists()
    return is_member and not _has_secret(data_dir)


def _check_allowed_hosts(hosts: Sequence[str]) -> None:
    for host in hosts:
        if "*" in host or not is_host_pattern(host.removeprefix("[").removesuffix("]")):
            raise ConfigError(
                f"allowed_host: {host!r} is not a host name or IP address",
                hint="List each name, without a scheme, port or wildcard. Example: croncord.default.svc",
            )


def _check_tls(settings: Settings) -> None:
    given = [key for key in _TLS_FILES if getattr(settings, key) is not None]
    has_cluster_ca = bool(settings.join) or (settings.data_dir / "cluster-ca.pem").exists()
    if settings.no_tls and settings.has_certificate:
        raise ConfigError(
            f"no_tls and {'tls_auto' if settings.tls_auto else 'tls_cert'} cannot be used together",
            hint="Remove one of them. To change TLS in a running cluster, see /docs/secure/tls in the manual.",
        )
    _check_automatic_tls(settings, given)
    if given:
        _check_tls_files(settings, given, has_cluster_ca=has_cluster_ca)
    elif not settings.tls_auto and settings.tls_mode == "allow":
        raise ConfigError(
            "tls_mode is allow, but no TLS certificate is configured",
            hint="Set tls_cert, tls_key and tls_ca. Create the files with `croncord cluster init-tls`.",
        )


def _check_advertised_url(settings: Settings) -> None:
    if settings.advertise_http and not settings.advertise_http.startswith(WEB_SCHEMES):
        raise ConfigError(
            f"advertise_http: {settings.advertise_http!r} is not an HTTP or HTTPS URL",
            hint="Example: https://n1.example.com:8470",
        )


def _check_automatic_tls(settings: Settings, given: list[str]) -> None:
    """Reject the settings that contradict `tls_auto` or need it. `given` are the TLS files set."""
    if settings.tls_auto and given and given != ["tls_ca"]:
        raise ConfigError(
            f"tls_auto and {given[0]} cannot be used together",
            hint="Remove tls_auto to use your own certificate, or remove tls_cert and tls_key.",
        )
    if settings.tls_ca_key and not (settings.tls_auto and settings.tls_ca):
        raise ConfigError(
            f"tls_ca_key is set, but {'tls_ca' if settings.tls_auto else 'tls_auto'} is not",
            hint="To issue certificates with your own CA, set tls_auto, tls_ca and tls_ca_key together.",
        )
    if settings.tls_host and not settings.tls_auto:
        raise ConfigError(
            "tls_host is set, but tls_auto is not",
            hint="Set tls_auto, or list the names in allowed_host instead.",
        )


def _check_tls_files(settings: Settings, given: list[str], *, has_cluster_ca: bool) -> None:
    """Require all three TLS files if one is set, with two exceptions."""
    missing = [key for key in _TLS_FILES if key not in given]
    if given == ["tls_ca"] and (settings.role == "worker" or settings.tls_auto):
        return  # a worker only verifies the members, and `tls_auto` issues the certificate
    if missing == ["tls_ca"] and has_cluster_ca:
        return  # the node has the cluster's CA, or gets it when it joins
    if missing:
        raise ConfigError(
            f"{given[0]} is set, but {' and '.join(missing)} {_is_or_are(missing)} not",
            hint="Set tls_cert, tls_key and tls_ca together. Create the files with `croncord cluster init-tls`.",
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
    _check_vault_login(settings, given)
    if " " in settings.vault_namespace or not settings.vault_namespace.isprintable():
        raise ConfigError(
            f"vault_namespace: {settings.vault_namespace!r} contains a space or control character",
            hint="Example: admin/shop",
        )


def _check_vault_login(settings: Settings, given: Sequence[str]) -> None:
    general = ("vault_address", "vault_ca", "vault_namespace", "vault_auth_mount")
    login = [key for key in given if key not in general]
    methods = [
        ["vault_token_file"],
        ["vault_role_id", "vault_secret_id_file"],
        ["vault_kubernetes_role"],
        ["vault_kubernetes_role", "vault_kubernetes_token_file"],
    ]
    if is_loopback(urlsplit(settings.vault_address).hostname or ""):
        methods.append([])  # Vault Agent or Vault Proxy adds its own token
    if login not in methods:
        raise ConfigError(
            f"Vault needs one complete login method, but has {' and '.join(login) or 'none'}",
            hint="Set vault_token_file, or vault_role_id and vault_secret_id_file, or "
            "vault_kubernetes_role. Only a Vault Agent on a loopback address needs none.",
        )
    mount = settings.vault_auth_mount
    if mount and not (settings.vault_role_id or settings.vault_kubernetes_role):
        raise ConfigError(
            "vault_auth_mount is set, but this node does not log in to Vault",
            hint="Remove it, or set vault_role_id or vault_kubernetes_role.",
        )
    parts = mount.removesuffix("/").split("/")
    is_path = mount.isprintable() and " " not in mount and not {"", ".", ".."} & set(parts)
    if mount and (not is_path or parts[0] == "auth"):
        raise ConfigError(
            f"vault_auth_mount: {mount!r} is not a path below auth/",
            hint="Give the path as `vault auth list` prints it, such as kubernetes-prod.",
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
