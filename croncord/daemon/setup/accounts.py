"""The service user's account: its creation, what it can access, and what it means for jobs."""

import difflib
import os
import pwd
import re
import shlex
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from croncord.cli.output import note
from croncord.daemon.setup.ownership import unit_user
from croncord.errors import ConfigError

HOW_TO_CHANGE: Final = "To change the user: croncord service --run-as USER"
_PACKAGE_USER: Final = "croncord"
_NEW_NAME: Final = re.compile(r"[a-z_][a-z0-9_-]{0,30}")
_TYPO_SIMILARITY: Final = 0.75
_UNPRIVILEGED: Final = pwd.struct_passwd(("nobody", "x", 65534, 65534, "", "/", ""))
"""Has the access of a user that is yet to be created."""


def meaning(user: pwd.struct_passwd) -> str:
    """Return what it means for jobs that the node runs as this user."""
    if user.pw_uid == 0:
        return (
            "Jobs may name any user and run as root by default, "
            "so permission to create jobs gives root access to this host."
        )
    return (
        f"Every job runs as {user.pw_name} and can read the node's files. "
        "A job that names another user is not placed on this node."
    )


def check_account(name: str, program: Sequence[str], data_dir: Path) -> None:
    """Raise ConfigError unless this user exists or may be created, and could run the node."""
    user = unit_user(name) if name else None  # in a unit, an empty name means root
    if user is None:
        _check_new_name(name, data_dir)
    elif user.pw_uid == 0:
        return
    if not succeeds_as(user or _UNPRIVILEGED, [*program, "--version"]):
        raise ConfigError(
            f"the user {name} cannot execute {shlex.join(program)}",
            hint="Install CronCord and its Python where all users can read them, such as "
            "/opt/croncord, or use the package.",
        )
    parent = next(it for it in data_dir.resolve().parents if it.exists())
    if not succeeds_as(user or _UNPRIVILEGED, ["test", "-x", str(parent)]):
        raise ConfigError(
            f"the user {name} cannot enter {parent}, which contains the data directory",
            hint="Allow that with chmod o+x, or use a data directory such as /var/lib/croncord.",
        )


def _check_new_name(name: str, data_dir: Path) -> None:
    if not _NEW_NAME.fullmatch(name):
        raise ConfigError(
            f"the user {name!r} does not exist, and that is not a valid name for a new user",
            hint="Use up to 31 lowercase letters, digits, - and _, and start with a letter.",
        )
    known = [_PACKAGE_USER, *(it.pw_name for it in pwd.getpwall())]
    similar = difflib.get_close_matches(name, known, n=1, cutoff=_TYPO_SIMILARITY)
    if similar and name != _PACKAGE_USER:
        raise ConfigError(
            f"the user {name} does not exist; did you mean {similar[0]}?",
            hint=f"If {name} is correct, create it first: {shlex.join(_useradd(name, data_dir))}",
        )


def create_account(name: str, data_dir: Path) -> pwd.struct_passwd:
    """Create a system user like the package's. Raises ConfigError."""
    command = _useradd(name, data_dir)
    done = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)  # noqa: S603
    if done.returncode:
        raise ConfigError(
            f"cannot create the user {name}: {done.stderr.strip()}",
            hint="Create the user yourself, then run this command again.",
        )
    note(f"Created the system user {name}, because it did not exist.")
    return pwd.getpwnam(name)


def delete_account(name: str) -> None:
    """Undo `create_account`."""
    command = ["/usr/sbin/userdel", name]
    if subprocess.run(command, capture_output=True, check=False).returncode == 0:  # noqa: S603
        note(f"Deleted the user {name} again.")


def _useradd(name: str, home: Path) -> list[str]:
    options = ["--system", "--user-group", "--no-create-home", "--shell", "/usr/sbin/nologin"]
    return ["/usr/sbin/useradd", *options, "--home-dir", str(home), name]


def succeeds_as(user: pwd.struct_passwd, command: Sequence[str]) -> bool:
    """Return whether a command exits with 0 when that user runs it. Needs root."""
    try:
        done = subprocess.run(  # noqa: S603
            command,
            user=user.pw_uid,
            group=user.pw_gid,
            extra_groups=os.getgrouplist(user.pw_name, user.pw_gid),
            cwd="/",
            env={"PATH": os.defpath},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            start_new_session=True,
            check=False,
        )
    except OSError:
        return False
    return done.returncode == 0
