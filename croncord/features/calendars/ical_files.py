"""iCalendar files as people hand them over, and what is asked and answered about one.

`croncord.features.calendars.ical_reader` has them read.
"""

import re
from datetime import datetime
from typing import Final

import msgspec

from croncord.domain.model import Period
from croncord.errors import FieldError
from croncord.text.files import decode_text, plain_lines

BYTES_MAX: Final = 16 * 2**20
"""Room for ten thousand events with their texts and guests; of past ones only the size counts."""
_SPLIT_CHARACTER = re.compile(rb"([\xc2-\xf4][\x80-\xbf]*)(\r?\n[ \t])([\x80-\xbf]+)")


class Request(msgspec.Struct, frozen=True):
    """What to read, and the time around which it is read."""

    data: bytes
    timezone: str
    now: datetime


class Answer(msgspec.Struct, frozen=True):
    """The periods, or what is wrong."""

    periods: tuple[Period, ...] = ()
    errors: tuple[FieldError, ...] = ()
    hint: str = ""


def calendar_text(data: bytes, name: str) -> str:
    """Return what a file says. Raises Invalid, on the field `name`.

    A long line may go on in the next one from the middle of a character.
    """
    return plain_lines(decode_text(_SPLIT_CHARACTER.sub(rb"\1\3\2", data), name))
