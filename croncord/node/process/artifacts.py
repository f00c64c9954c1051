"""Keeps what a script left in `$CRONCORD_FILES`, once it has ended.

The files are packed into the run's directory first and stored from there. So a daemon that is killed
meanwhile goes on with the same bytes in its next life, whatever still writes to the files.

The script's user chooses what lies there, and this program may be root: no link is followed, and of
another user's run only that user's own files are taken.
"""

import asyncio
import hashlib
import json
import os
import stat
from collections.abc import Iterator, Mapping
from datetime import datetime
from pathlib import Path
from typing import IO, Any, Final, NamedTuple

import msgspec

from croncord.domain.runs.record import NO_FILES, LogInfo, RunFiles
from croncord.errors import CronCordError, StoreError
from croncord.node.shim import rundir
from croncord.node.shim.kill import boot_id
from croncord.protocol.artifacts import (
    PART_BYTES_MAX,
    SPECIAL_FILE,
    SYMBOLIC_LINK,
    FullFrames,
    KeptFile,
    LeftOutFile,
    Listing,
)
from croncord.protocol.log_frames import HEADER_BYTES, PAYLOAD_BYTES_MAX
from croncord.protocol.ports import LogKey, OutputBehind, ScriptOutputs
from croncord.text.os_errors import os_error_text

COUNT_MAX: Final = 1000
"""So many files are kept of a run."""
DEPTH_MAX: Final = 32
NAME_BYTES_MAX: Final = 2000
"""Its address fits the first line of a request then, with three characters for each byte."""
NAMED_MAX: Final = 100
"""So many of those that are not kept are in the list of files, and `TOLD_MAX` in the run's row."""
TOLD_MAX: Final = 3

_STORED_AT_ONCE = 4 * (HEADER_BYTES + PAYLOAD_BYTES_MAX)
_CREATE = os.O_CREAT | os.O_WRONLY | os.O_TRUNC
_OPEN = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC


async def keep_files(
    logs: ScriptOutputs, key: LogKey, directory: Path, order: Mapping[str, Any]
) -> tuple[RunFiles, str]:
    """Store what the script left; returns what is known of it, and a sentence for the run's row.

    Repeating it gives the same. The result of a run does not wait for a store that refuses.
    """
    if not _left_something(order.get("files")):  # a daemon of an earlier release gave no directory
        return NO_FILES, ""
    packed = None
    try:
        packed = rundir.read_json(str(directory), rundir.PACKED)
        if packed is None:
            meta = rundir.read_json(str(directory), rundir.META) or {}
            if meta.get("boot") != boot_id():  # files that were written last may be cut short
                raise StoreError("the host rebooted before the artifacts were stored")
            packed = await asyncio.to_thread(_pack, directory, order)
        if not packed["count"] and not packed["left_out"]:
            return NO_FILES, ""
        started_at = datetime.fromtimestamp(order["prepared_ms"] / 1000).astimezone()
        stored = await _store(logs, key, directory / rundir.CONTENTS, started_at)
    except (CronCordError, OSError) as error:
        reason = error.message if isinstance(error, CronCordError) else os_error_text(error)
        lost = max(1, packed["count"] + packed["left_out"]) if packed else 1
        return RunFiles(left_out=lost), f"could not store the run's artifacts: {reason}"
    files = RunFiles(
        count=packed["count"], bytes=packed["bytes"], left_out=packed["left_out"], stored=stored
    )
    return files, packed["told"]


def _left_something(directory: str | None) -> bool:
    if not directory:
        return False
    try:
        with os.scandir(directory) as entries:
            return next(entries, None) is not None
    except OSError:  # the script removed it
        return False


async def _store(logs: ScriptOutputs, key: LogKey, packed: Path, started_at: datetime) -> LogInfo:
    while True:
        try:
            info = await _hand_over(logs, key, packed, started_at)
        except OutputBehind:
            continue
        if info.truncated_bytes or not info.complete:
            await logs.delete([key.files])
            raise StoreError("not enough disk space on the node")
        return info


async def _hand_over(
    logs: ScriptOutputs, key: LogKey, packed: Path, started_at: datetime
) -> LogInfo:
    at = await logs.open(key.files, started_at=started_at)
    descriptor = os.open(packed, os.O_RDONLY)
    try:
        while frames := os.pread(descriptor, _STORED_AT_ONCE, at):
            at = await logs.append(key.files, at, frames)
    finally:
        os.close(descriptor)
    return await logs.close(key.files)


class _Entry(NamedTuple):
    """Something in the directory of files."""

    name: str
    """As it is kept: below that directory."""
    parent: int
    """Descriptor of the directory it lies in."""
    entry: str
    problem: str = ""
    is_empty_directory: bool = False


def _entries(parent: int, before: str = "", depth: int = 1) -> Iterator[_Entry]:
    """Yield everything but directories that have entries, in the order of names."""
    for entry in sorted(os.listdir(parent)):
        # What is no UTF-8 has to be written down all the same: `\xe4` for a byte of Latin-1.
        name = before + os.fsencode(entry).decode(errors="backslashreplace")
        try:
            mode = os.stat(entry, dir_fd=parent, follow_symlinks=False).st_mode
            if not stat.S_ISDIR(mode):
                special = SYMBOLIC_LINK if stat.S_ISLNK(mode) else SPECIAL_FILE
                yield _Entry(name, parent, entry, "" if stat.S_ISREG(mode) else special)
                continue
            directory = os.open(entry, _OPEN | os.O_DIRECTORY, dir_fd=parent)
        except OSError as error:
            yield _Entry(name, parent, entry, os_error_text(error))
            continue
        try:
            if not os.listdir(directory):  # noqa: PTH208  a descriptor
                yield _Entry(name, parent, entry, is_empty_directory=True)
            elif depth < DEPTH_MAX:
                yield from _entries(directory, f"{name}/", depth + 1)
            else:
                yield _Entry(name, parent, entry, f"nested more than {DEPTH_MAX} directories deep")
        finally:
            os.close(directory)


