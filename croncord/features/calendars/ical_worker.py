"""Expansion of one iCalendar file into periods, in a subprocess.

It reads a `Request` and writes an `Answer`. A malicious recurrence rule cannot be distinguished
from a long one in advance, so CPU time and memory are limited.
"""

import signal
from typing import Final, NoReturn

import msgspec

from croncord.errors import FieldError, Invalid
from croncord.features.calendars.ical_files import Answer, Request, calendar_text

SECONDS: Final = 0.5
SECONDS_PER_MEGABYTE: Final = 3.0


def answer(data: bytes) -> bytes:
    return msgspec.msgpack.encode(_answer(data))


def _answer(data: bytes) -> Answer:
    """Parse the file in an encoded request, with a CPU time limit that depends on its size."""
    from croncord.features.calendars.ical import read_periods  # noqa: PLC0415  # not in the daemon

    signal.signal(signal.SIGPROF, _stop)
    signal.setitimer(signal.ITIMER_PROF, SECONDS + SECONDS_PER_MEGABYTE * len(data) / 2**20)
    try:
        request = msgspec.msgpack.decode(data, type=Request)
        text = calendar_text(request.data)
        return Answer(periods=read_periods(text, request.timezone, request.now))
    except Invalid as invalid:
        return Answer(errors=invalid.errors, hint=invalid.hint)
    except TimeoutError:
        return Answer(
            errors=(
                FieldError(
                    "text", "parsing the calendar file exceeded the CPU time or memory limit"
                ),
            )
        )
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)


def _stop(_signal: int, _frame: object) -> NoReturn:
    raise TimeoutError
