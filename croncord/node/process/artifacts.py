"""Stores a run's artifacts from `$CRONCORD_FILES` after its script has ended.

The files are first packed into the run's directory and stored from there. A daemon that is killed
in between thus resumes with the same bytes, even if something still writes to the files.

The script's user controls the directory and this process may be root. Symbolic links are therefore
never followed, and for another user's run only that user's own files are stored.
"""

import asyncio
import hashlib
import json
import os
import stat
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import IO, Any, Final, NamedTuple

import msgspec

from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.record import NO_FILES, Fault, LogInfo, RunFiles
from croncord.errors import CronCordError, StoreError
from croncord.node.shim import rundir
from croncord.node.shim.kill import boot_id
from croncord.node.shim.order import Order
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
from croncord.text.error_line import shortened
from croncord.text.os_errors import os_error_text

COUNT_MAX: Final = 1000
"""Maximum number of artifacts per run."""
DEPTH_MAX: Final = 32
NAME_BYTES_MAX: Final = 2000
"""Keeps an artifact's URL within the HTTP request line, even if every byte is percent-encoded."""
NAMED_MAX: Final = 100
"""Omitted files named in the artifact listing. The run record names `NAMED_IN_RECORD_MAX` of them."""
NAMED_IN_RECORD_MAX: Final = 3

_STORED_AT_ONCE = 4 * (HEADER_BYTES + PAYLOAD_BYTES_MAX)
_OPEN = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC


class Kept(NamedTuple):
    """What became of a run's artifacts."""

    files: RunFiles = NO_FILES
    note: str = ""
    """Names what was not stored."""
    is_lost: bool = False
    """Whether that includes data, and not only links or sockets."""

    @property
    def fault(self) -> Fault | None:
        if not self.is_lost:
            return None
        return Fault(reason=Reason.ARTIFACT_NOT_STORED, error=shortened(self.note))


async def keep_files(
    logs: ScriptOutputs | None, key: LogKey, directory: Path, order: Order
) -> Kept:
    """Store a run's artifacts.

    Idempotent. The run's result does not wait for a failing store. Without `logs`, it only packs.
    """
    packed = None
    try:
        packed = await pack_files(directory, order)
        if packed is None or not (packed["count"] or packed["left_out"]):
            return Kept()
        started_at = datetime.fromtimestamp(order["prepared_ms"] / 1000).astimezone()
        stored = NO_FILES.stored
        if logs is not None:
            stored = await _store(logs, key, directory / rundir.CONTENTS, started_at)
    except (CronCordError, OSError) as error:
        reason = error.message if isinstance(error, CronCordError) else os_error_text(error)
        lost = max(1, packed["count"] + packed["left_out"]) if packed else 1
        note = f"could not store the run's artifacts: {reason}"
        return Kept(RunFiles(left_out=lost), note, is_lost=True)
    files = RunFiles(
        count=packed["count"], bytes=packed["bytes"], left_out=packed["left_out"], stored=stored
    )
    return Kept(files, packed["told"], is_lost=packed.get("is_lost", False))


async def pack_files(directory: Path, order: Order) -> dict[str, Any] | None:
    """Pack an ended run's artifacts once; return their summary. Raises StoreError, OSError."""
    packed = rundir.read_json(str(directory), rundir.PACKED)
    # A stored order can lack the directory.
    if packed is not None or not _has_artifacts(order.get("files")):
        return packed
    meta = rundir.read_json(str(directory), rundir.META) or {}
    if meta.get("boot") != boot_id():  # the files written last may be truncated
        raise StoreError("the host rebooted before the artifacts were stored")
    return await asyncio.to_thread(_pack, directory, order)


def _has_artifacts(directory: str | None) -> bool:
    if not directory:
        return False
    try:
        with os.scandir(directory) as entries:
            return next(entries, None) is not None
    except (FileNotFoundError, NotADirectoryError):  # the script removed it
        return False


async def _store(logs: ScriptOutputs, key: LogKey, packed: Path, started_at: datetime) -> LogInfo:
    while True:
        try:
            info = await _upload(logs, key, packed, started_at)
        except OutputBehind:
            continue
        if info.truncated_bytes or not info.complete:
            await logs.delete([key.files])
            raise StoreError("not enough disk space on the node")
        return info


