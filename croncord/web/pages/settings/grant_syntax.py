"""The text format for RBAC grants in forms, one grant per line. No I/O.

For example:

- `operator: team-a, team-b; as deploy; on team=a`
- `viewer: *`
- `team-a`, for the role that is selected in the form
"""

import re
from typing import Any

from croncord.errors import FieldError, Invalid
from croncord.text.parsing import parse_list

_EVERY = "*"
_ROLES = ("viewer", "operator")
_LINE = re.compile(
    r"\s*(viewer|operator)\s*:(?P<tags>.*?)(?:;\s*as\s(?P<users>.+?))?(?:;\s*on\s(?P<labels>.+?))?\s*"
)


def grants_from(text: str, role: str = "") -> list[dict[str, Any]]:
    """Parse grants. Raises Invalid with the number of the invalid line."""
    found = []
    for number, line in enumerate(text.splitlines(), 1):
        if not line.strip():
            continue
        is_bare = role in _ROLES and ":" not in line and line.split()[0] not in _ROLES
        match = _LINE.fullmatch((f"{role}:" if is_bare else "") + " ".join(line.split()))
        tags = parse_list(match["tags"]) if match else []
        if match is None or not tags:
            message = (
                f"line {number} is not a valid grant; use a format such as `operator: team-a, team-b`, `viewer: *` or "
                "`operator: team-a; as deploy; on team=a`"
            )
            raise Invalid([FieldError("grants", message)])
        grant: dict[str, Any] = {"role": match[1]}
        if tags != [_EVERY]:
            grant["tags"] = tags
        if match["users"]:
            grant["run_as"] = parse_list(match["users"])
        if match["labels"]:
            grant["run_on"] = parse_list(match["labels"])
        found.append(grant)
    return found
