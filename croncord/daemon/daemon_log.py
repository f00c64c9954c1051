"""Daemon log configuration: text or JSON lines on stderr.

If stderr is the systemd journal, each line starts with its priority (sd-daemon(3)) so that
`journalctl -p err` works, and text lines omit the timestamp.
"""

import json
import logging
import os
import sys
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final, Literal, TextIO

_PLAIN = frozenset(logging.makeLogRecord({}).__dict__) | {"message", "asctime", "taskName"}


_PRIORITIES = {logging.CRITICAL: 2, logging.ERROR: 3, logging.WARNING: 4, logging.INFO: 6}
_DEBUG = 7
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


class _JsonLines(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        entry: dict[str, object] = {
            "time": _stamp(record),
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": record.getMessage(),
        }
        entry |= {key: value for key, value in vars(record).items() if key not in _PLAIN}
        if record.exc_info:
            entry["exception"] = self.formatException(record.exc_info)
        return json.dumps(entry, default=str)


class _TextLines(logging.Formatter):
    def __init__(self, *, stamped: bool) -> None:
        super().__init__()
        self._stamped = stamped

    def format(self, record: logging.LogRecord) -> str:
        # Keep each message on one line, even if a name or an error contains newlines.
        message = record.getMessage().replace("\n", "\\n").replace("\r", "\\r")
        line = f"{record.levelname:<7} {record.name}: {message}"
        if self._stamped:
            line = f"{_stamp(record)} {line}"
        if record.exc_info:
            line += "\n" + self.formatException(record.exc_info)
        return line


class _JournalLines(logging.Formatter):
    """Prefixes every line, including traceback lines, with its syslog priority."""

    def __init__(self, form: logging.Formatter) -> None:
        super().__init__()
        self._form = form

    def format(self, record: logging.LogRecord) -> str:
        priority = _PRIORITIES.get(record.levelno, _DEBUG)
        return "\n".join(f"<{priority}>{line}" for line in self._form.format(record).splitlines())


def is_journal(descriptor: int, environment: Mapping[str, str]) -> bool:
    """Return whether the descriptor is the systemd journal (JOURNAL_STREAM, systemd.exec(5))."""
    try:
        found = os.fstat(descriptor)
    except OSError:
        return False
    return environment.get("JOURNAL_STREAM") == f"{found.st_dev}:{found.st_ino}"


def _shorten_bad_request_record(record: logging.LogRecord) -> bool:
    """Log a malformed HTTP request without a traceback, so that garbage cannot flood the log."""
    error = record.exc_info[1] if record.exc_info else None
    if type(error).__module__ == "aiohttp.http_exceptions":
        record.exc_info = None
        record.levelno = logging.INFO
        record.levelname = "INFO"
        record.msg = f"{record.getMessage()}: not a valid HTTP request"
        record.args = ()
    return True


def _stamp(record: logging.LogRecord) -> str:
    moment = datetime.fromtimestamp(record.created, UTC)
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def configure_log(level: str, form: Literal["text", "json"]) -> None:
    """Send log records at `level` and above to stderr in the given format."""
    handler = LimitedHandler(sys.stderr)
    to_journal = is_journal(2, os.environ)
    lines = _JsonLines() if form == "json" else _TextLines(stamped=not to_journal)
    handler.setFormatter(_JournalLines(lines) if to_journal else lines)
    logging.basicConfig(level=level.upper(), handlers=[handler], force=True)
    logging.getLogger("aiohttp.server").addFilter(_shorten_bad_request_record)
    logging.getLogger("aiohttp.access").setLevel(logging.WARNING)
    logging.getLogger("asyncio").setLevel(logging.WARNING)
