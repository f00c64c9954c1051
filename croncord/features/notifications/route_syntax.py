"""The text syntax of routing rules, such as `tag:db=dba-chat`."""

from collections.abc import Iterable
from typing import Any

from croncord.domain.notifications.model import Route
from croncord.text.parsing import parse_pair


def parse_routes(entries: Iterable[str]) -> list[dict[str, Any]]:
    """Parse notification routes: `tag:db=dba-chat` (tag) or `etl-=etl-chat` (job name prefix)."""
    found: dict[str, list[str]] = {}
    for entry in entries:
        jobs, channel = parse_pair(entry)
        if jobs == "tag:" or not channel.strip():
            raise ValueError(
                f"{entry[:64]!r} is not a valid routing rule; write tag:TAG=CHANNEL or JOB_NAME_PREFIX=CHANNEL (examples: tag:db=dba-chat, etl-=etl-chat)"
            )
        found.setdefault(jobs, []).append(channel.strip())
    return [
        {"tag" if jobs.startswith("tag:") else "prefix": jobs.removeprefix("tag:"), "channels": to}
        for jobs, to in found.items()
    ]


def route_entries(routes: Iterable[Route]) -> list[str]:
    """Format routes in the syntax of `parse_routes`."""
    return [
        f"{'tag:' + route.tag if route.tag else route.prefix}={channel}"
        for route in routes
        for channel in route.channels
    ]
