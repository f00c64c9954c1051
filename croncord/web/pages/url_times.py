"""Parsing of times in query parameters."""

from collections.abc import Mapping
from datetime import datetime

from croncord.schedule import instant_in


def moment(query: Mapping[str, str], name: str, zone: str) -> datetime | None:
    """Parse `2027-01-31` or `2027-01-31 14:30` in `zone`, or `2027-01-31T14:30Z`.

    Returns None for an empty parameter. Raises Invalid with the field's name.
    """
    text = query.get(name, "").strip()
    return instant_in(text, zone, field=name) if text else None
