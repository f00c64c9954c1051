"""Before the stores are opened: a file that would break this program is set aside.

A mark in the directory tells that the last life did not end properly. Then, and whenever the index
is shorter than its last page, files are read through in a process of their own first.
"""

import logging
from pathlib import Path
from typing import Final

from croncord.errors import StoreError
from croncord.logs.file_integrity import is_damaged, is_short
from croncord.logs.output.days import name_aside
from croncord.logs.output.keys import is_day

NEWEST_DAYS: Final = 2
"""So many days are checked before the start, the others by the scrub."""

_MARK = "in-use"
_log = logging.getLogger(__name__)


def mark_open(root: Path) -> None:
    """Note that the stores are in use; on a full disk the note may be missing."""
    try:
        (root / _MARK).touch(mode=0o600)
    except OSError as error:
        _log.warning("%s: %s", root / _MARK, error)


def mark_closed(root: Path) -> None:
    """Note that they were closed properly."""
    (root / _MARK).unlink(missing_ok=True)


def check_before_open(root: Path) -> None:
    """Set aside what is broken. Raises StoreError when even that is refused."""
    index = root / "index"
    to_check = [index] if index.is_dir() and is_short(index) else []
    if (root / _MARK).exists():
        days = sorted(path for path in root.iterdir() if is_day(path.name))
        to_check = [index, *days[-NEWEST_DAYS:]]
    for path in to_check:
        if path.is_dir() and is_damaged(path):
            set_aside(path)


def set_aside_if_cut_short(path: Path) -> None:
    """Set the directory aside when its file is shorter than it says and cannot be read.

    Blocks. Raises StoreError when even that is refused.
    """
    if path.is_dir() and is_short(path) and is_damaged(path):
        set_aside(path)


def set_aside(path: Path) -> None:
    """Rename the directory of a damaged environment. Raises StoreError."""
    target = name_aside(path)
    try:
        path.rename(target)
    except OSError as error:
        raise StoreError(f"{path} is corrupted and cannot be moved aside: {error}") from error
    _log.error(
        "moved the corrupted %s aside as %s; its data will be copied from other nodes",
        path,
        target.name,
    )
