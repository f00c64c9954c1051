"""Values that are valid, but probably do not mean what their author intends.

Each gets a warning. One that cannot be intended is rejected instead, unless the job already has it,
so that stored jobs can still be edited and exported.
"""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from croncord.domain.jobs.field_table import LOG_TEXTS
from croncord.domain.jobs.file_pattern import date_formats
from croncord.domain.model import JobSpec
from croncord.errors import FieldError

DEADLINE_FIELDS: Final = ("must_end_by", "wait_until")
"""The fields that take a time of day or a duration."""

_CLOCK_DIGITS: Final = re.compile(r"([01]?[0-9]|2[0-3])([0-5][0-9])?")
_DATE_LETTERS: Final = re.compile(r"(?<![A-Za-z])(?:YY|MM|DD)+(?![A-Za-z])", re.IGNORECASE)
_DATE_CODES: Final = {"YYYY": "%Y", "YY": "%y", "MM": "%m", "DD": "%d"}
_INVISIBLE: Final = re.compile(r"[\u00a0\u00ad\u200b\u200e\u200f\u202a-\u202f\u2060\ufeff]")
_VARIABLE: Final = re.compile(r"\$(?:\{\w+\}|[A-Za-z_]\w*|\()|`")
_DATE_TEXT: Final = re.compile(r"(?:%[YymdF])+|YYYY[-_]?MM(?:[-_]?DD)?|yyyy[-_]?(?:MM|mm)")
_FOR_DATE: Final = "For the business date, write {date} or {date:%Y%m%d}"
_IN_AWAITED_PATHS: Final = (
    (re.compile(r"\?|\[[^][/]+\]"), "The only wildcard is *"),
    (_DATE_TEXT, _FOR_DATE),
    (_VARIABLE, f"No shell expands the path. {_FOR_DATE}"),
    (re.compile(r"[,;] */"), "Use one entry for each file"),
    (
        re.compile(r", *(?:new|steady|min[_-]bytes)\b[^/.]{0,64}$", re.IGNORECASE),
        "The options are new, steady=DURATION and min_bytes=N",
    ),
)
_IN_OTHER_PATHS: Final = tuple(
    (pattern, "Write the full path, because nothing in it is expanded")
    for pattern in (_VARIABLE, _DATE_TEXT, re.compile(r"\{date\b|\*"))
)
_PATTERN_SYNTAX: Final = re.compile(
    r"""
      (?<=\w) \\?\| (?=\w)             # ERROR|FATAL
    | (?<!\.) \.[*+]                   # failed.*backup
    | \A\^ | (?<=\w)\$\Z               # ^ERROR, failed$
    | \\[bds]\b | \\[.\[] | \(\?i\)    # \d+, \[ERROR\], (?i)error
    | \A\*(?=\w) | (?<=\w)\*\Z         # *failed*
    | \[[A-Z][a-z]\] (?=[a-z])         # [Ee]rror
    """,
    re.VERBOSE,
)


class _Doubt(NamedTuple):
    field: str
    value: str
    explanation: str
    """What the value means, and how to write what was probably intended."""
    is_mistake: bool = False

    @property
    def message(self) -> str:
        return f"{self.value[:200]!r} {self.explanation}"


def misread_errors(spec: JobSpec, old: JobSpec | None) -> list[FieldError]:
    """Return the errors for saving `spec` over `old`."""
    return [FieldError(it.field, it.message) for it in _new_mistakes(spec, old)]


def misread_warnings(spec: JobSpec, old: JobSpec | None) -> list[str]:
    doubts = list(_doubts(spec))
    rejected = _new_mistakes(spec, old) if doubts else []
    return [f"{it.field}: {it.message}." for it in doubts if it not in rejected]


def _new_mistakes(spec: JobSpec, old: JobSpec | None) -> list[_Doubt]:
    mistakes = [it for it in _doubts(spec) if it.is_mistake]
    stored = set(_doubts(old)) if mistakes and old else set()
    return [it for it in mistakes if it not in stored]


