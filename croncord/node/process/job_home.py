"""A separate `HOME` for the scripts of a user whose home is the node's data directory, or who has none.

The user's files stay reachable from both directories; see `docs/internals/process-notes.md`.
"""

import errno
import logging
import os
import sys
import threading
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from croncord.config.data_files import (
    BACKUPS,
    BACKUPS_MARK,
    JOB_HOME,
    JOB_HOME_RECORD,
    is_node_file,
)
from croncord.node.shim import rundir
from croncord.node.shim.order import read_order

if TYPE_CHECKING:
    from croncord.config.settings import Settings

log = logging.getLogger(__name__)

_SHARED: Final = frozenset({".ssh", ".config", ".local", ".docker"})
"""ssh and the node's container runtime do not use the script's `HOME` to find these directories."""


class _Record(msgspec.Struct):
    linked: list[str] = []
    """Entries that have had a link. A link that a script has deleted must not come back."""
    to_move: list[str] | None = None
    """None before the move and empty after it."""


def configured_files(settings: "Settings") -> list[Path]:
    """Return the node's installation and the files that its settings name."""
    programs = (sys.prefix, *settings.secret_commands.values(), *settings.notify_commands.values())
    paths = (it for it in msgspec.structs.astuple(settings) if isinstance(it, Path))
    return [*paths, *map(Path, programs)]


