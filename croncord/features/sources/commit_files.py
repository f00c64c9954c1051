"""The files of a fetched commit, read from the pipes of `git cat-file --batch`."""

from dataclasses import dataclass
from datetime import datetime
from typing import IO, Final, NamedTuple

from croncord.jobfiles.reader import FileError

_SYMBOLIC_LINK: Final = b"120000"
_LINK_MODES: Final = (_SYMBOLIC_LINK, b"160000")
_TARGET_BYTES_MAX: Final = 4096
_LFS_POINTER: Final = b"version https://git-lfs.github.com/spec/"


class DamagedObject(Exception):
    """Git cannot return a file of the commit."""


@dataclass(frozen=True)
class Commit:
    id: str
    subject: str
    at: datetime


class TreeEntry(NamedTuple):
    mode: bytes
    object_id: bytes
    size: int


class CommitFiles:
    """All files of a commit, as `jobfiles.tree.read_tree` takes them. It reports a wrong path."""

    def __init__(
        self,
        commit: Commit,
        entries: dict[str, TreeEntry],
        pipes: tuple[IO[bytes], IO[bytes]],
        file_bytes_max: int,
    ) -> None:
        self.commit = commit
        self.entries = entries
        self.links = {path for path, it in self.entries.items() if it.mode in _LINK_MODES}
        """Symbolic links and submodules."""
        self.paths = [path for path in self.entries if path not in self.links]
        self.file_bytes_max = file_bytes_max
        self._requests, self._responses = pipes
        self.descriptors = self._requests.fileno(), self._responses.fileno()

    def read(self, path: str) -> bytes:
        """Return one of `paths`. This blocks.

        Raises FileError to reject this file, and DamagedObject if reading cannot continue.
        """
        entry = self.entries[path]
        if entry.size > self.file_bytes_max:
            raise FileError(
                f"is larger than {self.file_bytes_max / 2**20:g} MiB", hint="Split the file."
            )
        data = self._read_object(entry)
        if data.startswith(_LFS_POINTER):
            raise FileError("is stored in Git LFS", hint="Commit it as a regular file.")
        return data

    def link_target(self, path: str) -> str | None:
        """Return the target of one of `links`; None for a submodule. This blocks."""
        entry = self.entries[path]
        if entry.mode != _SYMBOLIC_LINK or entry.size > _TARGET_BYTES_MAX:
            return None
        return self._read_object(entry).decode(errors="backslashreplace")

    def _read_object(self, entry: TreeEntry) -> bytes:
        try:
            self._requests.write(entry.object_id + b"\n")
            self._requests.flush()
        except BrokenPipeError:
            raise DamagedObject from None
        if self._responses.readline() == b"%b blob %d\n" % (entry.object_id, entry.size):
            data = self._responses.read(entry.size + 1)
            if len(data) > entry.size:
                return data[:-1]
        raise DamagedObject
