"""Validation of the settings `container_volume` and `container_network`."""

import os
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from croncord.domain.capabilities import CONTAINER_NETWORK, CONTAINER_VOLUME
from croncord.domain.jobs.container_rules import is_volume_name, network_name_error
from croncord.errors import ConfigError

_TAG_MAX: Final = 128


def parse_allowed_volumes(entries: Iterable[str]) -> dict[Path, bool]:
    """Return whether each `PATH[:ro]` is read-only. Raises ConfigError."""
    allowed: dict[Path, bool] = {}
    for text in filter(_is_path, entries):
        name, _, mode = text.partition(":")
        path = Path(name)
        is_read_only = mode == "ro"
        if not text.isprintable() or mode not in ("", "ro", "rw"):
            raise ConfigError(
                f"container_volume: {text!r} is not an absolute path with an optional :ro",
                hint="Examples: /srv/reports or /srv/input:ro. Each job chooses the path in its container.",
            )
        if allowed.setdefault(path, is_read_only) != is_read_only:
            raise ConfigError(
                f"container_volume: {path} is listed both with and without :ro",
                hint="Remove one of the entries.",
            )
    return allowed


def named_capabilities(volumes: Iterable[str], networks: Iterable[str]) -> tuple[str, ...]:
    """Return the capabilities for the named volumes and networks. Raises ConfigError."""
    named = [_volume_capability(it) for it in volumes if not _is_path(it)]
    named += map(_network_capability, networks)
    return tuple(sorted(set(named)))


def _is_path(entry: str) -> bool:
    return entry.startswith("/")


def _volume_capability(entry: str) -> str:
    volume, owner = _split_owner("container_volume", entry)
    name, _, mode = volume.partition(":")
    if not is_volume_name(name) or mode not in ("", "ro", "rw"):
        raise ConfigError(
            f"container_volume: {entry!r} is not an absolute path or a volume's name, with an optional :ro",
            hint="Examples: /srv/reports, /srv/input:ro, or uploads@shop for jobs with the tag shop.",
        )
    return CONTAINER_VOLUME + name + (":ro" if mode == "ro" else "") + owner


def _network_capability(entry: str) -> str:
    name, owner = _split_owner("container_network", entry)
    if message := network_name_error(name):
        raise ConfigError(
            f"container_network: {name!r} {message}",
            hint="Examples: shop_default, or shop_default@shop for jobs with the tag shop.",
        )
    return CONTAINER_NETWORK + name + owner


def _split_owner(setting: str, entry: str) -> tuple[str, str]:
    """Split an entry before its `@TAG`, if it has one."""
    name, at, tag = entry.partition("@")
    is_tag = 0 < len(tag) <= _TAG_MAX and tag.isprintable() and not tag.endswith((":ro", ":rw"))
    if at and not is_tag:
        raise ConfigError(
            f"{setting}: {entry!r} does not end with a tag after the @",
            hint="Write the tag last, as in uploads:ro@shop, or omit the @ to allow all jobs.",
        )
    return name, at + tag


def check_allowed_volumes(paths: Iterable[Path], data_dir: Path) -> None:
    """Raise ConfigError for a path that no job could ever mount. A path may be created later."""
    for path in paths:
        if Path(os.path.realpath(path)).is_relative_to(os.path.realpath(data_dir)):
            raise ConfigError(
                f"container_volume: {path} is in the data directory, which jobs must not mount",
                hint=f"Use a path outside {data_dir}.",
            )
