"""Transfer of a node's files to another user.

Jobs can write to the data directory, so every entry is opened without following links, and then
inspected and changed through that descriptor.
"""

import contextlib
import os
import pwd
import stat
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any, Final, Literal, NamedTuple, Self

import msgspec

from croncord.config.data_files import JOB_HOME, is_node_file
from croncord.config.settings import Settings
from croncord.errors import ConfigError

_NO_FOLLOW: Final = os.O_PATH | os.O_NOFOLLOW
_LINKS_MAX: Final = 40
_CREDENTIALS: Final = frozenset(
    {"secret", "accept-secret", "bootstrap-token", "oidc.secret", "cert.pem", "key.pem", "ca.pem"}
)
"""Root's other files beside the configuration, such as the key of a CA, are not the node's."""

_Kind = Literal["data directory", "node", "jobs", "credential", "configuration"]


class NodeFiles(NamedTuple):
    data_dir: Path
    config_file: Path | None = None
    named: tuple[Path, ...] = ()
    """The files that the settings name."""
    has_containers: bool = False

    @classmethod
    def of(cls, settings: Mapping[str, Any], data_dir: Path, config_file: Path | None) -> Self:
        """Take the settings as written. The service resolves relative paths in its data directory."""
        names = (it.name for it in msgspec.structs.fields(Settings) if it.type == Path | None)
        named = (data_dir / str(settings[name]) for name in names if settings.get(name))
        paths = tuple(Path(os.path.normpath(it)) for it in named)
        return cls(
            data_dir, config_file, paths, settings.get("container_runtime", "none") != "none"
        )


class _Access(NamedTuple):
    uid: int
    gid: int
    mode: int


class _Entry(NamedTuple):
    path: Path
    kind: _Kind
    descriptor: int
    status: os.stat_result

    @property
    def inode(self) -> tuple[int, int]:
        return self.status.st_dev, self.status.st_ino

    @property
    def access(self) -> _Access:
        return _Access(self.status.st_uid, self.status.st_gid, stat.S_IMODE(self.status.st_mode))

    def set_access(self, access: _Access) -> None:
        itself = Path(f"/proc/self/fd/{self.descriptor}")
        try:
            os.chown(itself, access.uid, access.gid)
            # A file of a job must not get back the set-user-ID bit that chown clears.
            if self.kind in ("data directory", "configuration"):
                itself.chmod(access.mode)
        except OSError as error:
            raise OSError(error.errno, error.strerror, str(self.path)) from None


def check_transferable(data_dir: Path) -> None:
    """Raise ConfigError if the data directory has another purpose too."""
    path = data_dir.resolve()
    if path.parent == Path("/home") or path in map(Path, ("/", "/root", "/var/lib")):
        raise ConfigError(
            f"the data directory {path} is not only the node's, so its owner cannot change",
            hint="Stop the node, move its files to /var/lib/croncord, and change data_dir.",
        )


def job_home_owner(data_dir: Path) -> pwd.struct_passwd | None:
    """Return the user other than root that owns the home directory of jobs."""
    with contextlib.suppress(OSError, KeyError):
        status = (data_dir / JOB_HOME).lstat()
        if stat.S_ISDIR(status.st_mode) and status.st_uid != 0:
            return pwd.getpwuid(status.st_uid)
    return None