def _doubts(spec: JobSpec) -> Iterator[_Doubt]:
    for field in DEADLINE_FIELDS:
        yield from _clock_without_colon(field, getattr(spec, field))
    for path in (it.file for it in spec.wait_for if it.file):
        yield from _date_letters(path)
        yield from _literal_text("wait_for", path, _IN_AWAITED_PATHS)
    yield from _literal_text("working_directory", spec.working_directory, _IN_OTHER_PATHS)
    for volume in spec.container.volumes:
        yield from _literal_text("container.volumes", volume, _IN_OTHER_PATHS)
    for field, entries in (("for_each.items", spec.for_each.items), ("tags", spec.tags)):
        if len(entries) == 1 and "," in entries[0]:
            yield _Doubt(field, entries[0], 'is one entry. In a file, write several as ["a", "b"]')
    for item in spec.for_each.items:
        if doubt := _unseen_characters("for_each.items", item):
            yield doubt
            break
    for field in LOG_TEXTS:
        for text in getattr(spec, field):
            yield from _unlikely_log_text(field, text)


def _unlikely_log_text(field: str, text: str) -> Iterator[_Doubt]:
    """Find texts that would never match, so that failures would pass unnoticed."""
    if not text.strip():
        yield _Doubt(field, text, "has nothing but spaces. Remove it", is_mistake=True)
    elif found := _PATTERN_SYNTAX.search(text):
        explanation = f"contains '{found[0]}', which is taken literally. Give each text on its own, without a pattern"
        yield _Doubt(field, text, explanation)
    else:
        is_whole_word = text[0] == text[-1] == " "
        if doubt := _unseen_characters(field, text.strip(" ") if is_whole_word else text, "text"):
            yield doubt


def _clock_without_colon(field: str, text: str) -> Iterator[_Doubt]:
    if clock := _CLOCK_DIGITS.fullmatch(text.strip()):
        seconds = int(clock[0])
        time = f"{int(clock[1]):02}:{clock[2] or '00'}"
        explanation = f'means {seconds} seconds. Write "{time}" for a time of day, or "{seconds}s" for a duration'
        yield _Doubt(field, text, explanation, is_mistake=clock[0].startswith("0"))


def _date_letters(path: str) -> Iterator[_Doubt]:
    """Find formats of other tools, such as `{date:YYYYMMDD}`."""
    for written in date_formats(path):
        if "%" in written and not _DATE_LETTERS.search(written):
            continue
        meant = re.sub("(?i)YYYY|YY|MM|DD", lambda it: _DATE_CODES[it[0].upper()], written)
        explanation = (
            "has a date format whose letters are taken literally. "
            f"Write the date with % codes, as in {{date:{meant if '%' in meant else '%Y%m%d'}}}"
        )
        yield _Doubt("wait_for", path, explanation, is_mistake="%" not in written)
        return


def _literal_text(
    field: str, path: str, rules: tuple[tuple[re.Pattern[str], str], ...]
) -> Iterator[_Doubt]:
    """Find text that other tools would expand, but that can also be part of a real name."""
    # The braces of an awaited path are valid placeholders.
    literal = re.sub(r"\{.*?\}", "_", path) if field == "wait_for" else path
    for pattern, advice in rules:
        if found := pattern.search(literal):
            yield _Doubt(
                field, path, f"contains {found[0][:64]!r}, which is taken literally. {advice}"
            )
            break
    if doubt := _unseen_characters(field, path):
        yield doubt


def _unseen_characters(field: str, text: str, noun: str = "name") -> _Doubt | None:
    if invisible := _INVISIBLE.search(text):
        found = f"contains the invisible character U+{ord(invisible[0]):04X}"
    elif text != text.strip():
        found = "begins or ends with a space"
    else:
        return None
    return _Doubt(field, text, f"{found}. Remove it, unless it is part of the {noun}")
