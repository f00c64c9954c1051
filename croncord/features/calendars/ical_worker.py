"""Subprocess that expands one iCalendar file into periods.

It reads a `Request` and writes an `Answer`. A malicious recurrence rule cannot be distinguished
from a long one in advance, so CPU time and memory are limited.
"""

import os
import resource
import signal
import sys
from typing import Final, NoReturn

import msgspec

from croncord.errors import FieldError, Invalid
from croncord.features.calendars.ical import read_periods
from croncord.features.calendars.ical_files import Answer, Request, calendar_text

SECONDS: Final = 0.5
SECONDS_PER_MEGABYTE: Final = 3.0
MEMORY_BYTES: Final = 1024 * 2**20
_NICENESS: Final = 5


def main() -> None:
    """Handle the request on stdin."""
    os.nice(_NICENESS)
    resource.setrlimit(resource.RLIMIT_AS, (MEMORY_BYTES, MEMORY_BYTES))
    sys.stdout.buffer.write(msgspec.msgpack.encode(answer(sys.stdin.buffer.read())))


def answer(data: bytes) -> Answer:
    """Parse the file in an encoded request, with a CPU time limit that depends on its size."""
    signal.signal(signal.SIGPROF, _stop)
    signal.setitimer(signal.ITIMER_PROF, SECONDS + SECONDS_PER_MEGABYTE * len(data) / 2**20)
    try:
        request = msgspec.msgpack.decode(data, type=Request)
        text = calendar_text(request.data, "text")
        return Answer(periods=read_periods(text, request.timezone, request.now))
    except Invalid as invalid:
        return Answer(errors=invalid.errors, hint=invalid.hint)
    except (TimeoutError, MemoryError):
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


if __name__ == "__main__":
    main()
