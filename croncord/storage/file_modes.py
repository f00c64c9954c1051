"""Permission checks for files that hold secrets."""

import os
import shlex
from pathlib import Path

from croncord.errors import ConfigError


def is_shared_by_group(status: os.stat_result) -> bool:
    """Whether the file belongs to another user and to one of this process's groups.

    Kubernetes and Compose mount files this way, and a non-root node cannot change their mode.
    """
    return status.st_uid != os.geteuid() and status.st_gid in (os.getegid(), *os.getgroups())


def check_private(path: Path, setting: str) -> None:
    """Raise ConfigError if users who do not need a secret file have access to it."""
    status = path.stat()
    allowed = 0o640 if is_shared_by_group(status) else 0o600
    if status.st_mode & 0o077 & ~allowed:
        raise ConfigError(
            f"{setting}: {path} is accessible to other users (mode {status.st_mode & 0o777:o})",
            hint=f"chmod {allowed:o} {path}",
        )


def chown_hint(path: Path) -> str:
    """Return a `chown` hint if the file is unreadable because of its owner; otherwise empty."""
    if os.name != "posix":
        return ""
    try:
        owner = path.stat().st_uid
    except OSError:
        return ""
    if owner == os.geteuid() or os.access(path, os.R_OK, effective_ids=True):
        return ""
    user = user_name(os.geteuid())
    return (
        f"The file belongs to {user_name(owner)}. If {user} is the node's user, run as root: "
        f"{shlex.join(['chown', user, str(path)])}"
    )


def user_name(uid: int) -> str:
    """Return a user's name, or the ID of a user without one."""
    import pwd  # noqa: PLC0415  # the CLI also runs on Windows

    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)
