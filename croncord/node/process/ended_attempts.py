"""Local attempts that ended before the cluster knew them. They wait on disk, not in memory.

Each has a synced directory in `RUNS/ended`, with only its `Conclusion`, log and packed artifacts.

A power failure can still lose a run that ended in the last half minute, if it had been reported as
running or the daemon was stopped.
"""

import logging
import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

import msgspec

from croncord.node.process.launch_spec import directory_name, key_of, new_files_directory
from croncord.node.process.run_directories import RunDirectories
from croncord.node.process.supervision import Conclusion, Spool
from croncord.node.shim import rundir
from croncord.protocol.log_frames import encode_gap, gap_bytes
from croncord.protocol.ports import LogKey
from croncord.storage.disk_reserve import Reserve, free_bytes
from croncord.storage.private_file import sync_directory, write_private

log = logging.getLogger(__name__)

BYTES_MAX: Final = 256 * 1024 * 1024
RESERVED_BYTES: Final = 4 * 1024 * 1024
_START_BYTES: Final = 256 * 1024
_BLOCK_BYTES: Final = 4096


class EndedAttempts:
    """The methods block. Make one change at a time."""

    def __init__(self, runs: Path) -> None:
        self._runs = runs
        self.directories = RunDirectories(runs)
        self.root = runs / "ended"
        self.unsaved: dict[LogKey, Conclusion] = {}
        """Those that the disk has rejected. Their run directories stay."""
        self._bytes = BYTES_MAX
        """At least the size of what can be dropped. `trim` measures it."""
        self._reserve = Reserve(self.root, RESERVED_BYTES)

    def __contains__(self, key: LogKey) -> bool:
        return key in self.unsaved or os.access(f"{self.root}/{directory_name(key)}", os.F_OK)

    def __iter__(self) -> Iterator[LogKey]:
        yield from tuple(self.unsaved)
        with suppress(FileNotFoundError), os.scandir(self.root) as entries:
            yield from filter(None, (key_of(it.name) for it in entries))

    def directory(self, key: LogKey) -> Path:
        return self.directories.of(key) if key in self.unsaved else self.root / directory_name(key)

    def conclusion(self, key: LogKey) -> Conclusion:
        """Read it. Raises OSError, msgspec.DecodeError."""
        if key in self.unsaved:
            return self.unsaved[key]
        with open(self.directory(key) / rundir.CONCLUSION, "rb", opener=rundir.open_file) as file:
            return msgspec.json.decode(file.read(), type=Conclusion)

    def add(self, key: LogKey, conclusion: Conclusion) -> None:
        """Unless it is `unsaved` afterwards, its run directory may be removed."""
        source = self.directories.of(key)
        artifacts = (rundir.CONTENTS, rundir.PACKED) if (source / rundir.PACKED).exists() else ()
        draft = None
        try:
            self.root.mkdir(mode=0o700, exist_ok=True)
            draft = new_files_directory(self._runs, key, self.root.name)
            for name in (rundir.SPOOL, *artifacts):
                os.link(source / name, draft / name, follow_symlinks=False)
                with open(draft / name, "rb", opener=rundir.open_file) as file:
                    os.fsync(file)
            write_private(draft / rundir.CONCLUSION, msgspec.json.encode(conclusion))
            draft.rename(self.directory(key))
            sync_directory(self.root)
        except OSError as error:
            log.warning("cannot store the result of run %s on disk: %s", key.run_id, error)
            self.unsaved[key] = conclusion
            if draft is not None:
                shutil.rmtree(draft, ignore_errors=True)
        self._bytes += self._size(key)

    def rename(self, key: LogKey, new: LogKey) -> None:
        directory = self.directory(key)
        if directory.exists():
            directory.rename(directory.with_name(directory_name(new)))
            sync_directory(directory.parent)
        if key in self.unsaved:
            self.unsaved[new] = self.unsaved.pop(key)

    def remove(self, key: LogKey) -> None:
        self.unsaved.pop(key, None)
        if key in self:
            shutil.rmtree(self.directory(key), ignore_errors=True)

    def keep_room(self) -> None:
        """Reserve space for run directories, or release it if a start needs it."""
        with suppress(OSError):  # the start reports it
            if free_bytes(self._runs) < _START_BYTES:
                self._reserve.give_up()
            else:
                self.root.mkdir(mode=0o700, exist_ok=True)
                self._reserve.take()

    def trim(self, is_in_use: Callable[[LogKey], bool]) -> None:
        """Drop the oldest logs and artifacts beyond `BYTES_MAX`, those of successes first."""
        if self._bytes > BYTES_MAX:
            self._bytes = sum(map(self._size, self))
        if self._bytes <= BYTES_MAX:
            return
        for key in sorted(filter(self._size, self), key=lambda it: (self._has_failed(it), it)):
            if self._bytes <= BYTES_MAX * 0.95:  # spares the next runs this scan
                break
            if not is_in_use(key):
                self._bytes -= self._size(key)
                try:
                    _drop(self.directory(key))
                except OSError as error:
                    log.warning("cannot drop the log of run %s: %s", key.run_id, error)

    def _has_failed(self, key: LogKey) -> bool:
        try:
            end = self.conclusion(key).end
        except (OSError, msgspec.DecodeError):  # its delivery reports that
            return False
        return (
            end.has_failure_text or bool(end.fault) or (end.outcome, end.exit_code) != ("exited", 0)
        )

    def _size(self, key: LogKey) -> int:
        """Return the bytes of the log and artifacts, or 0 if dropping them gains nothing."""
        size = 0
        for name in (rundir.SPOOL, rundir.CONTENTS):
            with suppress(OSError):
                size += (self.directory(key) / name).stat().st_size
        return size if size > _BLOCK_BYTES else 0


def _drop(directory: Path) -> None:
    at = missing = 0
    with closing(Spool(directory)) as spool:
        while data := spool.read(at):
            at += len(data)
            missing += sum(
                len(it.payload) if it.is_output else gap_bytes(it) for it in spool.frames
            )
    os.close(rundir.create_file(f"{directory}/{rundir.DROPPED}"))
    (directory / rundir.CONTENTS).unlink(missing_ok=True)
    write_private(directory / rundir.SPOOL, encode_gap(missing, 0) if missing else b"")
