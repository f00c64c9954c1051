"""The status of a check's inputs. The subprocess records it, and the daemon takes it again."""

import os
import stat
from hashlib import blake2b
from typing import Final, NamedTuple

import msgspec

from croncord.config.systemctl import run_systemctl
from croncord.protocol.systemd_units import ENVIRONMENT

RECORDING_VARIABLE: Final = "CRONCORD_RECORD_INPUTS"
"""Asks the subprocess for a `RecordedReply`. After an upgrade, an older daemon may have started it."""
PROCESSES: Final = b"/proc/"
_SYSTEMCTL_SECONDS: Final = 2
_ACTIVE_TIMERS: Final = "list-units --type=timer --state=active --plain --no-legend --full"


class Status(NamedTuple):
    """What differs after a change of a file. Unlike the modification time, no program can set it."""

    identity: tuple[int, ...]
    changed_ns: int = 0


def status_of(path: bytes) -> Status:
    """Return the status of a file, and of the link that leads to it.

    A directory's entries count only if the path ends with a slash, because `/run` changes often.
    """
    try:
        # A process's files get new inodes when the kernel needs memory, unlike their targets.
        own = os.stat(path, follow_symlinks=path.startswith(PROCESSES))  # noqa: PTH116 - a Path would drop the slash
    except OSError as error:
        return Status((error.errno or 0,))
    status = _status(own, is_listed=path.endswith(b"/"))
    if not stat.S_ISLNK(own.st_mode):
        return status
    try:
        target = _status(os.stat(path), is_listed=False)  # noqa: PTH116 - as above
    except OSError as error:
        target = Status((error.errno or 0,))
    return Status(status.identity + target.identity, max(status.changed_ns, target.changed_ns))


def _status(found: os.stat_result, *, is_listed: bool) -> Status:
    identity = (found.st_dev, found.st_ino, found.st_mode, found.st_uid, found.st_gid)
    if not (is_listed or stat.S_ISREG(found.st_mode) or stat.S_ISLNK(found.st_mode)):
        return Status(identity)
    content = (found.st_size, found.st_mtime_ns, found.st_ctime_ns)
    return Status(identity + content, found.st_ctime_ns)


def digest_of(statuses: list[Status]) -> bytes:
    return blake2b(repr(statuses).encode(), digest_size=16).digest()


def active_timers() -> list[str]:
    """Ask systemd, because starting or stopping a timer changes no file. Raises OSError."""
    text = run_systemctl(
        *_ACTIVE_TIMERS.split(), seconds=_SYSTEMCTL_SECONDS, environment=ENVIRONMENT
    )
    return sorted(line.split()[0] for line in text.splitlines() if line.strip())


class Inputs(msgspec.Struct, frozen=True, kw_only=True):
    paths: bytes
    """Separated by NUL bytes, which takes less memory than a list."""
    digest: bytes
    timers: list[str] | None
    """None on a host without systemd."""

    def are_unchanged(self) -> bool:
        """Blocks, for a long time if a file system hangs. Raises OSError if systemctl fails."""
        if digest_of([status_of(it) for it in self.paths.split(b"\0")]) != self.digest:
            return False
        return self.timers is None or self.timers == active_timers()


class RecordedReply(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    reply: bytes
    inputs: Inputs