class _LeftOut(Exception):
    """This file is not kept; says why."""


class _Packer:
    """Writes files one after another as frames, all full but the last."""

    def __init__(self, target: IO[bytes], bytes_max: int, uid: int | None) -> None:
        self._target = target
        self._bytes_max = bytes_max
        self._uid = uid
        self._frames = FullFrames()
        self._names: set[str] = set()
        self.files: list[KeptFile] = []
        self.modified_ns: dict[str, int] = {}
        self.empty_directories: list[str] = []
        self.bytes = 0

    def add(self, found: _Entry) -> None:
        """Take a file. Raises _LeftOut, and OSError when there is no room for it."""
        if found.problem:
            raise _LeftOut(found.problem)
        name = found.name.encode()
        if len(name) > NAME_BYTES_MAX or max(map(len, name.split(b"/"))) > PART_BYTES_MAX:
            raise _LeftOut(f"the name is longer than {NAME_BYTES_MAX} bytes")
        if found.name in self._names:
            raise _LeftOut("another artifact has the same name")
        if found.is_empty_directory:
            if len(self.empty_directories) < COUNT_MAX:
                self.empty_directories.append(found.name)
            return
        if len(self.files) == COUNT_MAX:
            raise _LeftOut(f"exceeds the limit of {COUNT_MAX} artifacts per run")
        try:
            source = os.open(found.entry, _OPEN, dir_fd=found.parent)
        except OSError as error:
            raise _LeftOut(os_error_text(error)) from error
        try:
            about = os.fstat(source)
            size, sha256 = self._copy(source, about)
        finally:
            os.close(source)
        self._names.add(found.name)
        executable = bool(about.st_mode & stat.S_IXUSR)
        self.files.append(
            KeptFile(name=found.name, size=size, sha256=sha256, executable=executable)
        )
        self.modified_ns[found.name] = about.st_mtime_ns
        self.bytes += size

    def _copy(self, source: int, about: os.stat_result) -> tuple[int, str]:
        if not stat.S_ISREG(about.st_mode):
            raise _LeftOut(SPECIAL_FILE)
        if self._uid not in (None, about.st_uid):
            raise _LeftOut("owned by another user")
        if self.bytes + about.st_size > self._bytes_max:
            raise _LeftOut(
                f"total artifact size would exceed {self._bytes_max} bytes (limits.files_bytes)"
            )
        digest, size = hashlib.sha256(), 0
        # What is written to it from now on does not count.
        while piece := os.read(source, min(_STORED_AT_ONCE, about.st_size - size)):
            digest.update(piece)
            size += len(piece)
            self.write(piece)
        return size, digest.hexdigest()

    def write(self, data: bytes) -> None:
        """Add bytes."""
        self._target.write(self._frames.add(data))

    def end(self) -> None:
        """Write what is left, and the end frame."""
        self._target.write(self._frames.end())


def _pack(directory: Path, order: Mapping[str, Any]) -> dict[str, Any]:
    """Copy the files into the run's directory; returns what is known of them. Raises OSError."""
    with_content: list[LeftOutFile] = []
    without_content: list[LeftOutFile] = []
    count = 0
    top = os.open(order["files"], _OPEN | os.O_DIRECTORY)
    try:
        place = directory / rundir.CONTENTS
        with os.fdopen(os.open(place, _CREATE, 0o600), "wb") as target:
            packer = _Packer(target, order["files_bytes"], order["uid"])
            for found in _entries(top):
                try:
                    packer.add(found)
                except _LeftOut as reason:
                    count += 1
                    file = LeftOutFile(name=found.name, reason=str(reason))
                    named = with_content if file.had_content else without_content
                    if len(named) < NAMED_MAX:
                        named.append(file)
            left_out = [*with_content, *without_content][:NAMED_MAX]
            listing = Listing(
                files=tuple(packer.files),
                left_out=tuple(left_out),
                modified_ns=packer.modified_ns,
                empty_directories=tuple(packer.empty_directories),
            )
            packer.write(msgspec.json.encode(listing))
            packer.end()
            target.flush()
            os.fsync(target.fileno())
    finally:
        os.close(top)
    packed = {
        "count": len(packer.files),
        "bytes": packer.bytes,
        "left_out": count,
        "told": _told(left_out, count),
    }
    rundir.write_json(str(directory), rundir.PACKED, packed)
    return packed


def _told(left_out: list[LeftOutFile], count: int) -> str:
    """Return what the run's row says of files that are not kept."""
    if not count:
        return ""
    named = "; ".join(
        f"{json.dumps(file.name[:100], ensure_ascii=False)}: {file.reason}"
        for file in left_out[:TOLD_MAX]
    )
    more = f" and {count - TOLD_MAX} more" if count > TOLD_MAX else ""
    files = "1 artifact was" if count == 1 else f"{count} artifacts were"
    return f"{files} not stored ({named}{more})"
