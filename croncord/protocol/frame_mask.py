"""Overwrites credentials in the frames of a log with as many asterisks, so that offsets stay valid.

On the way from the spool to the log store, it masks those that any log can show, such as a password
that the script has read from a file. The daemon reads every frame anyway, so such a job keeps the
compiled shim. The result depends only on the frames so far, so it is the same after a restart.

On the way to a reader, it also masks the job's own credentials if the shim has not; see
`unmasked_credentials`. No frame is held back, so of a value that continues in the next frame, up to
three leading characters stay readable.
"""

from collections.abc import Iterable
from functools import lru_cache

from croncord.protocol.log_frames import Frame, encode_frame
from croncord.text.credential_masking import ByteMask, with_stars
from croncord.text.credentials import PRINTED_CHARACTERS_MAX, Credential

_byte_mask = lru_cache(maxsize=16)(ByteMask)  # a search reads many logs of one job


class FrameMask:
    """Give it every frame of a log, in order."""

    def __init__(self, known: tuple[Credential, ...] = ()) -> None:
        self._known = _byte_mask(known) if known else None
        self._reach = PRINTED_CHARACTERS_MAX + (self._known.longest if self._known else 0)
        self._ends: dict[int, bytes] = {}
        """The end of each stream, which the next frame continues."""

    def skip(self, frame: Frame) -> None:
        """Take a frame that is not shown."""
        self._continued(frame)

    def masked(self, frame: Frame) -> Frame:
        before = self._continued(frame)
        if before is None:
            return frame
        payload = self._known.with_stars(frame.payload, before) if self._known else frame.payload
        payload = with_stars(payload, before[-PRINTED_CHARACTERS_MAX:].rpartition(b"\n")[2])
        return frame if payload is frame.payload else frame._replace(payload=payload)

    def _continued(self, frame: Frame) -> bytes | None:
        """Return the end of the frame's stream before it; None if it has no text of the script."""
        if frame.is_gap:
            self._ends.clear()
        if not (frame.is_output or frame.is_preview):
            return None
        before = self._ends.get(frame.stream, b"")
        self._ends[frame.stream] = (before + frame.payload[-self._reach :])[-self._reach :]
        return before


def encode_frames(frames: Iterable[Frame]) -> bytes:
    return b"".join(encode_frame(it.stream, it.payload, it.milliseconds, it.flags) for it in frames)
