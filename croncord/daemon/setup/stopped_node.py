"""Settings and file ownership for the commands that change a stopped node's data directory."""

import contextlib
import os
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from croncord.daemon.bootstrap import prepare_data_dir
from croncord.daemon.setup.ownership import (
    acting_as,
    check_access,
    check_writable,
    owner_of,
    service_user,
)

SERVICE_CONFIG: Final = Path("/etc/croncord/croncord.toml")
CONFIG_HELP: Final = (
    "TOML configuration file, same as in `croncord serve` "
    f"(default for root, without --data-dir: {SERVICE_CONFIG})"
)


def config_file(
    given: Path | None, data_dir: str | None, environment: Mapping[str, str]
) -> Path | None:
    """Return the given configuration file, or the service's if root specifies no other node."""
    if given or data_dir or "CRONCORD_DATA_DIR" in environment or os.geteuid() != 0:
        return given
    return SERVICE_CONFIG if SERVICE_CONFIG.exists() else None


@contextlib.contextmanager
def editing(data_dir: Path) -> Iterator[None]:
    """Create and lock the data directory, and act as the node's user. Raises ConfigError."""
    user = service_user(data_dir)
    if user is not None and not os.path.lexists(data_dir):
        data_dir.mkdir(mode=0o700)
        os.chown(data_dir, user.pw_uid, user.pw_gid, follow_symlinks=False)
    with acting_as(user or owner_of(data_dir)):
        check_access(data_dir)
        with prepare_data_dir(data_dir):
            yield


@contextlib.contextmanager
def inspecting(data_dir: Path) -> Iterator[None]:
    """Check and act like `editing`, but change nothing, so a node may run. Raises ConfigError."""
    user = service_user(data_dir) if os.path.lexists(data_dir) else None  # root would create it
    with acting_as(user or owner_of(data_dir)):
        check_access(data_dir)
        check_writable(data_dir)
        yield
