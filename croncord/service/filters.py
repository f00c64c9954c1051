"""List filters that accept several values."""

from collections.abc import Sequence
from itertools import product
from math import prod
from typing import Final

from croncord.errors import FieldError, Invalid

Values = str | Sequence[str]
"""One value of a filter, or several. An empty filter matches everything."""

COMBINATIONS_MAX: Final = 64
"""Each combination costs one index lookup per page."""


def values_of(given: Values) -> tuple[str, ...]:
    """Return the distinct, non-empty values of a filter."""
    return tuple(dict.fromkeys(filter(None, [given] if isinstance(given, str) else given)))


def combinations(*filters: Values) -> list[tuple[str, ...]]:
    """Return each way to pick one value per filter, "" for an empty filter. Raises Invalid."""
    choices = [values_of(given) or ("",) for given in filters]
    if (count := prod(map(len, choices))) > COMBINATIONS_MAX:
        message = (
            f"the repeated filters have {count} combinations of values, and the limit is "
            f"{COMBINATIONS_MAX}; use fewer values"
        )
        raise Invalid([FieldError("", message)])
    return list(product(*choices))
