"""Takes a node's files from its former service user, whose jobs could write them and may still run.

A directory is closed before it is listed, so the user cannot change what the walk finds.
"""

import contextlib
import errno
import logging
import os
import shutil
import stat
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final, cast

from croncord.config.data_files import (
    BACKUPS,
    BACKUPS_MARK,
    JOB_HOME,
    JOB_HOME_RECORD,
    RUNS,
    TAKING,
    UNIX_USERS,
    is_node_file,
)
from croncord.daemon.setup.ownership import user_with_id
from croncord.daemon.unix_users import (
    DATA_DIR_MODE,
    KEY_SETTINGS,
    RUNS_MODE,
    UserDefaults,
    close_data_dir,
    has_other_purpose,
    store_user_defaults,
    user_defaults,
)
from croncord.node.process.cgroup_root import SUBGROUP, is_delegated
from croncord.node.process.job_users import Account, account_of, can_change
from croncord.node.process.launch_spec import key_of
from croncord.node.shim import rundir
from croncord.node.shim.cgroup_mounts import hierarchies
from croncord.node.shim.order import read_order
from croncord.storage.private_file import write_private

log = logging.getLogger(__name__)

_REWRITTEN: Final = ("address", "agent.journal")
"""Each start replaces these, so they belong to the user that last ran the node."""
_GIT_CACHE: Final = "sources"
_PLAIN: Final = (stat.S_IFREG, stat.S_IFSOCK)
_ACTIVE_RUN_MODE: Final = stat.S_ISVTX | 0o730
"""The shim can add files, but not replace root's."""


def _node_entries(data_dir: Path) -> list[Path]:
    """Return the entries that only the node may use. Its backups may be elsewhere."""
    others = (JOB_HOME, BACKUPS, "lost+found")
    return [it for it in data_dir.iterdir() if is_node_file(it.name) and it.name not in others]


def find_former_user(data_dir: Path) -> Account | None:
    """Return the user other than root who owns files of the node. Raises OSError.

    Any entry counts, because that user's jobs can delete or rename the others.
    """
    if not data_dir.is_dir():
        return None
    owner = data_dir.stat().st_uid
    try:
        uids = {it.lstat().st_uid for it in _node_entries(data_dir)} - {0}
    except PermissionError:  # a network file system that distrusts root
        uids = {owner}
    if not uids and owner != 0 and not has_other_purpose(data_dir):
        # It is unused, or root's. Look again once its owner cannot add anything.
        close_data_dir(data_dir, data_dir.stat().st_gid)
        return find_former_user(data_dir)
    if not uids:
        return None
    return account_of(user_with_id(owner if owner in uids else min(uids), data_dir.stat().st_gid))


