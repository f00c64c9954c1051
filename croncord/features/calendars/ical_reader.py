"""Parses calendar files in a subprocess, so that no file can block the daemon."""

from datetime import datetime

import msgspec

from croncord.domain.calendar_model import Period
from croncord.errors import FieldError, Invalid
from croncord.features.calendars import ical_worker
from croncord.features.calendars.ical_files import Answer, Request
from croncord.service.large_inputs import LargeInputs, ParserLimit, parse_limited


class CalendarReader:
    def __init__(self, inputs: LargeInputs) -> None:
        self._inputs = inputs

    async def periods(
        self, data: bytes, timezone: str, now: datetime, *, caller: str = ""
    ) -> tuple[Period, ...]:
        """Return the periods from a year ago to five years ahead.

        Raises Invalid naming the line, and NotReady if too many files are queued. `caller` is empty
        when the node refreshes a feed.
        """
        request = Request(data=data, timezone=timezone, now=now)
        try:
            async with self._inputs.hold(caller):
                output = await parse_limited(
                    ical_worker.answer, msgspec.msgpack.encode(request), "the calendar file"
                )
        except ParserLimit as error:
            raise Invalid([FieldError("text", error.message)], hint=error.hint) from None
        answer = msgspec.msgpack.decode(output, type=Answer)
        if answer.errors:
            raise Invalid(answer.errors, hint=answer.hint)
        return answer.periods
