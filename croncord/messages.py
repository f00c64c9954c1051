"""Public import path of the parser of `::progress`, `::metric` and `::notice` lines."""

from croncord.domain.runs.annotations import NAMES_MAX, MessageReader, with_line
from croncord.text.script_outputs import (
    LINE_BYTES_MAX,
    NOTICE_CHARACTERS_MAX,
    NOTICES_MAX,
    VALUE_CHARACTERS_MAX,
)

__all__ = [
    "LINE_BYTES_MAX",
    "NAMES_MAX",
    "NOTICES_MAX",
    "NOTICE_CHARACTERS_MAX",
    "VALUE_CHARACTERS_MAX",
    "MessageReader",
    "with_line",
]
