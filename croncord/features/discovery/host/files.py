"""Changes files so that a crash, a full disk or another writer loses nothing.

A crontab is replaced by exchanging it with a *staged* file. The staged file then holds the version
that was displaced, which shows whether another writer came first. Its name has all that is needed
to make that check after a crash.
"""

import ctypes
import errno
import fcntl
import os
import re
import signal
import stat
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import quote

import msgspec

from croncord.features.discovery.host import RECEIPTS, stored_time
from croncord.features.discovery.host.machine import Machine, short_digest
from croncord.features.discovery.messages import LAPSES_MAX, Lapse
from croncord.features.imports.crontab.host_files import BYTES_MAX
from croncord.text.os_errors import os_error_text

BACKUPS_KEPT: Final = 20
_AT_FDCWD: Final = -100
_RENAME_EXCHANGE: Final = 2
_STAGED: Final = ".croncord_"
"""cron ignores a name that starts with a dot."""
_JOB_ID: Final = re.compile(r"[\w-]{1,64}", re.ASCII)
_OF_CONTENT: Final = frozenset({"security.ima", "security.evm"})
"""Attributes that the kernel computes from a file's content."""

OnChange = Callable[[str, bytes, datetime], None]
"""Gets the name of a replaced file, its earlier content, and the time of the change."""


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
        self.reason = reason
        self.seconds = seconds


class Unfinished(Exception):
    """The file may have been changed. `recover` finishes the change."""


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
def locked(machine: Machine) -> Iterator[str]:
    """Wait for any other CronCord process that changes entries, such as one of a killed node.

    Yields why no entry may be changed, if the lock cannot be created. Then no process holds it.
    """
    try:
        folder = own_folder(machine, "released")
        fault = ""
    except OSError as error:
        fault = f"cannot create {machine.own_directory} for backups: {os_error_text(error)}"
    if fault:
        yield fault
        return
    # Only root can open this directory, so no other user can hold the lock.
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield ""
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
    machine: Machine,
    name: str,
    old: Snapshot,
    data: bytes,
    *,
    check: Callable[[], None],
    on_change: OnChange,
) -> None:
    """Replace a crontab if it is still `old`. `check` is called last, and may raise NotNow.

    Raises NotNow or OSError if nothing was changed, and otherwise Unfinished.
    """
    path = machine.path(name)
    busy = NotNow(f"another program is changing {name}", 2)
    _back_up(machine, name, old.data)
    staged = path.with_name(f"{_STAGED}{short_digest(name)}")
    try:
        with _created(staged, data) as descriptor:
            _copy_attributes(path, old.status, descriptor)
        # A file server may have another clock.
        offset = machine.now().timestamp() - _touch(staged, old.status)
        complete = f"{staged.name}_{short_digest(old.data)}_{short_digest(data)}_{offset:.3f}"
        staged = staged.replace(path.with_name(complete))
        # NFS reports a writer for every file, even for the staged one.
        is_open = _is_open_for_writing(path) and not _is_open_for_writing(staged)
        if is_open or not read(path).is_same(old):
            raise busy
        check()
        is_exchanged = _exchange(staged, path)
    except (OSError, NotNow):
        _discard(staged)
        raise
    try:
        if not is_exchanged:
            on_change(name, old.data, _changed_at(path, offset))
            sync_directory(path.parent)
        elif not _settle(machine, name, staged, on_change, old):
            raise busy
    except OSError as error:
        raise Unfinished(os_error_text(error)) from None


def recover(machine: Machine, names: Collection[str], on_change: OnChange) -> dict[str, str]:
    """Finish the interrupted changes of crontabs. Return each such file, with any error."""
    by_digest = {short_digest(it): it for it in names}
    found = {}
    for folder in {machine.path(it).parent for it in names}:
        for staged in sorted(folder.glob(f"{_STAGED}*")):
            _, digest, *versions = staged.name.split("_")
            if (name := by_digest.get(digest)) is None:
                continue
            found[name] = ""
            try:
                if versions:
                    _settle(machine, name, staged, on_change)
                else:
                    _discard(staged)
            except OSError as error:
                found[name] = os_error_text(error)
    return found


def _settle(
    machine: Machine, name: str, staged: Path, on_change: OnChange, old: Snapshot | None = None
) -> bool:
    """Remove a staged file, and return whether the change is in place.

    The change is undone if it has displaced another writer's work. Raises OSError.
    """
    path = machine.path(name)
    before, after, offset = staged.name.split("_")[2:]
    is_open = _is_open_for_writing(staged)
    other = Snapshot(staged.read_bytes(), staged.stat())
    is_displaced = short_digest(other.data) != after
    is_expected = other.is_same(old) if old else short_digest(other.data) == before
    if is_displaced and (is_open or not is_expected) and short_digest(path.read_bytes()) == after:
        if not _exchange(staged, path):
            return False
        other = Snapshot(staged.read_bytes(), staged.stat())
        is_expected = False
        is_displaced = short_digest(other.data) != after
    if not is_displaced:
        _discard(staged)
        return False
    sync_directory(path.parent)
    if not is_expected:  # two other versions have crossed, and only one can stay
        _back_up(machine, name, other.data)
        staged.unlink()
        raise OSError("several programs changed it at once; the backups have each version")
    on_change(name, other.data, _changed_at(staged, float(offset)))
    staged.unlink()
    return True


