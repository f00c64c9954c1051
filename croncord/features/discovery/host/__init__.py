"""Reads and edits the crontabs and timers of one host. It runs in a subprocess of the node."""

from datetime import datetime
from pathlib import Path
from typing import Final

OWN_DIRECTORY: Final = "var/backups/croncord"
RECEIPTS: Final = f"{OWN_DIRECTORY}/released"
"""See `files.Receipts`. Both are relative to the root."""


def stored_time(path: Path) -> datetime | None:
    """Return the time in one of CronCord's own files."""
    try:
        return datetime.fromisoformat(path.read_text("ascii"))
    except (FileNotFoundError, NotADirectoryError, PermissionError, ValueError):
        return None
