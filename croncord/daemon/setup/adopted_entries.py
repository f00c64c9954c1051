"""The cron jobs and timers that this host has handed to CronCord."""

from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.requests import find_entries


def marked_entries() -> int:
    """Return how many of this host's cron jobs and timers are marked as adopted."""
    return sum(it.marker is not None for it in find_entries(Machine(""))[0])


def about_missing_entries(node: str, adopted: int) -> str:
    """Say what a host lacks that replaces a node with that many adopted entries."""
    if not adopted or marked_entries():
        return ""
    return (
        f"This host has none of the adopted cron jobs and timers of {node} ({adopted}). Restore its "
        "crontabs and timer units with their CronCord markers, and the files that they use: see "
        "/docs/operate/nodes#replacing-a-failed-node in the manual."
    )
