"""Running counts and digest of a log, which become its `LogInfo`."""

import hashlib
from collections.abc import Sequence

from croncord.domain.runs.record import LogInfo
from croncord.protocol.log_frames import END, Frame, gap_bytes


def output_bytes(frames: Sequence[Frame]) -> bytes:
    """Return the stdout and stderr payloads of `frames` in order, without headers."""
    return b"".join([frame.payload for frame in frames if frame.is_output])


def is_same_output(held: LogInfo, state: LogInfo) -> bool:
    """Compare two logs by digest and completeness; the digest omits the end frame."""
    is_equal = held.sha256 == state.sha256 and bool(state.sha256)
    return is_equal and held.complete == state.complete


def can_supply(held: LogInfo, state: LogInfo) -> bool:
    """Check whether a closed copy has all of the committed output.

    A copy that was closed while its run was lost lacks the end frame of a late result.
    """
    return is_same_output(held, state) or (state.complete and held.sha256 == state.sha256 != "")


class Tally:
    """Incremental counts and digest of a log. Add every frame once, in order."""

    def __init__(self) -> None:
        self.bytes = 0
        self.lines = 0
        self.truncated_bytes = 0
        self.ended = False
        self._digest = hashlib.sha256()

    def add(self, frames: Sequence[Frame]) -> tuple[int, int]:
        """Count frames; return their log bytes and lines."""
        output = output_bytes(frames)
        lines = output.count(b"\n")
        self._digest.update(output)
        self.bytes += len(output)
        self.lines += lines
        for frame in frames:
            self.truncated_bytes += gap_bytes(frame)
            self.ended = self.ended or frame.stream == END
        return len(output), lines

    @property
    def sha256(self) -> str:
        """The digest of the log so far."""
        return self._digest.hexdigest()

    def growing(self) -> LogInfo:
        """Return the counts of an open log, without a digest."""
        return LogInfo(bytes=self.bytes, lines=self.lines, truncated_bytes=self.truncated_bytes)

    def final(self) -> LogInfo:
        """Return the final counts and digest."""
        return LogInfo(
            bytes=self.bytes,
            lines=self.lines,
            truncated_bytes=self.truncated_bytes,
            sha256=self.sha256,
            complete=self.ended,
        )