class FileTransfer:
    """Gives `user` the files of the `former` users of a node. Raises OSError.

    That covers the data directory, the private files that the settings name, and the credentials beside
    the configuration file. That file and its directory become readable for the user's group. Files such
    as `job-home` are not given to root. Files of other users, files with hard links elsewhere and the
    targets of symbolic links in the data directory keep their owner.
    """

    def __init__(self, files: NodeFiles, former: Collection[int], user: pwd.struct_passwd) -> None:
        self._files = files
        self._user = user
        self._former = {*former} - {user.pw_uid}
        self._former_groups = {it.pw_gid for it in _accounts(self._former - {0})}
        self._job_user = job_home_owner(files.data_dir)
        self._job_owners = self._former - {0}
        if self._job_user and Path(self._job_user.pw_dir).resolve() == files.data_dir.resolve():
            self._job_owners.add(self._job_user.pw_uid)
        self._before: dict[tuple[int, int], _Access] = {}

    def is_needed(self) -> bool:
        """Whether `apply` would change a file that the node needs. Reads only the top level."""
        entries = (it for it in self._entries(is_recursive=False) if it.kind != "jobs")
        return any(self._wanted(it)[:2] != it.access[:2] for it in entries if not _is_linked(it))

    def apply(self) -> list[Path]:
        """Change the owners. Return the files that were skipped for their hard links elsewhere."""
        links: dict[tuple[int, int], set[Path]] = defaultdict(set)
        for entry in self._entries():
            wanted = self._wanted(entry)
            if wanted == entry.access:
                continue
            if _is_linked(entry):
                links[entry.inode].add(entry.path)
                if len(links[entry.inode]) < entry.status.st_nlink:
                    continue
                del links[entry.inode]
            self._before.setdefault(entry.inode, entry.access)
            entry.set_access(wanted)
        return sorted(path for paths in links.values() for path in paths)

    def undo(self, previous: pwd.struct_passwd) -> None:
        """Restore the owners, and give `previous` the files that the node has created since."""
        for entry in self._entries():
            is_new = entry.kind == "node" and entry.status.st_uid == self._user.pw_uid
            if entry.inode in self._before:
                entry.set_access(self._before[entry.inode])
            elif is_new and not _is_linked(entry):
                entry.set_access(entry.access._replace(uid=previous.pw_uid, gid=previous.pw_gid))

    def _wanted(self, entry: _Entry) -> _Access:
        now = entry.access
        user = self._user
        if entry.kind == "data directory":
            return self._for_data_dir(now)
        if entry.kind == "configuration":
            return self._for_configuration(now, is_directory=stat.S_ISDIR(entry.status.st_mode))
        if now.uid != user.pw_uid and self._is_transferred(entry):
            return now._replace(uid=user.pw_uid, gid=user.pw_gid)
        if entry.kind == "credential" and now.gid in self._former_groups:
            return now._replace(gid=user.pw_gid)
        return now

    def _is_transferred(self, entry: _Entry) -> bool:
        owner = entry.status.st_uid
        if entry.kind == "node":
            # Root leaves files there whenever it runs the node by accident.
            return owner == 0 or owner in self._former
        if entry.kind == "jobs":
            # Root can use them as they are, and jobs that name their owner still need them.
            return owner in self._job_owners and self._user.pw_uid != 0
        is_public = owner == 0 and entry.status.st_mode & stat.S_IROTH
        return owner in self._former and not is_public

    def _for_data_dir(self, now: _Access) -> _Access:
        if now.uid == self._user.pw_uid:
            return now
        if self._user.pw_uid == 0 and self._job_user:  # its jobs must still reach their home
            return _Access(0, self._job_user.pw_gid, 0o710)
        return _Access(self._user.pw_uid, self._user.pw_gid, 0o700)

    def _for_configuration(self, now: _Access, *, is_directory: bool) -> _Access:
        if now.uid in self._former:
            now = now._replace(uid=0)
        if self._user.pw_uid == 0:
            return now._replace(gid=0) if now.gid in self._former_groups else now
        needed = stat.S_IXOTH if is_directory else stat.S_IROTH
        if now.mode & needed or now.uid == self._user.pw_uid:
            return now
        is_group_usable = now.gid in os.getgrouplist(self._user.pw_name, self._user.pw_gid)
        if is_group_usable and now.mode & needed << 3:
            return now
        return _Access(now.uid, self._user.pw_gid, now.mode & 0o700 | needed << 3 | stat.S_IRGRP)

    def _entries(self, *, is_recursive: bool = True) -> Iterator[_Entry]:
        data_dir = self._files.data_dir
        for top in _opened(data_dir, "data directory"):
            yield top
            named = {
                path.relative_to(data_dir).parts[0]
                for path in self._files.named
                if data_dir in path.parents
            }
            for name in _names(top):
                if name == "lost+found":
                    continue
                is_nodes = name in named or (is_node_file(name) and name != JOB_HOME)
                kind: _Kind = "node" if is_nodes else "jobs"
                for entry in _child(top, name, kind):
                    yield from _tree(entry) if is_recursive else (entry,)
        for path in self._files.named:
            if data_dir not in path.parents:
                yield from filter(_is_regular, _opened(path, "credential"))
        if self._files.config_file:
            yield from self._configuration(self._files.config_file)

    def _configuration(self, config_file: Path) -> Iterator[_Entry]:
        if config_file.parent == self._files.data_dir or "croncord" not in config_file.parent.name:
            directories: Iterator[_Entry] = iter(())  # such as /etc, which is not the node's
        else:
            directories = _opened(config_file.parent, "configuration")
        for directory in directories:
            yield directory
            for name in {*_names(directory)} - {config_file.name}:
                for entry in filter(_is_regular, _child(directory, name, "credential")):
                    if name in _CREDENTIALS or entry.status.st_uid != 0:
                        yield entry
        yield from filter(_is_regular, _opened(config_file, "configuration"))


