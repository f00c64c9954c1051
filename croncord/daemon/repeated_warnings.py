"""A log handler that limits repeated warnings and errors, and reports how many it suppressed."""

import logging
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, TextIO

WINDOW_SECONDS: Final = 60
SIMILAR_MAX: Final = 100
"""How many different messages one logging call may write per window."""
WINDOWS_MAX: Final = 1000
_CHARACTERS_MAX: Final = 1000


@dataclass(slots=True)
class _Window:
    """Counts similar log records since the first of them."""

    ends_at: float
    logger: str
    level: int
    message: str
    summary: str
    allowed: int
    seen: int = 0


class LimitedHandler(logging.StreamHandler[TextIO]):
    """Writes a repeated warning once per window. The first record after it prints the count."""

    def __init__(self, stream: TextIO, monotonic: Callable[[], float] = time.monotonic) -> None:
        super().__init__(stream)
        self._monotonic = monotonic
        self._windows: dict[tuple[object, ...], _Window] = {}
        """Oldest first."""

    def emit(self, record: logging.LogRecord) -> None:
        """Write the counts that are due, and the record unless it is over a limit."""
        try:
            self._end_windows(self._monotonic())
            if record.levelno < logging.WARNING or self._admits(record):
                super().emit(record)
        except Exception:  # noqa: BLE001  # as in the base class, logging must not raise
            self.handleError(record)

    def close(self) -> None:
        """Write the remaining counts."""
        self.acquire()
        try:
            self._end_windows(float("inf"))
        finally:
            self.release()
        super().close()

    def _admits(self, record: logging.LogRecord) -> bool:
        message = record.getMessage()[:_CHARACTERS_MAX]
        cause = repr(record.exc_info[1])[:_CHARACTERS_MAX] if record.exc_info else ""
        limits: list[tuple[tuple[object, ...], int, str]] = [
            ((record.name, record.levelno, message, cause), 1, "suppressed %d repeat(s) of: %s")
        ]
        if not hasattr(record, "address"):  # a flood of denied requests must not hide other ones
            call = (record.pathname, record.lineno)
            limits.append((call, SIMILAR_MAX, "suppressed %d message(s) like: %s"))
        ends_at = self._monotonic() + WINDOW_SECONDS
        for key, allowed, summary in limits:
            window = self._windows.setdefault(
                key, _Window(ends_at, record.name, record.levelno, message, summary, allowed)
            )
            window.seen += 1
            if window.seen > allowed:
                return False
        return True

    def _end_windows(self, now: float) -> None:
        while self._windows:
            key, window = next(iter(self._windows.items()))
            if window.ends_at > now and len(self._windows) <= WINDOWS_MAX:
                return
            del self._windows[key]
            if (suppressed := window.seen - window.allowed) > 0:
                arguments = (suppressed, window.message)
                super().emit(
                    logging.LogRecord(
                        window.logger, window.level, "", 0, window.summary, arguments, None
                    )
                )
