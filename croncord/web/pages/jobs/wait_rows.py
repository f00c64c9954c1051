"""The `wait_for` rows of the job form, with field names such as `wait_for.0.job`. No I/O."""

import re
from collections.abc import Mapping
from typing import Any, Final

from croncord.domain.fields import write_fields
from croncord.domain.jobs.field_text import number_or_text
from croncord.domain.model import WaitCondition
from croncord.domain.spellings import standard_spelling

ROWS_MAX: Final = 20
SPARE: Final = 4
"""Number of empty rows offered for new conditions."""
_FIELD: Final = re.compile(
    r"wait_for\.\d{1,2}\.(kind|job|date|file|min_bytes|steady_seconds|new|remove)"
)
_NUMBERS: Final = ("min_bytes", "steady_seconds")
_DEFAULTS: Final[dict[str, Any]] = write_fields(WaitCondition())


def is_field(name: str) -> bool:
    return bool(_FIELD.fullmatch(name))


def typed_rows(conditions: list[Mapping[str, Any]]) -> dict[str, str]:
    """Convert a job's conditions to form fields."""
    values: dict[str, str] = {}
    for number, condition in enumerate(conditions):
        row = {name: str(it) for name, it in condition.items() if it != _DEFAULTS[name]}
        row["kind"] = "job" if condition["job"] else "file"
        values |= {f"wait_for.{number}.{name}": text for name, text in row.items()}
    return values


def read_rows(values: Mapping[str, str]) -> list[dict[str, Any]]:
    """Convert form fields to conditions, skipping empty and removed rows."""
    found = []
    for number in range(ROWS_MAX):
        prefix = f"wait_for.{number}."
        row: dict[str, Any]
        if values.get(f"{prefix}kind") == "file":
            row = {it: number_or_text(text) for it in _NUMBERS if (text := values.get(prefix + it))}
            row |= {"file": values.get(f"{prefix}file", ""), "new": f"{prefix}new" in values}
        else:
            row = {it: text for it in ("job", "date") if (text := values.get(prefix + it))}
        condition = _DEFAULTS | standard_spelling(WaitCondition, row)
        if condition != _DEFAULTS and not values.get(f"{prefix}remove"):
            found.append(condition)
    return found


def row_count(values: Mapping[str, str]) -> int:
    """Return the number of rows up to and including the last filled one."""
    texts = ("job", "file", *_NUMBERS)
    used = (n for n in range(ROWS_MAX) if any(values.get(f"wait_for.{n}.{it}") for it in texts))
    return max(used, default=-1) + 1
