"""Settings and file ownership for the commands that change a stopped node's data directory."""

import contextlib
import os
import pwd
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from croncord.cli.own_service import unit_properties
from croncord.config.data_files import REPLACED_FILES
from croncord.config.loading import configured_data_dir
from croncord.daemon.bootstrap import prepare_data_dir
from croncord.daemon.setup.ownership import (
    acting_as,
    check_access,
    check_writable,
    find_user,
    own_user,
    owner_of,
)
from croncord.daemon.unix_users import has_other_purpose
from croncord.errors import ConfigError
from croncord.node.host.user_probe import may_switch_users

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


def unit_user(data_dir: Path) -> pwd.struct_passwd | None:
    """Return the user of croncord.service, if called as root and the service uses `data_dir`."""
    if os.geteuid() != 0:
        return None
    try:
        if data_dir != configured_data_dir({}, {}, config_file(None, None, {})):
            return None
    except ConfigError:
        return None
    unit = unit_properties("LoadState", "User")
    return find_user(unit.get("User") or "0") if unit.get("LoadState") == "loaded" else None


def node_user(data_dir: Path, of_unit: pwd.struct_passwd | None) -> pwd.struct_passwd:
    """Return the user for whom a command writes a node's files.

    A new node is root's, unless its unit names another user.
    """
    if not may_switch_users():
        return own_user()
    return owner_of(data_dir) if _keeps_owner(data_dir) else of_unit or own_user()


def _keeps_owner(data_dir: Path) -> bool:
    # A damaged directory, or one whose restore was interrupted, can lack the `SIGNS_OF_USE`.
    was_used = any(os.path.lexists(data_dir / name) for name in ("lock", *REPLACED_FILES))
    return was_used or has_other_purpose(data_dir)


def claim_if_unused(data_dir: Path, user: pwd.struct_passwd) -> None:
    """Create the directory, or take one such as the empty home of the job user. Raises OSError."""
    if not may_switch_users() or _keeps_owner(data_dir):
        return
    data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
    if data_dir.stat().st_uid != user.pw_uid:
        os.chown(data_dir, user.pw_uid, user.pw_gid, follow_symlinks=user.pw_uid == 0)


@contextlib.contextmanager
def editing(data_dir: Path) -> Iterator[None]:
    """Create and lock the data directory, and act as the node's user. Raises ConfigError."""
    user = node_user(data_dir, unit_user(data_dir))
    check_writable(data_dir)
    claim_if_unused(data_dir, user)
    with acting_as(user):
        check_access(data_dir)
        with prepare_data_dir(data_dir):
            yield


@contextlib.contextmanager
def inspecting(data_dir: Path) -> Iterator[None]:
    """Check and act like `editing`, but change nothing, so a node may run. Raises ConfigError."""
    with acting_as(node_user(data_dir, None)):  # root would claim an unused directory
        check_access(data_dir)
        check_writable(data_dir)
        yield
