"""Emergency disk space: a reserve file that is deleted when the disk is full.

Deleting it lets essential writes succeed. It is recreated when space is available. A node has one
reserve for its Raft log and metadata, and a smaller one for deletions, which also need space
because LMDB is copy-on-write.
"""

import contextlib
import fcntl
import logging
import os
import struct
from pathlib import Path
from typing import Final

NODE_BYTES: Final = 16 * 1024 * 1024
DELETION_BYTES: Final = 1024 * 1024
_SHARE: Final = 8
"""The reserve is created only if this multiple of its size is free."""
_GET_FLAGS: Final = 0x80086601
_SET_FLAGS: Final = 0x40086602
_NO_COPY: Final = 0x00800000
"""FS_IOC_GETFLAGS, FS_IOC_SETFLAGS and FS_NOCOW_FL of linux/fs.h."""
_FLAGS = struct.Struct("l")
_log = logging.getLogger(__name__)


class Reserve:
    """The file `reserve` in a directory. Any thread may call its methods."""

    def __init__(self, directory: Path, size: int) -> None:
        self._path = directory / "reserve"
        self._size = size

    def take(self) -> None:
        """Create the file if it is missing and there is enough space."""
        if self._path.exists() or free_bytes(self._path.parent) < _SHARE * self._size:
            return
        try:
            # Write real data, because some file systems account for space only when it is used.
            self._path.touch(mode=0o600)
            self._path.write_bytes(os.urandom(self._size))
        except OSError as error:
            _log.warning("cannot reserve emergency disk space: %s", error)
            self._path.unlink(missing_ok=True)

    def give_up(self) -> bool:
        """Delete the file and return whether it existed."""
        try:
            self._path.unlink()
        except FileNotFoundError:
            return False
        return True


def free_bytes(directory: Path) -> int:
    stats = os.statvfs(directory)
    return stats.f_frsize * stats.f_bavail


def overwrite_in_place(descriptor: int) -> None:
    """Disable copy-on-write for a new, empty file, so that overwrites on btrfs need no space."""
    with contextlib.suppress(OSError):  # this file system has no such flag
        (flags,) = _FLAGS.unpack(fcntl.ioctl(descriptor, _GET_FLAGS, _FLAGS.pack(0)))
        fcntl.ioctl(descriptor, _SET_FLAGS, _FLAGS.pack(flags | _NO_COPY))
