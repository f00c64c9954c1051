"""Changes files so that a crash, a full disk or another writer loses nothing."""

import ctypes
import errno
import fcntl
import os
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import quote

from croncord.features.discovery.host.machine import Machine
from croncord.features.imports.crontab.host_files import BYTES_MAX

BACKUPS_KEPT: Final = 20
_AT_FDCWD: Final = -100
_RENAME_EXCHANGE: Final = 2


class Snapshot(NamedTuple):
    data: bytes
    status: os.stat_result

    def is_same(self, other: "Snapshot") -> bool:
        fields = ("st_ino", "st_mode", "st_uid", "st_gid")
        return self.data == other.data and all(
            getattr(self.status, it) == getattr(other.status, it) for it in fields
        )


class NotNow(Exception):
    """Nothing was changed, and a later attempt may succeed."""

    def __init__(self, reason: str, seconds: float) -> None:
        super().__init__(reason)
        self.reason, self.seconds = reason, seconds


def read(path: Path) -> Snapshot:
    """Read a regular file. Raises OSError."""
    with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:  # noqa: PTH123 - a pipe must not block
        status = os.fstat(file.fileno())
        if not stat.S_ISREG(status.st_mode):
            raise OSError("not a regular file")
        data = file.read(BYTES_MAX + 1)
    if len(data) > BYTES_MAX:
        raise OSError(f"larger than {BYTES_MAX // 2**20} MiB")
    return Snapshot(data, status)


@contextmanager
def locked(machine: Machine) -> Iterator[None]:
    """Wait for any other CronCord process that changes entries, such as one of a killed node."""
    # Only root can open this directory, so no other user can hold the lock.
    descriptor = os.open(_own_folder(machine, "released"), os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def write(path: Path, data: bytes, mode: int = 0o600) -> None:
    """Create or replace one of CronCord's own files, durably."""
    new = path.with_name(f".{path.name}.new")
    try:
        with _created(new, data) as descriptor:
            os.fchmod(descriptor, mode)
        new.replace(path)
    finally:
        new.unlink(missing_ok=True)
    sync_directory(path.parent)


def replace(
    machine: Machine, name: str, old: Snapshot, data: bytes, check: Callable[[], None]
) -> None:
    """Replace a crontab if it is still `old`. Raises NotNow and OSError.

    `check` is called just before the change, and may raise NotNow.
    """
    path = machine.path(name)
    new = path.with_name(f".croncord-{path.name[:200]}")  # cron ignores such a name
    with suppress(FileNotFoundError):  # after a crash, this may be another writer's version
        _back_up(machine, name, read(new).data)
        new.unlink()
    _back_up(machine, name, old.data)
    changed = NotNow(f"{name} was changed by another program at the same moment", 2)
    try:
        with _created(new, data) as descriptor:
            _copy_attributes(path, old.status, descriptor)
        is_current = read(path).is_same(old)
        check()
        is_exchanged = is_current and _exchange(new, path)
    except BaseException:
        new.unlink(missing_ok=True)
        raise
    is_overtaken = is_exchanged and not read(new).is_same(old)
    if is_overtaken:
        _exchange(new, path)
        if (taken := read(new).data) != data:  # yet another version arrived in between
            _back_up(machine, name, read(path).data)
            _back_up(machine, name, taken)
            new.replace(path)
    new.unlink(missing_ok=True)
    sync_directory(path.parent)
    if is_overtaken or not is_current:
        raise changed


@contextmanager
def _created(path: Path, data: bytes) -> Iterator[int]:
    path.unlink(missing_ok=True)
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:  # noqa: PTH123 - for the mode
        file.write(data)
        file.flush()
        yield file.fileno()
        os.fsync(file.fileno())


def _copy_attributes(path: Path, status: os.stat_result, descriptor: int) -> None:
    """Copy the owner, the mode, and extended attributes such as an ACL or a security label."""
    os.fchown(descriptor, status.st_uid, status.st_gid)
    wanted, present = _attributes(path), _attributes(descriptor)
    for name in present.keys() - wanted.keys():
        os.removexattr(descriptor, name)
    for name, value in wanted.items():
        if present.get(name) != value:
            os.setxattr(descriptor, name, value)
    os.fchmod(descriptor, stat.S_IMODE(status.st_mode))
    # cron reloads a file only if its modification time differs in whole seconds.
    if (modified := int(os.fstat(descriptor).st_mtime)) == int(status.st_mtime):
        os.utime(descriptor, (modified + 1, modified + 1))


def _attributes(file: Path | int) -> dict[str, bytes]:
    try:
        return {name: os.getxattr(file, name) for name in os.listxattr(file)}
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        return {}


def _exchange(new: Path, path: Path) -> bool:
    """Swap two files in one step. Where that is impossible, replace `path` and return False."""
    if rename := getattr(ctypes.CDLL(None, use_errno=True), "renameat2", None):
        if not rename(_AT_FDCWD, bytes(new), _AT_FDCWD, bytes(path), _RENAME_EXCHANGE):
            return True
        if (code := ctypes.get_errno()) not in (errno.EINVAL, errno.ENOSYS):
            raise OSError(code, os.strerror(code))
    new.replace(path)
    return False


def sync_directory(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def _own_folder(machine: Machine, name: str) -> Path:
    machine.own_directory.parent.mkdir(0o755, parents=True, exist_ok=True)
    for folder in (machine.own_directory, machine.own_directory / name):
        folder.mkdir(0o700, exist_ok=True)
    return machine.own_directory / name


def _back_up(machine: Machine, name: str, data: bytes) -> None:
    """Keep the first version of a file, and its newest ones."""
    folder = _own_folder(machine, quote(os.fsencode(name), safe="").replace("%2F", "_")[1:200])
    earlier = sorted(folder.glob("[0-9]*"))
    if earlier and earlier[-1].read_bytes() == data:
        return
    number = int(earlier[-1].name[:6]) + 1 if earlier else 1
    write(folder / f"{number:06}-{machine.now():%Y%m%dT%H%M%SZ}", data)
    for outdated in earlier[1 : 1 - BACKUPS_KEPT]:
        outdated.unlink()


class Receipts:
    """The times at which entries were restored, because a restored entry has no marker."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._folder = machine.own_directory / "released"

    def job_ids(self) -> list[str]:
        return (
            sorted(it.name for it in self._folder.glob("[!.]*"))
            if os.access(self._folder, os.R_OK)
            else []
        )

    def time_of(self, job_id: str) -> datetime | None:
        try:
            return datetime.fromisoformat((self._folder / job_id).read_text("ascii"))
        except (FileNotFoundError, ValueError):
            return None

    def store(self, job_id: str, at: datetime) -> None:
        write(_own_folder(self._machine, self._folder.name) / job_id, at.isoformat().encode())

    def delete(self, job_id: str) -> None:
        (self._folder / job_id).unlink(missing_ok=True)
