"""The text format for RBAC grants in forms, one grant per line. No I/O.

For example:

- `operator: team-a, team-b; as deploy; on team=a`
- `viewer: *`
"""

import re
from collections.abc import Iterable, Mapping
from typing import Any

from croncord.domain.auth.credentials import Grant
from croncord.errors import FieldError, Invalid
from croncord.text.parsing import parse_list

_EVERY = "*"
_LINE = re.compile(
    r"\s*(viewer|operator)\s*:(?P<tags>.*?)(?:;\s*as\s(?P<users>.+?))?(?:;\s*on\s(?P<labels>.+?))?\s*"
)


def grants_from(text: str) -> list[dict[str, Any]]:
    """Parse grants. Raises Invalid with the number of the invalid line."""
    found = []
    for number, line in enumerate(text.splitlines(), 1):
        if not line.strip():
            continue
        match = _LINE.fullmatch(" ".join(line.split()))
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


def grants_text(grants: Iterable[Grant]) -> str:
    """Format grants for the form."""
    return "\n".join(map(_line, grants))


def _line(grant: Grant) -> str:
    line = f"{grant.role}: {', '.join(grant.tags) or _EVERY}"
    if grant.run_as:
        line += f"; as {', '.join(grant.run_as)}"
    if grant.run_on:
        line += f"; on {', '.join(grant.run_on)}"
    return line


def permissions_from(post: Mapping[str, Any]) -> dict[str, Any]:
    """Return the API fields: the grants if there are any, otherwise the role."""
    grants = grants_from(str(post.get("grants", "")))
    return {"grants": grants} if grants else {"role": str(post.get("role", ""))}
