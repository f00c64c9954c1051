"""Merges node settings from their sources. Precedence: default < file < environment < flag."""

import socket
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import msgspec

from croncord.config.file import read_config_file
from croncord.config.local_files import default_data_dir
from croncord.config.node_identity import StoredIdentity, no_stored_identity
from croncord.config.settings import Settings
from croncord.config.validation import check
from croncord.domain.fields import field_types, wrong_fields
from croncord.domain.spellings import standard_spelling
from croncord.errors import ConfigError
from croncord.net.addresses import (
    HTTP_PORT,
    RAFT_PORT,
    address_towards,
    is_own,
    split_address,
)
from croncord.protocol.join import pin_of

_LISTS = (
    "peer",
    "join",
    "label",
    "allowed_host",
    "trusted_proxies",
    "tls_host",
    "container_volume",
    "container_network",
    "secret_command",
    "notify_command",
    "notify_allowed_hosts",
    "oidc_scope",
    "oidc_group",
)
_PATHS = {name for name, kind in field_types(Settings).items() if "Path" in str(kind)}


def load_settings(
    flags: Mapping[str, Any],
    environment: Mapping[str, str],
    config_file: Path | None,
    *,
    place_of: Callable[[Path], StoredIdentity] = no_stored_identity,
    default_name: str = "",
) -> Settings:
    """Merge and validate the settings from all sources. Raises ConfigError.

    `place_of` reads the node identity stored in a data directory, which supplies defaults.
    """
    given = given_settings(flags, environment, config_file)
    data_dir = _data_dir(given, environment)
    known = place_of(data_dir)
    _check_owner(given.get("name"), known.identity.name, data_dir)
    name = known.identity.name or default_name or socket.gethostname()
    merged = {"name": name, "data_dir": str(data_dir)}
    merged |= _addresses(given, known) | standard_spelling(Settings, given)
    try:
        settings = msgspec.convert(merged, Settings, strict=False, dec_hook=_path)
    except msgspec.ValidationError as error:
        raise ConfigError(f"settings: {_setting_error(merged) or error}") from None
    if "tls_auto" not in given and _implies_tls(settings, known):
        settings = msgspec.structs.replace(settings, tls_auto=True)
    check(settings)
    return settings


def _implies_tls(settings: Settings, known: StoredIdentity) -> bool:
    """Whether `tls_auto` is on by default.

    An address other than loopback implies it, unless that would cut the node off from its cluster or
    its clients. Such a node reports the problem `plain_http`.
    """
    if not settings.needs_tls_choice or settings.tls_key:
        return False
    if known.scheme:
        return known.scheme == "https"
    if known.urls:  # it has joined, and has received no CA
        return False
    if settings.join:
        return settings.role != "worker" and _joins_with_automatic_tls(settings)
    others = [peer.http for peer in settings.peers if peer.name != settings.name]
    return all(url.startswith("https:") for url in others)


def _joins_with_automatic_tls(settings: Settings) -> bool:
    """Prefer the token to the URL, which may be that of a TLS proxy in front of a plain member."""
    if token := settings.read_join_token():
        return bool(pin_of(token))
    return settings.join[0].startswith("https:")


def configured_data_dir(
    flags: Mapping[str, Any], environment: Mapping[str, str], config_file: Path | None
) -> Path:
    """Return the data directory of `load_settings` without reading it. Raises ConfigError."""
    return _data_dir(given_settings(flags, environment, config_file), environment)


def given_settings(
    flags: Mapping[str, Any], environment: Mapping[str, str], config_file: Path | None
) -> dict[str, Any]:
    """Return the settings as written, without defaults and checks. Raises ConfigError."""
    given = read_config_file(config_file, Settings.__struct_fields__) if config_file else {}
    given |= _from_environment(environment)
    given |= {key: value for key, value in flags.items() if value is not None}
    return {key: v.strip() if isinstance(v, str) else v for key, v in given.items()}


def _data_dir(given: Mapping[str, Any], environment: Mapping[str, str]) -> Path:
    return _absolute_path(Path(str(given.get("data_dir", default_data_dir(environment)))))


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
