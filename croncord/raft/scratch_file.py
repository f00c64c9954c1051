"""An unnamed file for the parts of the replicated state that are rarely read: old job versions.

Nothing in it has to survive the process, so it is never synced. The node rebuilds it from the snapshot
and the journal at each start, and the kernel frees it when the process ends, however that happens.

The file consists of slots whose sizes are powers of two. A slot is reused once nothing refers to it:
neither the state, nor a copy of the state that a snapshot or a backup is still reading. The file
therefore grows with the amount of data, not with the number of changes.

The file has no name, so `df` counts more than `du`. If the disk has less than 128 MiB free, the node
keeps the versions in memory.
"""

import logging
import os
import tempfile
import weakref
from collections import defaultdict
from pathlib import Path
from typing import Final

from croncord.state.tables.packed_table import Stored
from croncord.storage.disk_reserve import NODE_BYTES, free_bytes

FREE_BYTES_MIN: Final = 8 * NODE_BYTES
"""The last space on a disk is left to the journal and the emergency reserve."""
_SLOT_BYTES_MIN: Final = 512
_log = logging.getLogger(__name__)


def _slot_bytes(length: int) -> int:
    return max(_SLOT_BYTES_MIN, 1 << (length - 1).bit_length())


class _SlotFile:
    """The open file and its unused slots. It is closed when no `Slot` refers to it."""

    def __init__(self, directory: Path) -> None:
        with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
            self.descriptor = os.dup(file.fileno())
        weakref.finalize(self, os.close, self.descriptor).atexit = False
        self.end = 0
        self.unused: defaultdict[int, list[int]] = defaultdict(list)
        """Offsets by slot size. Any thread appends; only the thread that stores removes."""


class Slot(Stored):
    """A part of the file that is reserved for as long as this object exists."""

    __slots__ = ("_file", "_length", "_offset")

    def __init__(self, file: _SlotFile, length: int) -> None:
        self._file = file
        self._length = length
        size = _slot_bytes(length)
        if unused := file.unused[size]:
            self._offset = unused.pop()
        else:
            self._offset = file.end
            file.end += size

    def __del__(self) -> None:
        self._file.unused[_slot_bytes(self._length)].append(self._offset)

    def write(self, data: bytes) -> None:
        """Fill the slot. Raises OSError."""
        written = 0
        while written < len(data):
            written += os.pwrite(self._file.descriptor, data[written:], self._offset + written)

    def read(self) -> bytes:
        """Return the slot's contents. Raises OSError."""
        return os.pread(self._file.descriptor, self._length, self._offset)


class ScratchFile:
    """The storage of one `ClusterState`. The file is created when it is first needed."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._file: _SlotFile | None = None
        self._has_warned = False

    def store(self, data: bytes) -> Slot | bytes:
        """Move bytes to the file. If the disk is nearly full or fails, return them instead."""
        try:
            if free_bytes(self._directory) < FREE_BYTES_MIN + len(data):
                self._warn("the disk is nearly full")
                return data
            self._file = self._file or _SlotFile(self._directory)
            slot = Slot(self._file, len(data))
            slot.write(data)
        except OSError as error:
            self._warn(str(error))
            return data
        return slot

    def _warn(self, reason: str) -> None:
        if not self._has_warned:
            self._has_warned = True
            _log.warning(
                "cannot store old job versions in %s (%s); keeping them in memory",
                self._directory,
                reason,
            )
