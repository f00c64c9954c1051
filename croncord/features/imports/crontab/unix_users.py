"""Lookup of this host's Unix accounts."""

import contextlib
import os
from functools import cache

from croncord.features.imports.crontab.pam.limits import UnixUser


@cache
def has_unix_users() -> bool:
    """Whether this system has Unix accounts. Windows does not."""
    try:
        import pwd  # noqa: F401, PLC0415
    except ImportError:
        return False
    return True


@cache
def find_user(name: str) -> UnixUser | None:
    if not has_unix_users():
        return None
    import grp  # noqa: PLC0415
    import pwd  # noqa: PLC0415

    try:
        entry = pwd.getpwnam(name)
    except (KeyError, ValueError):
        return None
    groups = dict.fromkeys(os.getgrouplist(name, entry.pw_gid), "")
    for gid in groups:
        with contextlib.suppress(KeyError):
            groups[gid] = grp.getgrgid(gid).gr_name
    return UnixUser(name, entry.pw_uid, entry.pw_gid, groups, entry.pw_dir, entry.pw_shell)
