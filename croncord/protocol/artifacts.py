"""Artifact storage: the artifacts of an attempt form a second log beside its main log.

They are therefore replicated, repaired, read and deleted like logs. That log holds the concatenated
file contents, followed by a JSON listing. All frames except the last are full, so the position of
each byte can be computed.
"""

from collections.abc import AsyncGenerator, Iterator, Mapping, Sequence
from contextlib import aclosing
from pathlib import Path, PurePosixPath
from typing import Final, cast

import msgspec

from croncord.domain.runs.record import LogInfo, Run, RunFiles
from croncord.errors import Malformed, NotFound, StoreError
from croncord.protocol.log_frames import END, HEADER_BYTES, PAYLOAD_BYTES_MAX, STDOUT, encode_frame
from croncord.protocol.ports import LogChunk, LogKey, ScriptOutputs

PART_BYTES_MAX: Final = 255
"""The maximum length of a file or directory name on most file systems."""
SYMBOLIC_LINK: Final = "symbolic links are not stored"
SPECIAL_FILE: Final = "not a regular file"
_WITHOUT_CONTENT: Final = frozenset(
    # A stored index can also have the last three, for a link, a FIFO and a socket.
    {
        SYMBOLIC_LINK,
        SPECIAL_FILE,
        "it is a link",
        "it is no regular file",
        "No such device or address",
    }
)


class FullFrames:
    """Encodes bytes as frames that are all full except the last, which allows seeking."""

    def __init__(self) -> None:
        self._pending = b""

    def add(self, data: bytes) -> bytes:
        """Buffer the data and return the frames that are full."""
        self._pending += data
        frames = []
        while len(self._pending) >= PAYLOAD_BYTES_MAX:
            frames.append(encode_frame(STDOUT, self._pending[:PAYLOAD_BYTES_MAX], 0))
            self._pending = self._pending[PAYLOAD_BYTES_MAX:]
        return b"".join(frames)

    def end(self) -> bytes:
        """Return the remaining data frame, if any, and the end frame."""
        rest = encode_frame(STDOUT, self._pending, 0) if self._pending else b""
        return rest + encode_frame(END, b"", 0)


class KeptFile(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An artifact of a run."""

    name: str
    """Path relative to `$CRONCORD_FILES`, with slashes between directories."""
    size: int
    sha256: str
    executable: bool = False


class LeftOutFile(msgspec.Struct, frozen=True, kw_only=True):
    """An artifact that was not stored, and the reason."""

    name: str
    reason: str

    @property
    def had_content(self) -> bool:
        """Whether omitting it lost data. False for a link or a socket."""
        return self.reason not in _WITHOUT_CONTENT


class Listing(msgspec.Struct, frozen=True, kw_only=True):
    """The list of a run's artifacts."""

    files: tuple[KeptFile, ...] = ()
    left_out: tuple[LeftOutFile, ...] = ()
    """The first omitted artifacts, starting with those that had content."""
    modified_ns: dict[str, int] = {}
    """The files' modification times, by name."""
    empty_directories: tuple[str, ...] = ()

    def places(self) -> Iterator[tuple[KeptFile, int]]:
        """Yield each file with the position of its first byte."""
        at = 0
        for file in self.files:
            yield file, at
            at += file.size

    def find(self, name: str) -> tuple[KeptFile, int]:
        """Return the file of that name and its position. Raises NotFound."""
        for file, at in self.places():
            if file.name == name:
                return file, at
        raise NotFound(
            f"the run has no artifact named {name[:200]!r}",
            hint="List the run's artifacts to see their names.",
        )


class StoredFiles:
    """The artifacts of one attempt, read from any node that stores them."""

    def __init__(
        self, logs: ScriptOutputs, attempt: LogKey, files: RunFiles, holders: Sequence[str]
    ) -> None:
        """`files` is the artifact summary from the run record."""
        self._logs = logs
        self._key = attempt.files
        self._files = files
        self._holders = holders

    async def listing(self) -> Listing:
        """Return the artifact list. Raises NotFound, Unreachable, StoreError."""
        if not (self._files.count or self._files.left_out):
            return Listing()
        if self._files.stored == LogInfo():  # storing them failed
            return Listing()
        async with aclosing(self._read(self._files.bytes)) as pieces:
            encoded = b"".join([piece async for piece in pieces])
        try:
            return msgspec.json.decode(encoded, type=Listing)
        except msgspec.DecodeError as error:
            raise StoreError(f"the artifact list of run {self._key.run_id} is corrupted") from error

    async def contents(self, file: KeptFile, at: int) -> AsyncGenerator[bytes, None]:
        """Yield the bytes of a file. Raises NotFound, Unreachable, StoreError."""
        left = file.size
        if not left:
            return
        async with aclosing(self._read(at)) as pieces:
            async for piece in pieces:
                yield piece[:left]
                left -= len(piece[:left])
                if not left:
                    return
        raise StoreError(f"the file {file.name!r} of run {self._key.run_id} is truncated")

    async def _read(self, position: int) -> AsyncGenerator[bytes, None]:
        frames, before = divmod(position, PAYLOAD_BYTES_MAX)
        offset = frames * (HEADER_BYTES + PAYLOAD_BYTES_MAX)
        size = self._files.stored.bytes
        chunks = self._logs.read(
            self._key, holders=self._holders, offset=offset, expected_bytes=size
        )
        async with aclosing(cast("AsyncGenerator[LogChunk, None]", chunks)):
            async for chunk in chunks:
                if chunk.stream != "stdout":  # a gap marker
                    raise StoreError(chunk.data.decode(errors="replace").strip("[]\n"))
                yield chunk.data[before:]
                before = max(0, before - len(chunk.data))

    async def save(self, directory: Path, listing: Listing, paths: Mapping[str, str]) -> None:
        """Write the files in `paths` below a directory without overwriting. Also raises OSError."""
        for name in listing.empty_directories:
            path_below(directory, name).mkdir(parents=True, exist_ok=True)
        for file, at in listing.places():
            if file.name not in paths:
                continue
            place = path_below(directory, paths[file.name])
            place.parent.mkdir(parents=True, exist_ok=True)
            with place.open("xb") as target:
                async with aclosing(self.contents(file, at)) as pieces:
                    async for piece in pieces:
                        target.write(piece)
            if file.executable:
                make_executable(place)


def make_executable(file: Path) -> None:
    """Let everyone who may read a file execute it."""
    mode = file.stat().st_mode
    file.chmod(mode | (mode & 0o444) >> 2)


def name_of_directory(run: Run) -> str:
    """Return the directory name for a run's artifacts: the job name, or else the job ID.

    The ID is used if the name is longer than 255 bytes, `.` or `..`.
    """
    is_plain = run.job not in {".", ".."} and len(run.job.encode()) <= PART_BYTES_MAX
    return run.job if is_plain else run.job_id


def path_below(directory: Path, name: str) -> Path:
    """Return the path of `name` below a directory. Raises Malformed if it would escape."""
    parts = PurePosixPath(name).parts
    if not parts or name.startswith("/") or ".." in parts or "\0" in name:
        raise Malformed(
            f"invalid file name {name[:200]!r}: it must be a relative path without '..'"
        )
    return directory.joinpath(*parts)
