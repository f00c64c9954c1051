"""Masks the credentials that any log can show, on its way from the spool to the log store.

The shim masks the values that a job is known to have. These are others, such as a password that
the script has read from a file. The daemon reads every frame anyway, so such a job keeps the
compiled shim. Each frame keeps its size, because the spool and the store share their offsets, and
the result depends only on the frames so far, so it is the same after a restart.
"""

from collections.abc import Iterable

from croncord.protocol.log_frames import Frame, encode_frame
from croncord.text.credential_masking import with_stars
from croncord.text.credentials import PRINTED_CHARACTERS_MAX


class FrameMask:
    """Give it every frame of a log, in order."""

    def __init__(self) -> None:
        self._open_lines: dict[int, bytes] = {}
        """The end of each stream's last line, which the next frame continues."""

    def masked(self, frame: Frame) -> Frame:
        if frame.is_gap:
            self._open_lines.clear()
        if not (frame.is_output or frame.is_preview):
            return frame
        before = self._open_lines.get(frame.stream, b"")
        end = (before + frame.payload[-PRINTED_CHARACTERS_MAX:])[-PRINTED_CHARACTERS_MAX:]
        self._open_lines[frame.stream] = end.rpartition(b"\n")[2]
        payload = with_stars(frame.payload, before)
        return frame if payload is frame.payload else frame._replace(payload=payload)


def encode_frames(frames: Iterable[Frame]) -> bytes:
    return b"".join(encode_frame(it.stream, it.payload, it.milliseconds, it.flags) for it in frames)
