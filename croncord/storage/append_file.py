"""A private file that changes durably: by an append, or by an atomic rewrite."""

import os
from collections.abc import Iterable
from pathlib import Path

from croncord.storage.disk_reserve import overwrite_in_place
from croncord.storage.private_file import sync_directory


class AppendFile:
    """All methods block, and raise OSError."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self.descriptor = -1
        self.size = 0
        """Where the next append goes. Reserved space may follow."""

    def append(self, data: bytes) -> None:
        try:
            size = _write(self.descriptor, data, self.size)
            os.fdatasync(self.descriptor)
        except OSError:
            os.ftruncate(self.descriptor, self.size)
            raise
        self.size = size

    def rewrite(self, parts: Iterable[bytes]) -> None:
        draft = self._path.with_suffix(".new")
        size = 0
        file = os.open(draft, os.O_CREAT | os.O_TRUNC | os.O_RDWR, 0o600)
        try:
            overwrite_in_place(file)
            for part in parts:
                size = _write(file, part, size)
            os.fdatasync(file)
            draft.rename(self._path)
        except OSError:
            os.close(file)
            draft.unlink(missing_ok=True)
            raise
        self.close()
        self.descriptor = file
        self.size = size
        sync_directory(self._path.parent)

    def close(self) -> None:
        if self.descriptor >= 0:
            os.close(self.descriptor)
            self.descriptor = -1
            self.size = 0


def _write(file: int, data: bytes, at: int) -> int:
    while data:
        written = os.pwrite(file, data, at)
        data, at = data[written:], at + written
    return at
