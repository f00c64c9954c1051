"""Public import path of the parser of `::progress`, `::metric` and `::notice` lines."""

from croncord.domain.runs.annotations import (
    NAMES_MAX,
    NOTICE_CHARACTERS_MAX,
    NOTICES_MAX,
    MessageReader,
    with_line,
)

__all__ = ["NAMES_MAX", "NOTICES_MAX", "NOTICE_CHARACTERS_MAX", "MessageReader", "with_line"]
