"""Finds a usable temporary directory, since `/tmp` may be full or read-only."""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

ROOM_BYTES: Final = 2 * 1024 * 1024
"""A directory with less free space counts as full. This is twice the maximum script size."""

_ROOM_FILES: Final = 32
_VARIABLES: Final = ("TMPDIR", "TEMP", "TMP")
_STANDARD: Final = ("/tmp", "/var/tmp")  # noqa: S108  used only through `tempfile`
SHARED_MEMORY: Final = "/dev/shm"  # noqa: S108  likewise


def usable_temp_dirs(*last_resorts: str) -> Iterator[Path]:
    """Yield the writable temporary directories that are not full, best first. Blocking.

    The order is $TMPDIR, $TEMP, $TMP, /tmp and /var/tmp. The node's last resort is its data directory.
    A job of another Unix user has /dev/shm, and then fails with `start_failed` unless it may enter the
    data directory (`chmod o+x`, which does not let it list or read the node's files).
    """
    named = (os.environ.get(variable, "") for variable in _VARIABLES)
    for name in dict.fromkeys((*named, *_STANDARD, *last_resorts)):
        if name and is_usable(name):
            yield Path(name).resolve()


def is_usable(directory: str) -> bool:
    try:
        room = os.statvfs(directory)
    except OSError:  # missing, or not accessible to this user
        return False
    # A file system without a limit reports a total of 0.
    has_space = not room.f_blocks or room.f_bavail * room.f_frsize >= ROOM_BYTES
    has_inodes = not room.f_files or room.f_favail >= _ROOM_FILES
    return has_space and has_inodes and os.access(f"{directory}/.", os.W_OK)
