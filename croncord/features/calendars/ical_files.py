"""Decoding of iCalendar files, and the request and response of the calendar reader."""

import codecs
import re
from datetime import datetime
from typing import Final

import msgspec

from croncord.domain.calendar_model import Period
from croncord.errors import FieldError

BYTES_MAX: Final = 16 * 2**20
"""Enough for 10,000 events with descriptions and attendees. Past events count only by size."""
_SPLIT_CHARACTER = re.compile(rb"([\xc2-\xf4][\x80-\xbf]*)(\r?\n[ \t])([\x80-\xbf]+)")


class Request(msgspec.Struct, frozen=True):
    """A file to parse, with the time around which its events are expanded."""

    data: bytes
    timezone: str
    now: datetime


class Answer(msgspec.Struct, frozen=True):
    """The parsed periods, or the errors."""

    periods: tuple[Period, ...] = ()
    errors: tuple[FieldError, ...] = ()
    hint: str = ""


def calendar_text(data: bytes) -> str:
    """Decode an iCalendar file. Its dates are ASCII, so other text need not be valid UTF-8.

    Lines may be folded in the middle of a multi-byte character.
    """
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return data.decode("utf-16", errors="replace")
    return _SPLIT_CHARACTER.sub(rb"\1\3\2", data).decode("utf-8-sig", errors="replace")
