"""Parses calendar files in a subprocess, so that no file can block the daemon."""

import os
import sys
from datetime import datetime
from pathlib import Path
from typing import Final

import msgspec

from croncord.clock.bounded_process import run_bounded
from croncord.domain.calendar_model import Period
from croncord.errors import FieldError, Invalid
from croncord.features.calendars.ical_files import Answer, Request
from croncord.service.concurrency_limit import Slots

TIMEOUT_SECONDS: Final = 60.0
_WORKER = str(Path(__file__).with_name("ical_worker.py"))


class CalendarReader:
    """Parses one calendar file at a time."""

    def __init__(self) -> None:
        self._slots = Slots("calendar files", 1)

    async def periods(
        self, data: bytes, timezone: str, now: datetime, *, caller: str = ""
    ) -> tuple[Period, ...]:
        """Return the periods from a year ago to five years ahead.

        Raises Invalid naming the line, and NotReady if too many files are queued. `caller` is empty
        when the node refreshes a feed.
        """
        request = Request(data=data, timezone=timezone, now=now)
        async with self._slots.hold(caller):
            output, _ = await run_bounded(
                (sys.executable, "-P", "-W", "ignore", "-X", "utf8", _WORKER),
                msgspec.msgpack.encode(request),
                TIMEOUT_SECONDS,
                env={"PYTHONPATH": os.pathsep.join(filter(None, sys.path))},
                stderr=None,
            )
        if not output:
            raise Invalid(
                [FieldError("text", "parsing the calendar file exceeded the time or memory limit")]
            )
        answer = msgspec.msgpack.decode(output, type=Answer)
        if answer.errors:
            raise Invalid(answer.errors, hint=answer.hint)
        return answer.periods