def _accounts(uids: Collection[int]) -> Iterator[pwd.struct_passwd]:
    for uid in uids:
        with contextlib.suppress(KeyError):
            yield pwd.getpwuid(uid)


def _is_regular(entry: _Entry) -> bool:
    return stat.S_ISREG(entry.status.st_mode)


def _is_linked(entry: _Entry) -> bool:
    return entry.status.st_nlink > 1 and not stat.S_ISDIR(entry.status.st_mode)


def _names(entry: _Entry) -> list[str]:
    if not stat.S_ISDIR(entry.status.st_mode):
        return []
    return [path.name for path in Path(f"/proc/self/fd/{entry.descriptor}").iterdir()]


def _child(parent: _Entry, name: str, kind: _Kind) -> Iterator[_Entry]:
    """Yield the entry, unless it has vanished. It is open until the iterator continues."""
    try:
        descriptor = os.open(name, _NO_FOLLOW, dir_fd=parent.descriptor)
    except FileNotFoundError:
        return
    try:
        yield _Entry(parent.path / name, kind, descriptor, os.fstat(descriptor))
    finally:
        os.close(descriptor)


def _tree(top: _Entry) -> Iterator[_Entry]:
    """Yield an entry and all below it, without recursion: a job chooses the depth."""
    pending = [iter((top,))]
    while pending:
        if (entry := next(pending[-1], None)) is None:
            pending.pop()
            continue
        yield entry
        pending.append(_children(entry))


def _children(parent: _Entry) -> Iterator[_Entry]:
    for name in _names(parent):
        for entry in _child(parent, name, parent.kind):
            # A file system that is mounted among the files of jobs has other users too.
            if parent.kind == "node" or entry.status.st_dev == parent.status.st_dev:
                yield entry


def _opened(path: Path, kind: _Kind) -> Iterator[_Entry]:
    """Yield the entry at an absolute path, unless it is missing or behind a link that is not root's."""
    with contextlib.ExitStack() as stack:
        names = [*path.parts]
        descriptor = None
        links = 0
        while names:
            parent = descriptor
            try:
                descriptor = os.open(names.pop(0), _NO_FOLLOW, dir_fd=parent)
            except (FileNotFoundError, NotADirectoryError):
                return
            stack.callback(os.close, descriptor)
            status = os.fstat(descriptor)
            if stat.S_ISLNK(status.st_mode):
                links += 1
                if status.st_uid != 0 or links > _LINKS_MAX:
                    return
                names[:0] = Path(os.readlink("", dir_fd=descriptor)).parts
                descriptor = parent
        if descriptor is not None:
            yield _Entry(path, kind, descriptor, os.fstat(descriptor))
