"""File ownership in the data directory, for commands that root runs for a node's user."""

import contextlib
import importlib
import os
import pwd
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from croncord.config.node_identity import StoredIdentity
from croncord.daemon.data_dir import place_of
from croncord.errors import ConfigError
from croncord.storage.file_modes import user_name

_IMPORTED_ON_DEMAND: Final = (
    "encodings.ascii",
    "encodings.idna",
    "concurrent.futures.thread",
    "lmdb._envid",
)
"""Imported before switching users, who may be unable to read an installation under /root."""
_STORES: Final = ("raft", "ledger", "logs", "audit")
_WRITTEN: Final = ("lock", "agent.journal", "autonomous.journal", "runs", *_STORES)
_READ: Final = (
    "node.json",
    "cluster.json",
    "removed.json",
    "cluster.secret",
    "worker.key",
    "admin.token",
    "cluster-ca.pem",
    "tls",
)
"""Other entries, such as `lost+found`, may belong to any user."""


def owner_of(data_dir: Path) -> pwd.struct_passwd:
    """Return the user that the files in a data directory must belong to.

    That is the user that has run the node, who owns `node.json`, or `address` if that is lost: a node
    may run as root in a directory that the package created for `croncord`. Before the first start it is
    the owner of the directory, and for a missing directory the current user.
    """
    for status_of in ((data_dir / "node.json").lstat, (data_dir / "address").lstat, data_dir.stat):
        with contextlib.suppress(OSError):
            status = status_of()
            return user_with_id(status.st_uid, status.st_gid)
    return own_user()


def own_user() -> pwd.struct_passwd:
    return user_with_id(os.geteuid(), os.getegid())


def find_user(name: str) -> pwd.struct_passwd | None:
    """Return the user with this name or ID; None if it does not exist."""
    try:
        return pwd.getpwuid(int(name)) if name.isdecimal() else pwd.getpwnam(name)
    except (KeyError, ValueError):
        return None


def check_access(data_dir: Path) -> None:
    """Raise ConfigError if this user cannot use a node's file because another user owns it."""
    if os.geteuid() == 0:
        return
    for path, mode in _needed(data_dir):
        try:
            status = path.stat()
        except OSError:
            continue
        needed = mode | (os.X_OK if path.is_dir() else 0)
        if status.st_uid != os.geteuid() and not os.access(path, needed, effective_ids=True):
            user = user_name(os.geteuid())
            owner = user_name(status.st_uid)
            new_owner = user if user.isdecimal() else f"{user}:"
            chown = shlex.join(["chown", "-R", new_owner, str(data_dir.resolve())])
            raise ConfigError(
                f"{path} belongs to {owner}, but the node runs as {user}",
                hint=f"If {user} is the node's user, run as root: {chown}",
            )


def check_writable(data_dir: Path) -> None:
    """Raise ConfigError if this user can neither write to the directory nor create it."""
    nearest = next(path for path in (data_dir, *data_dir.parents) if path.exists())
    if not nearest.is_dir() or not os.access(nearest, os.W_OK | os.X_OK, effective_ids=True):
        reason = "is not writable" if nearest.is_dir() else "is not a directory"
        raise ConfigError(
            f"data_dir: {data_dir}: {nearest} {reason}",
            hint="Choose another directory with --data-dir, or run this command as the user that runs the node.",
        )


def checked_place_of(data_dir: Path) -> StoredIdentity:
    """Run `check_access`, then `place_of`: loading the settings already reads the directory."""
    check_access(data_dir)
    return place_of(data_dir)


def _needed(data_dir: Path) -> Iterator[tuple[Path, int]]:
    """Yield a node's files with their required access mode, each directory before its entries."""
    yield data_dir, os.R_OK | os.W_OK
    for names, mode in ((_WRITTEN, os.R_OK | os.W_OK), (_READ, os.R_OK)):
        for name in names:
            yield data_dir / name, mode
            if name in (*_STORES, "tls"):
                for parent, directories, files in os.walk(data_dir / name):
                    yield from ((Path(parent, entry), mode) for entry in (*directories, *files))


def user_with_id(uid: int, gid: int) -> pwd.struct_passwd:
    """Return the user with that ID. In a container, it may have no entry in /etc/passwd."""
    try:
        return pwd.getpwuid(uid)
    except KeyError:
        return pwd.struct_passwd((str(uid), "x", uid, gid, "", "/", ""))


def _has_capabilities() -> bool:
    """Return False in a container with `--cap-drop ALL`, where root is like any other user."""
    try:
        return b"CapEff:\t0000000000000000" not in Path("/proc/self/status").read_bytes()
    except OSError:
        return True


@contextlib.contextmanager
def acting_as(user: pwd.struct_passwd) -> Iterator[None]:
    """Switch all threads to the effective user ID and groups of `user`, if running as root.

    New files then belong to that user, and no symbolic link is followed with root's permissions.
    Open files that only root can read, and import modules, before entering. Do not start programs
    inside the block: their real user ID would still be root.
    """
    if os.geteuid() != 0 or user.pw_uid == 0 or not _has_capabilities():
        yield
        return
    for module in _IMPORTED_ON_DEMAND:
        with contextlib.suppress(ModuleNotFoundError):
            importlib.import_module(module)
    with contextlib.ExitStack() as undo:
        groups = os.getgroups()
        gid = os.getegid()
        os.setgroups(os.getgrouplist(user.pw_name, user.pw_gid))
        undo.callback(os.setgroups, groups)
        os.setegid(user.pw_gid)
        undo.callback(os.setegid, gid)
        os.seteuid(user.pw_uid)
        undo.callback(os.seteuid, 0)
        yield