async def _upload(logs: ScriptOutputs, key: LogKey, packed: Path, started_at: datetime) -> LogInfo:
    at = await logs.open(key.files, started_at=started_at)
    descriptor = rundir.open_file(str(packed), os.O_RDONLY)
    try:
        while frames := os.pread(descriptor, _STORED_AT_ONCE, at):
            at = await logs.append(key.files, at, frames)
    finally:
        os.close(descriptor)
    return await logs.close(key.files)


class _Entry(NamedTuple):
    """An entry in the artifacts directory."""

    name: str
    """The stored name: the path relative to the artifacts directory."""
    parent: int
    """Descriptor of its parent directory."""
    entry: str
    problem: str = ""
    is_empty_directory: bool = False


def _entries(parent: int, before: str = "", depth: int = 1) -> Iterator[_Entry]:
    """Yield all entries except non-empty directories, sorted by name."""
    for entry in sorted(os.listdir(parent)):
        # Escape bytes that are not UTF-8, such as a Latin-1 byte as `\xe4`.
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
    """A file is omitted; the message says why."""


class _Packer:
    """Concatenates files into frames, all of which are full except the last."""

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
        """Add a file. Raises _LeftOut, or OSError if the disk is full."""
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
            file_stat = os.fstat(source)
            size, sha256 = self._copy(source, file_stat)
        finally:
            os.close(source)
        self._names.add(found.name)
        executable = bool(file_stat.st_mode & stat.S_IXUSR)
        self.files.append(
            KeptFile(name=found.name, size=size, sha256=sha256, executable=executable)
        )
        self.modified_ns[found.name] = file_stat.st_mtime_ns
        self.bytes += size

    def _copy(self, source: int, file_stat: os.stat_result) -> tuple[int, str]:
        if not stat.S_ISREG(file_stat.st_mode):
            raise _LeftOut(SPECIAL_FILE)
        if self._uid not in (None, file_stat.st_uid):
            raise _LeftOut("owned by another user")
        if self.bytes + file_stat.st_size > self._bytes_max:
            raise _LeftOut(
                f"total artifact size would exceed {self._bytes_max} bytes (limits.files_bytes)"
            )
        digest = hashlib.sha256()
        size = 0
        # Ignore data appended from now on.
        while piece := os.read(source, min(_STORED_AT_ONCE, file_stat.st_size - size)):
            digest.update(piece)
            size += len(piece)
            self.write(piece)
        return size, digest.hexdigest()

    def write(self, data: bytes) -> None:
        self._target.write(self._frames.add(data))

    def end(self) -> None:
        """Write the remaining data and the end frame."""
        self._target.write(self._frames.end())


def _pack(directory: Path, order: Order) -> dict[str, Any]:
    """Pack the artifacts into the run's directory and return their summary. Raises OSError."""
    with_content: list[LeftOutFile] = []
    without_content: list[LeftOutFile] = []
    count = 0
    files = order["files"]
    bytes_max = order["files_bytes"]
    assert files is not None
    assert bytes_max is not None
    top = os.open(files, _OPEN | os.O_DIRECTORY)
    try:
        place = directory / rundir.CONTENTS
        with os.fdopen(rundir.create_file(str(place)), "wb") as target:
            packer = _Packer(target, bytes_max, order["uid"])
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
    has_secrets = order.get("has_secrets", False) or "run_like" in order  # the host's credentials
    packed = {
        "count": len(packer.files),
        "bytes": packer.bytes,
        "left_out": count,
        "told": _omitted_message(left_out, count, has_secrets=has_secrets),
        "is_lost": bool(with_content),
    }
    rundir.write_json(str(directory), rundir.PACKED, packed)
    return packed


def _omitted_message(left_out: list[LeftOutFile], count: int, *, has_secrets: bool) -> str:
    """Return the run record's message about omitted artifacts."""
    if not count:
        return ""
    first = left_out[:NAMED_IN_RECORD_MAX]
    causes = [f"{json.dumps(it.name[:100], ensure_ascii=False)}: {it.reason}" for it in first]
    if has_secrets:  # a name can contain one, and alerts quote this message
        causes = [*dict.fromkeys(it.reason for it in first)]
    more = f" and {count - NAMED_IN_RECORD_MAX} more" if count > NAMED_IN_RECORD_MAX else ""
    files = "1 artifact was" if count == 1 else f"{count} artifacts were"
    return f"{files} not stored ({'; '.join(causes)}{more})"
