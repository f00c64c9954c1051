"""The agent's write-ahead journal, which prevents duplicate starts after a crash.

A note is durable before the action: `claiming` before a claim is proposed, `starting` before a
script is started. After a restart, a run assigned to this node is handled by its note:

- `claiming`: it was not started and may be started now.
- `starting`: ask the runner. If the runner does not know it, it was not started, unless the host
  has rebooted since; then the run is lost.
- `unknown`: it may or may not have run, so it is lost.
- No note: the leader claimed it for this node, and such runs start without a note. If the runner
  does not know it, it was not started.

The runner's directories are not synced. After a reboot, or if the notes are missing or the disk was
rolled back, the node therefore first writes `unknown` for its active runs that may have started
without a trace. The line `whole` records that step and is valid until the next reboot.

The file has one line per note, such as `claiming RUN ATTEMPT`. The last line for an attempt wins,
and `done` removes it. Notes after a line `boot ID` were written under that boot ID. A torn last
line was never acknowledged and is ignored.
"""

import asyncio
import logging
from collections.abc import Iterable, Sequence
from enum import StrEnum
from pathlib import Path
from typing import Final, Protocol

from croncord.errors import StoreError
from croncord.protocol.ports import LogKey
from croncord.storage.append_file import AppendFile

REWRITE_BYTES: Final = 1024 * 1024
"""After growing by this much, the file is rewritten without the finished attempts."""


class Note(StrEnum):
    """The action that the node was about to take."""

    CLAIMING = "claiming"
    STARTING = "starting"
    UNKNOWN = "unknown"


_DONE = "done"
_WHOLE = "whole"
_BOOT = "boot"
_log = logging.getLogger(__name__)


class AgentJournal(Protocol):
    """Storage for the agent's notes."""

    @property
    def is_whole(self) -> bool:
        """Whether a run that has no note and is unknown to the runner was never started."""

    async def make_whole(self, unknown: Sequence[LogKey]) -> None:
        """Mark these attempts as `unknown` and the journal as complete. Raises StoreError."""

    def note(self, key: LogKey) -> Note | None:
        """Return the latest note for an attempt."""

    def is_of_this_boot(self, key: LogKey) -> bool:
        """Check whether the attempt's note was written since the last reboot."""

    async def write(self, note: Note, keys: Sequence[LogKey]) -> None:
        """Write a note for each attempt durably. Raises StoreError."""

    async def forget(self, keys: Iterable[LogKey]) -> None:
        """Remove notes. It is harmless if a crash undoes this."""

    def keys(self) -> list[LogKey]:
        """Return all attempts that have a note."""


class FileJournal:
    """File-backed journal. Calls made during a flush share the next one."""

    def __init__(self, path: Path, *, boot: str = "") -> None:
        """`boot` is the host's boot ID; empty if it is unknown."""
        self._path = path
        self._boot = boot
        self._notes: dict[LogKey, Note] = {}
        self._earlier: set[LogKey] = set()
        """Attempts whose note may predate the last reboot."""
        self.is_whole = False
        self._unwritten: list[str] = []
        self._writing = asyncio.Lock()
        self._next_flush: asyncio.Task[None] | None = None
        self._file = AppendFile(path)
        self._grown_bytes = 0

    def open(self) -> None:
        """Load and compact the file. Blocks. Raises StoreError."""
        try:
            self._path.parent.mkdir(parents=True, exist_ok=True)
            if self._path.exists():
                self._read(self._path.read_bytes())
            self._rewrite(self._text())
        except OSError as error:
            raise self._store_error(error) from error

    def close(self) -> None:
        self._file.close()

    def note(self, key: LogKey) -> Note | None:
        """Return the latest note for an attempt."""
        return self._notes.get(key)

    def is_of_this_boot(self, key: LogKey) -> bool:
        """Check whether the attempt's note was written since the last reboot."""
        return key not in self._earlier

    def keys(self) -> list[LogKey]:
        """Return all attempts that have a note."""
        return list(self._notes)

    async def make_whole(self, unknown: Sequence[LogKey]) -> None:
        """Mark these attempts as `unknown` and the journal as complete. Raises StoreError."""
        await self.write(Note.UNKNOWN, unknown)
        await self._write_lines([f"{_WHOLE}\n"])

    async def write(self, note: Note, keys: Sequence[LogKey]) -> None:
        """Write a note for each attempt durably. Raises StoreError."""
        await self._write_lines([_line(note, key) for key in keys])

    async def _write_lines(self, lines: Sequence[str]) -> None:
        self._unwritten += lines
        if self._next_flush is None:
            self._next_flush = asyncio.create_task(self._flush())
        await asyncio.shield(self._next_flush)

    async def forget(self, keys: Iterable[LogKey]) -> None:
        """Remove notes. The removal is written with the next note."""
        for key in keys:
            if self._notes.pop(key, None) is not None:
                self._unwritten.append(_line(_DONE, key))

    async def _flush(self) -> None:
        async with self._writing:
            self._next_flush = None  # later callers need another flush
            lines, self._unwritten = self._unwritten, []
            text = "".join(lines)
            whole = self._text() + text
            try:
                await asyncio.to_thread(self._keep, text, whole)
            except OSError as error:
                raise self._store_error(error) from error
            for line in lines:  # before the next flush, which may rewrite the file
                self._take(line, is_present=True)

    def _keep(self, text: str, whole: str) -> None:
        """Append `text`, or rewrite the file if it has grown too much or the append fails."""
        if self._grown_bytes <= REWRITE_BYTES:
            try:
                self._file.append(text.encode())
            except OSError as error:
                # The file's contents are unknown after a failed flush, so stop appending to it.
                _log.info("rewriting %s after a failed write: %s", self._path, error)
            else:
                self._grown_bytes += len(text)
                return
        self._rewrite(whole)

    def _rewrite(self, text: str) -> None:
        self._file.rewrite([text.encode()])
        self._grown_bytes = 0

    def _text(self) -> str:
        earlier = [_line(note, key) for key, note in self._notes.items() if key in self._earlier]
        present = [
            _line(note, key) for key, note in self._notes.items() if key not in self._earlier
        ]
        whole = [f"{_WHOLE}\n"] if self.is_whole else []
        return "".join([*earlier, f"{_BOOT} {self._boot}\n", *present, *whole])

    def _read(self, data: bytes) -> None:
        whole = data[: data.rfind(b"\n") + 1].decode("ascii", errors="replace")
        is_present = False
        for line in whole.splitlines():
            words = line.split(" ")
            if words[0] == _BOOT:
                is_present = words[1:] == [self._boot] != [""]
            self._take(line, is_present=is_present)

    def _take(self, line: str, *, is_present: bool) -> None:
        words = line.split()
        self.is_whole |= is_present and words == [_WHOLE]
        if len(words) != 3 or not words[2].isdigit():
            return
        key = LogKey(words[1], int(words[2]))
        if words[0] == _DONE:
            self._notes.pop(key, None)
        elif words[0] in set(Note):
            self._notes[key] = Note(words[0])
            (self._earlier.discard if is_present else self._earlier.add)(key)

    def _store_error(self, error: OSError) -> StoreError:
        return StoreError(
            f"cannot write the record of started runs to {self._path}: {error.strerror}",
            hint="Free up space on that disk or repair it. Until then, this node starts no runs.",
        )


def _line(word: str, key: LogKey) -> str:
    return f"{word} {key.run_id} {key.attempt}\n"
