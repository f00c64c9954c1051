"""Periodic previews of a script's newest lines while the end of its log is held back.

Beyond the head, log data is stored only when the run ends, so a user who follows the log could see
nothing for hours. The newest lines are therefore written as previews, which readers drop once the
end has arrived. The interval grows to 1/64 of the elapsed time: about 500 previews in a day,
650 in a month.

Imported by the shim: standard library only.
"""

import re
from typing import Final

PREVIEW_TAIL_BYTES: Final = 1000
PREVIEW_TAIL_LINES: Final = 5
PAUSE_SECONDS: Final = 1.0
RARER: Final = 64
_SKIPPED_BYTES_MAX: Final = 200
_HEADING: Final = b"Latest lines of %d more bytes, which are held back until the run finishes:\n"


class LogPreviews:
    """Schedules and builds previews. Times are seconds on a monotonic clock."""

    def __init__(self) -> None:
        self._began: float | None = None
        self._due = 0.0
        self._newest = b""
        self._bytes = 0

    @property
    def due_at(self) -> float | None:
        """When the next preview is due; None while there is no new data."""
        return self._due if self._newest else None

    def note(self, data: bytes, now: float) -> None:
        """Record printed data that is held back."""
        if self._began is None:
            self._began = now
            self._due = now + PAUSE_SECONDS
        self._newest = (self._newest + data[-PREVIEW_TAIL_BYTES:])[-PREVIEW_TAIL_BYTES:]
        self._bytes += len(data)

    def take(self, now: float) -> bytes:
        """Return the preview that is due; empty if none is."""
        if self._began is None or not self._newest or now < self._due:
            return b""
        lines = self._newest.rstrip(b"\n").split(b"\n")
        if len(self._newest) == PREVIEW_TAIL_BYTES:  # the first line is probably incomplete
            lines = lines[1:] or [_from_first_control(lines[0])]
        # Decoding drops the characters that are cut at either end.
        preview = b"\n".join(lines[-PREVIEW_TAIL_LINES:]).decode(errors="ignore").encode()
        self._newest = b""
        self._due = now + max(PAUSE_SECONDS, (now - self._began) / RARER)
        return _HEADING % self._bytes + preview + b"\n"


def _from_first_control(line: bytes) -> bytes:
    """Skip the remains of a progress bar's update or of an escape sequence."""
    control = re.search(rb"[\r\x1b]", line[:_SKIPPED_BYTES_MAX])
    return line[control.start() :] if control else line
