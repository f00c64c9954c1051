"""Validation of the `container_volume` setting."""

import os
from collections.abc import Iterable
from pathlib import Path

from croncord.errors import ConfigError


def parse_allowed_volumes(entries: Iterable[str]) -> dict[Path, bool]:
    """Return whether each `PATH[:ro]` is read-only. Raises ConfigError."""
    allowed: dict[Path, bool] = {}
    for text in entries:
        name, _, mode = text.partition(":")
        path, is_read_only = Path(name), mode == "ro"
        if not path.is_absolute() or not text.isprintable() or mode not in ("", "ro", "rw"):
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


def check_allowed_volumes(paths: Iterable[Path], data_dir: Path) -> None:
    """Raise ConfigError for a path that no job could ever mount. A path may be created later."""
    for path in paths:
        if Path(os.path.realpath(path)).is_relative_to(os.path.realpath(data_dir)):
            raise ConfigError(
                f"container_volume: {path} is in the data directory, which jobs must not mount",
                hint=f"Use a path outside {data_dir}.",
            )
