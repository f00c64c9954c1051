"""Room on a disk that is full: a file to be given up then, and files that need none to be overwritten.

What must be written is written all the same then. The file is made again when there is room. A node has
one for its journal and its notes, and a smaller one for deletions: LMDB writes changed pages to new
places, so even those need room.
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
"""The reserve is taken only where there is so many times its room."""
_GET_FLAGS, _SET_FLAGS, _NO_COPY = 0x80086601, 0x40086602, 0x00800000
"""FS_IOC_GETFLAGS, FS_IOC_SETFLAGS and FS_NOCOW_FL of linux/fs.h."""
_FLAGS = struct.Struct("l")
_log = logging.getLogger(__name__)


class Reserve:
    """Room in the file `reserve` of a directory. Any thread may call it."""

    def __init__(self, directory: Path, size: int) -> None:
        self._path, self._size = directory / "reserve", size

    def take(self) -> None:
        """Make the file if it is missing and there is room."""
        if self._path.exists() or free_bytes(self._path.parent) < _SHARE * self._size:
            return
        try:
            # Written, not only allocated: some file systems count room when it is used.
            self._path.touch(mode=0o600)
            self._path.write_bytes(os.urandom(self._size))
        except OSError as error:
            _log.warning("cannot reserve emergency disk space: %s", error)
            self._path.unlink(missing_ok=True)

    def give_up(self) -> bool:
        """Remove the file; whether there was one."""
        try:
            self._path.unlink()
        except FileNotFoundError:
            return False
        return True


def free_bytes(directory: Path) -> int:
    """Return how much may still be written to the disk of a directory."""
    room = os.statvfs(directory)
    return room.f_frsize * room.f_bavail


def overwrite_in_place(descriptor: int) -> None:
    """Have btrfs overwrite a new, empty file where it is, which needs no room; others do so anyway."""
    with contextlib.suppress(OSError):  # this file system has no such flag
        (flags,) = _FLAGS.unpack(fcntl.ioctl(descriptor, _GET_FLAGS, _FLAGS.pack(0)))
        fcntl.ioctl(descriptor, _SET_FLAGS, _FLAGS.pack(flags | _NO_COPY))