def _discard(staged: Path) -> None:
    with suppress(OSError):  # it is harmless, and `recover` tries again
        staged.unlink()


def _changed_at(renamed: Path, offset: float) -> datetime:
    """Return when a file was renamed. A clock reading would also count a stall after that."""
    return datetime.fromtimestamp(renamed.stat().st_ctime + offset, UTC)


def _is_open_for_writing(path: Path) -> bool:
    """Whether a writer such as `>>` could still add a line, which a replacement would lose."""
    if not hasattr(fcntl, "F_SETLEASE"):
        return False
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    try:
        # A writer that arrives during the lease causes a signal, and SIGIO would end the process.
        fcntl.fcntl(descriptor, fcntl.F_SETSIG, signal.SIGURG)
        fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_RDLCK)
    except OSError as error:  # any other error means that the file system has no leases
        return error.errno == errno.EAGAIN
    finally:
        os.close(descriptor)
    return False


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
    wanted = _attributes(path)
    present = _attributes(descriptor)
    for name in present.keys() - wanted.keys():
        os.removexattr(descriptor, name)
    # An ACL comes last, because it can remove the write permission that `user.` attributes need.
    for name in sorted(wanted, key=lambda it: it.startswith("system.")):
        if present.get(name) != wanted[name]:
            os.setxattr(descriptor, name, wanted[name])
    os.fchmod(descriptor, stat.S_IMODE(status.st_mode))


def _touch(path: Path, old: os.stat_result) -> float:
    """Give a file a new modification time, and return the time on the file system's clock."""
    os.utime(path)
    now = path.stat().st_mtime
    if int(now) == int(old.st_mtime):  # cron compares whole seconds
        os.utime(path, (now + 1, now + 1))
    return now


def _attributes(file: Path | int) -> dict[str, bytes]:
    try:
        names = os.listxattr(file) if hasattr(os, "listxattr") else []
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        return {}
    return {it: os.getxattr(file, it) for it in names if it not in _OF_CONTENT}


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


def own_folder(machine: Machine, name: str) -> Path:
    machine.own_directory.parent.mkdir(0o755, parents=True, exist_ok=True)
    for folder in (machine.own_directory, machine.own_directory / name):
        folder.mkdir(0o700, exist_ok=True)
    return machine.own_directory / name


def _back_up(machine: Machine, name: str, data: bytes) -> None:
    """Keep the first version of a file, and its newest ones."""
    folder = own_folder(machine, quote(os.fsencode(name), safe="").replace("%2F", "_")[1:200])
    earlier = sorted(folder.glob("[0-9]" * 6 + "-*Z"))
    if earlier and earlier[-1].read_bytes() == data:
        return
    number = int(earlier[-1].name[:6]) + 1 if earlier else 1
    write(folder / f"{number:06}-{machine.now():%Y%m%dT%H%M%SZ}", data)
    for outdated in earlier[1 : 2 - BACKUPS_KEPT]:
        outdated.unlink()


class Receipts:
    """The times at which entries were restored, because a restored entry has no marker."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._folder = machine.path(RECEIPTS)

    def job_ids(self) -> list[str]:
        is_readable = os.access(self._folder, os.R_OK)
        names = (it.name for it in self._folder.glob("*")) if is_readable else ()
        return sorted(filter(_JOB_ID.fullmatch, names))

    def time_of(self, job_id: str) -> datetime | None:
        return stored_time(self._folder / job_id)

    def store(self, job_id: str, at: datetime) -> None:
        own_folder(self._machine, self._folder.name)
        if self._machine.is_local:
            self._unreported_file(job_id).touch(0o600)
            for folder in (self._folder.parent, self._folder):
                folder.chmod(0o711)  # the node may no longer be root
        write(self._folder / job_id, at.isoformat().encode(), 0o644)

    def is_unreported(self, job_id: str) -> bool:
        """Whether the cluster has yet to learn of a local release."""
        return self._unreported_file(job_id).exists()

    def set_reported(self, job_id: str) -> None:
        self._unreported_file(job_id).unlink(missing_ok=True)

    def lapses(self, job_id: str) -> tuple[Lapse, ...]:
        try:
            data = self._lapse_file(job_id).read_bytes()
            return msgspec.json.decode(data, type=tuple[Lapse, ...])
        except (FileNotFoundError, NotADirectoryError, PermissionError, msgspec.DecodeError):
            return ()

    def add_lapse(self, job_id: str, since: datetime, until: datetime) -> None:
        """Record a lapse, or extend it if the timer has still not run."""
        lapses = dict(self.lapses(job_id)) | {since: until}
        write(self._lapse_file(job_id), msgspec.json.encode(list(lapses.items())[-LAPSES_MAX:]))

    def delete(self, job_id: str) -> None:
        self._lapse_file(job_id).unlink(missing_ok=True)
        (self._folder / job_id).unlink(missing_ok=True)
        self.set_reported(job_id)

    def _unreported_file(self, job_id: str) -> Path:
        return self._folder / f"{job_id}.unreported"

    def _lapse_file(self, job_id: str) -> Path:
        return self._folder / f"{job_id}.lapses"