class JobHome:
    """Chooses the home directory of scripts. `node_files` are kept out of it, like the node's data.

    The user's visible files that exist before the first run move to `job-home` and leave a link. These
    stay in the data directory and get a link in `job-home`: hidden files such as `.ssh`, `*.toml`,
    files that are added later, files of other users, mount points, and all files in /root or
    /home/NAME. If the data directory is further below the home directory, scripts keep the real home,
    and the node warns unless that path is hidden.
    """

    def __init__(self, runs: Path, node_files: Iterable[Path] = ()) -> None:
        self._runs = runs
        self._data_dir = runs.parent.resolve()
        self._home = self._data_dir / JOB_HOME
        self._node_names = {
            path.relative_to(self._data_dir).parts[0]
            for file in node_files
            for path in (file.resolve(), file.parent.resolve() / file.name)
            if self._data_dir in path.parents
        }
        self._lock = threading.Lock()
        self._other_homes: set[str] = set()

    def prepare(self, home: str, uid: int, gid: int) -> str:
        """Return `HOME` for the user with that home directory. Blocks. Raises OSError."""
        if home in self._other_homes:
            return home
        if home == "/" and uid == os.geteuid() != 0:
            # A UID without an account, or with one that Podman or CRI-O has generated.
            _create_directory(self._home, (uid, gid))
            return str(self._home)
        # Other users cannot change the node's files, and their homes may be on a mount that hangs.
        if Path(home) != self._data_dir and uid not in (os.geteuid(), self._data_dir.stat().st_uid):
            return home
        with self._lock:
            resolved = Path(os.path.realpath(home))
            if resolved == self._data_dir:
                self._update((uid, gid))
                return str(self._home)
            self._other_homes.add(home)
            self._warn_if_exposed(resolved)
            return home

    def _warn_if_exposed(self, home: Path) -> None:
        if home not in self._data_dir.parents[:-1]:
            return
        if not self._data_dir.relative_to(home).parts[0].startswith("."):
            log.warning(
                "scripts start in %s and could delete the data directory %s by accident; "
                "stop the node, move the directory out of there, and change data_dir",
                home,
                self._data_dir,
            )

    def _update(self, owner: tuple[int, int]) -> None:
        if owner[0] != os.geteuid() and self._home.is_symlink():
            return  # that user may have chosen its target, such as /etc/cron.d
        record = self._read_record()
        if _create_directory(self._home, owner):
            record.linked = []
        for name in _SHARED - self._node_names:
            _create_directory(self._data_dir / name, owner)
        try:
            self._link_user_files(record, owner)
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT) or record.to_move != []:
                raise
            # This script may be the one that frees the disk. A later start completes the links.
            log.warning("cannot link the new files of %s yet: %s", self._data_dir, error.strerror)
        if record.to_move is None and not self._is_old_home_in_use():
            record.to_move = [name for name in record.linked if self._should_move(name, owner)]
            self._store(record)
        if record.to_move:
            for name in filter(self._is_users_name, record.to_move):
                self._move(name, owner)
            self._store(_Record(self._user_files(), to_move=[]))

    def _read_record(self) -> _Record:
        stored = rundir.read_json(str(self._data_dir), JOB_HOME_RECORD)
        return msgspec.convert(stored or {}, _Record)

    def _store(self, record: _Record) -> None:
        rundir.write_json(str(self._data_dir), JOB_HOME_RECORD, msgspec.to_builtins(record))

    def _user_files(self) -> list[str]:
        return sorted(
            path.name
            for path in self._data_dir.iterdir()
            if not _is_of_node(path)
            and path.name not in self._node_names
            and not _is_link(path, self._home)
        )

    def _is_users_name(self, name: str) -> bool:
        """Check a name from the record, which the user's jobs could write before an upgrade."""
        is_entry = name not in ("", ".", "..") and "/" not in name
        return is_entry and not _is_of_node(self._data_dir / name) and name not in self._node_names

    def _link_user_files(self, record: _Record, owner: tuple[int, int]) -> None:
        names = self._user_files()
        for name in {*record.linked} - {*names}:
            if _is_link(self._home / name, self._data_dir):
                (self._home / name).unlink(missing_ok=True)
        for name in {*names} - ({*record.linked} - _SHARED):
            _link(self._home / name, self._data_dir, owner)
        if names != record.linked:
            record.linked = names
            self._store(record)

    def _is_old_home_in_use(self) -> bool:
        """Whether a script that started with the data directory as its `HOME` may still run."""
        homes = {
            order["environment"].get("HOME", "/")
            for file in self._runs.glob(f"*/{rundir.ORDER}")
            if "environment" in (order := read_order(str(file.parent)))
        }
        return str(self._data_dir) in map(os.path.realpath, homes)

    def _should_move(self, name: str, owner: tuple[int, int]) -> bool:
        is_personal_home = self._data_dir == Path("/root") or self._data_dir.parent.name == "home"
        is_configuration = name.startswith(".") or name.endswith(".toml")
        path = self._data_dir / name
        if is_personal_home or is_configuration or name == BACKUPS or path.is_symlink():
            return False
        return path.lstat().st_uid == owner[0] and _is_link(self._home / name, self._data_dir)

    def _move(self, name: str, owner: tuple[int, int]) -> None:
        """Swap an entry and its link. Also completes a swap that was interrupted."""
        old = self._data_dir / name
        new = self._home / name
        if _is_link(new, self._data_dir):
            new.unlink()
        if not os.path.lexists(new) and not old.is_symlink():
            try:
                old.rename(new)
            except OSError as error:
                log.warning("cannot move %s (%s), so %s links to it", old, error.strerror, new)
                _link(new, self._data_dir, owner)
                return
        _link(old, self._home, owner)
        log.warning(
            "moved %s to %s, where scripts start, and left a symbolic link; "
            "use the new path in commands that do not follow links, such as tar and find",
            old,
            self._home,
        )


def _is_of_node(path: Path) -> bool:
    return os.path.lexists(path / BACKUPS_MARK) if path.name == BACKUPS else is_node_file(path.name)


def _create_directory(path: Path, owner: tuple[int, int]) -> bool:
    """Return False if it exists."""
    try:
        path.mkdir(mode=0o700)
    except FileExistsError:
        return False
    _set_owner(path, owner)
    return True


def _link(path: Path, directory: Path, owner: tuple[int, int]) -> None:
    """Link `path` to the entry of the same name in `directory`. Never replaces a file."""
    if _is_link(path, directory):
        return
    try:
        path.symlink_to(_target(path, directory))
    except FileExistsError:
        other = directory / path.name
        log.warning("%s and %s are different files; merge them and delete one", path, other)
    else:
        _set_owner(path, owner)


def _is_link(path: Path, directory: Path) -> bool:
    try:
        return str(path.readlink()) == _target(path, directory)
    except OSError:
        return False


def _target(link: Path, directory: Path) -> str:
    return os.path.relpath(directory / link.name, link.parent.resolve())


def _set_owner(path: Path, owner: tuple[int, int]) -> None:
    if owner[0] != os.geteuid():
        os.lchown(path, *owner)