class NodeFiles:
    """The data directory, the configuration file and the key files. The methods raise OSError."""

    def __init__(
        self, data_dir: Path, given: Mapping[str, Any], config_file: Path | None, user: Account
    ) -> None:
        self.user = user
        self._data_dir = data_dir
        self._given = given
        named = [Path(given[it]) for it in (*KEY_SETTINGS, "tls_cert", "tls_ca") if given.get(it)]
        replaced = [Path(f"{it}.old") for it in named]
        self._named = [it.absolute() for it in (config_file, *named, *replaced) if it]
        self._backups = Path(given.get("backup_dir") or data_dir / BACKUPS).absolute()

    def obstacle(self) -> str:
        """Return why root could not keep the files from the user; empty if it can."""
        if has_other_purpose(self._data_dir):
            return f"the data directory {self._data_dir} is not only the node's"
        try:
            for path in (self._data_dir, *self._trees()):
                is_inside = path.parent == self._data_dir and not path.is_symlink()
                if not is_inside and can_change(self.user, path.resolve().parent):
                    return f"{self.user.name} can replace {path.resolve()}"
                os.chown(path, path.lstat().st_uid, -1, follow_symlinks=False)
        except OSError as error:
            return f"root cannot change {error.filename}: {error.strerror}"
        return ""

    def close(self) -> None:
        """Close the data directory and make the user its job user. The next start takes the rest."""
        close_data_dir(self._data_dir, self.user.gid)
        _delete(self._data_dir / UNIX_USERS)
        store_user_defaults(self._data_dir, self._defaults())

    def is_closed(self) -> bool:
        status = self._data_dir.stat()
        return status.st_uid == 0 and stat.S_IMODE(status.st_mode) & 0o776 == DATA_DIR_MODE

    def was_used_by_root(self) -> bool:
        paths = filter(os.path.lexists, (self._data_dir / name for name in _REWRITTEN))
        return any(it.lstat().st_uid == 0 for it in paths)

    def take(self) -> None:
        """Take what is not root's in the closed directory, even a single file that was copied there.

        Can be repeated: the user owns `TAKING` until the end, so the next start comes here.
        """
        store_user_defaults(self._data_dir, user_defaults(self._data_dir))  # before owners change
        mark = self._data_dir / TAKING
        runs = self._data_dir / RUNS
        has_users_runs = os.path.lexists(mark) or (runs.exists() and runs.stat().st_uid != 0)
        _delete(mark)
        write_private(mark, b"", owner=(self.user.uid, self.user.gid))
        give_cgroups(0, 0)
        for path in list(self._data_dir.iterdir()):
            if is_node_file(path.name) and path.is_symlink():
                self._pin_link(path)
        if has_users_runs:
            self._take_runs()
        for path in self._named:
            self._take_named(path)
        _delete(self._data_dir / _GIT_CACHE)  # its configuration can name programs
        for path in sorted({*self._trees()} - {mark, runs}):
            if not can_change(self.user, path.parent):  # which can hold for `backup_dir`
                self._take_tree(path.resolve())
        self._take_home_record()
        mark.unlink()
        log.info("took the node's files from %s", self.user.name)

    def _defaults(self) -> UserDefaults:
        has_commands = any(map(self._given.get, ("secret_command", "notify_command")))
        has_runtime = self._given.get("container_runtime", "none") != "none"
        name = self.user.name
        return UserDefaults(job_user=name, helper_user=name if has_commands or has_runtime else "")

    def _trees(self) -> Iterator[Path]:
        yield from _node_entries(self._data_dir)
        if os.path.lexists(self._backups / BACKUPS_MARK):
            yield self._backups

    def _pin_link(self, link: Path) -> None:
        """Keep a link such as `logs -> /mnt/logs` only to a directory that the user had and cannot swap."""
        target = Path(os.path.realpath(link))
        if (
            link.lstat().st_uid == 0 and link.readlink() == target
        ):  # as an interrupted start left it
            return
        link.unlink()
        is_users = target.is_dir() and target.stat().st_uid == self.user.uid
        if is_users and not can_change(self.user, target.parent):
            link.symlink_to(target)
        else:
            log.warning("deleted the link %s to %s, which root cannot trust", link, target)

    def _take_home_record(self) -> None:
        """Root would move the entries that it names."""
        record = rundir.read_json(str(self._data_dir), JOB_HOME_RECORD)
        if record and record.get("to_move") is not None:
            linked = [it for it in record.get("linked", ()) if "/" not in it]
            rundir.write_json(
                str(self._data_dir), JOB_HOME_RECORD, {"linked": linked, "to_move": []}
            )

    def _take_tree(self, top: Path) -> None:
        pending = [top]
        while pending:
            path = pending.pop()
            status = path.lstat()
            if stat.S_ISDIR(status.st_mode):
                _close(path, 0o700)
                pending += path.iterdir()
            elif stat.S_IFMT(status.st_mode) in _PLAIN and self._is_nodes(status):
                _close(path, 0o600)
            else:
                log.warning("deleting %s, which is no file of the node", path)
                path.unlink()

    def _is_nodes(self, status: os.stat_result) -> bool:
        """Return False for a hard link that may lead to a third user's file."""
        return status.st_nlink == 1 or status.st_uid in (0, self.user.uid)

    def _take_named(self, path: Path) -> None:
        """Take a key file. `exposure` reports one that stays within the user's reach."""
        if not path.exists() or can_change(self.user, path.parent):
            return
        if path.is_symlink() and can_change(self.user, path.resolve().parent):
            return
        if path.is_symlink() and path.parent == self._data_dir:  # the user may have made it
            return
        descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
        try:
            status = os.fstat(descriptor)
            is_users = status.st_uid == self.user.uid
            is_private = not status.st_mode & stat.S_IROTH
            is_shared = status.st_uid == 0 and status.st_gid == self.user.gid and is_private
            if stat.S_ISREG(status.st_mode) and (is_users or is_shared):
                os.fchown(descriptor, 0, 0)
                os.fchmod(descriptor, status.st_mode & 0o644)
        except OSError as error:
            if error.errno not in (errno.EROFS, errno.EPERM):
                raise
            log.warning("cannot give %s to root: %s", path, error.strerror)
        finally:
            os.close(descriptor)

    def _take_runs(self) -> None:
        runs = (self._data_dir / RUNS).resolve()
        if not runs.is_dir():
            _delete(runs)
            return
        _close(runs, RUNS_MODE)
        for path in runs.iterdir():
            if key_of(path.name) and path.is_dir() and not path.is_symlink():
                self._take_run(path)
            else:
                self._take_tree(path)

    def _take_run(self, directory: Path) -> None:
        """Leave a run to its shim, and keep its launch spec from directing root anywhere else.

        The spec becomes a new file, since the shim opens the old one again. The daemon distrusts
        the other files: see `rundir.open_file` and `read_process`.
        """
        _close(directory, 0o711)
        order = self._confined(dict(read_order(str(directory))), directory)
        if (directory / rundir.ORDER).is_dir():
            _delete(directory / rundir.ORDER)
        rundir.write_json(str(directory), rundir.ORDER, order)
        if os.path.lexists(directory / rundir.CONTROL):
            self._take_tree(directory / rundir.CONTROL)
        os.chown(directory, 0, self.user.gid)
        directory.chmod(_ACTIVE_RUN_MODE)

    def _confined(self, order: dict[str, Any], directory: Path) -> dict[str, Any]:
        for name in (rundir.SCRIPT, rundir.FILES):
            if order.get(name):
                order[name] = str(directory / name)
        places = cast("dict[str, str]", order.get("group") or {})
        own = _service_cgroups()
        for place in map(Path, places.values()):
            if place.name != directory.name or not {*own} & {*place.resolve().parents}:
                order["group"] = None
        if order:
            order["uid"] = self.user.uid
        return order


def _close(path: Path, mode: int) -> None:
    """Give root an entry that is no link, in a directory that is root's already."""
    os.chown(path, 0, 0)
    path.chmod(mode)


def _delete(path: Path) -> None:
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def _service_cgroups() -> list[Path]:
    """Return the cgroups that systemd has delegated to this process's service."""
    found = hierarchies()
    bases = [(it, Path(it.own.removesuffix(f"/{SUBGROUP}"))) for it in found]
    marked = {it.inner for it, base in bases if is_delegated(base)}
    return [base for it, base in bases if it.inner in marked and base.suffix == ".service"]


def give_cgroups(uid: int, gid: int) -> None:
    """Delegate the service's cgroups, as systemd does for `User=`. Those of runs keep their owner."""
    for base in _service_cgroups():
        for parent, directories, files in os.walk(base):
            directories[:] = [it for it in directories if key_of(it) is None]
            if uid and Path(parent) == base:  # the service's own limits are systemd's
                files[:] = ("cgroup.procs", "cgroup.subtree_control", "cgroup.threads", "tasks")
            for name in (".", *files):
                with contextlib.suppress(FileNotFoundError):
                    os.chown(Path(parent, name), uid, gid)
