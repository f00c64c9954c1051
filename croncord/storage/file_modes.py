"""Permission checks for files that hold secrets."""

import os
import shlex
from pathlib import Path

from croncord.errors import ConfigError


def is_own_group(gid: int) -> bool:
    return gid in (os.getegid(), *os.getgroups())


def is_shared_by_group(status: os.stat_result) -> bool:
    """Whether the file belongs to root or another user, and to one of this process's groups.

    Kubernetes and Compose mount files this way, and a node cannot change their mode.
    """
    return (status.st_uid == 0 or status.st_uid != os.geteuid()) and is_own_group(status.st_gid)


def check_private(path: Path, setting: str) -> None:
    """Raise ConfigError if users who do not need a secret file have access to it."""
    status = path.stat()
    allowed = 0o640 if is_shared_by_group(status) else 0o600
    if status.st_mode & 0o077 & ~allowed:
        needed = 0o600 if status.st_uid == os.geteuid() else allowed
        if _is_mounted_read_only(path):
            hint = _mount_hint(f"mode {needed:o}")
        else:
            hint = shlex.join(["chmod", f"{needed:o}", str(path)])
        raise ConfigError(
            f"{setting}: {path} is accessible to other users (mode {status.st_mode & 0o777:o})",
            hint=hint,
        )


def _is_mounted_read_only(path: Path) -> bool:
    return bool(os.statvfs(path).f_flag & os.ST_RDONLY)


def _mount_hint(needed: str) -> str:
    return (
        "The file is mounted read-only. In Kubernetes, set `defaultMode: 0440` on the volume and "
        f"`fsGroup` on the pod. Elsewhere, give the original file {needed}."
    )


def chown_hint(path: Path) -> str:
    """Return a hint if the file is unreadable because of its owner; otherwise empty."""
    if os.name != "posix":
        return ""
    try:
        owner = path.stat().st_uid
    except OSError:
        return ""
    if owner == os.geteuid() or os.access(path, os.R_OK, effective_ids=True):
        return ""
    if _is_mounted_read_only(path):
        return _mount_hint(f"the owner {os.geteuid()}, which is the node's user ID")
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
