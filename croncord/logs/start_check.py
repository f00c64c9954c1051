"""Startup check that moves aside store files that could crash the daemon.

A marker file shows that the last shutdown was unclean. In that case, or if the index is truncated,
files are verified in a subprocess before they are opened.
"""

import logging
from pathlib import Path
from typing import Final

from croncord.errors import StoreError
from croncord.logs.file_integrity import is_damaged
from croncord.logs.output.days import name_aside
from croncord.logs.output.keys import is_day
from croncord.storage.truncation import is_short

NEWEST_DAYS: Final = 2
"""Days checked at startup. The scrub checks the others."""

_MARK = "in-use"
_log = logging.getLogger(__name__)


def mark_open(root: Path) -> None:
    """Create the in-use marker. On a full disk, this may only log a warning."""
    try:
        (root / _MARK).touch(mode=0o600)
    except OSError as error:
        _log.warning("%s: %s", root / _MARK, error)


def mark_closed(root: Path) -> None:
    """Remove the in-use marker after a clean shutdown."""
    (root / _MARK).unlink(missing_ok=True)


def has_crashed(root: Path) -> bool:
    """Check whether a store that is not open lacked a clean shutdown."""
    return (root / _MARK).exists()


def check_before_open(root: Path) -> None:
    """Move corrupted environments aside. Raises StoreError if that fails."""
    index = root / "index"
    to_check = [index] if index.is_dir() and is_short(index) else []
    if has_crashed(root):
        days = sorted(path for path in root.iterdir() if is_day(path.name))
        to_check = [index, *days[-NEWEST_DAYS:]]
    for path in to_check:
        if path.is_dir() and is_damaged(path):
            set_aside(path)


def set_aside_if_cut_short(path: Path) -> None:
    """Move an environment aside if its file is truncated and unreadable.

    Blocks. Raises StoreError if the move fails.
    """
    if path.is_dir() and is_short(path) and is_damaged(path):
        set_aside(path)


def set_aside(path: Path) -> None:
    """Rename the directory of a corrupted environment. Raises StoreError."""
    target = name_aside(path)
    try:
        path.rename(target)
    except OSError as error:
        raise StoreError(f"{path} is corrupted and cannot be moved aside: {error}") from error
    _log.error(
        "moved the corrupted %s aside as %s; its data will be copied from other nodes, and is lost if none has it",
        path,
        target.name,
    )
