"""Allocation of subordinate user and group IDs for rootless Podman."""

import re
from typing import Any

FIRST_ID = 100_000
COUNT = 65_536


def new_id_range(table: str, user: str, uid: object) -> str:
    """Return an unused range of /etc/subuid or /etc/subgid; empty if the user already has one."""
    entries = re.findall(r"(?m)^([^#:\s]+):(\d+):(\d+)", table)
    if any(owner in (user, str(uid)) for owner, _, _ in entries):
        return ""
    first = FIRST_ID
    for start, count in sorted((int(start), int(count)) for _, start, count in entries):
        if start < first + COUNT:
            first = max(first, start + count)
    return f"{first}-{first + COUNT - 1}"


class FilterModule:
    """Ansible's entry point for filters."""

    def filters(self) -> dict[str, Any]:
        """Return the filters by name."""
        return {"croncord_new_id_range": new_id_range}
