"""Detects a truncated LMDB file, which would kill its reader with SIGBUS."""

import signal
import struct
import subprocess
import sys
from pathlib import Path

from croncord.storage.lmdb_env import Environment, LmdbError, is_resource_error
from croncord.storage.lock_table import DATA_FILE

CRASHES = frozenset({-signal.SIGBUS, -signal.SIGSEGV, -signal.SIGABRT, -signal.SIGFPE})
_PAGE_SIZE = struct.Struct("=40xI")
_META = struct.Struct("=136xQQ")
"""Last page and transaction of a meta page, as LMDB 0.9 lays it out on 64-bit machines."""
_EXIT_TRUNCATED = 3


def _page_size(meta: bytes) -> int:
    """Return the page size that a meta page states, or 0 if that page is cut off."""
    if len(meta) < _META.size:
        return 0
    return int(_PAGE_SIZE.unpack_from(meta)[0])


def is_short(path: Path) -> bool:
    """Check whether an environment's file is missing or ends before its last page.

    A page that was never written causes a false positive, so confirm with `is_truncated`.
    """
    file = path / DATA_FILE
    try:
        with file.open("rb") as data:
            first = data.read(_META.size)
            page_size = _page_size(first)
            if not page_size:
                return True
            data.seek(page_size)
            second = data.read(_META.size)
            if len(second) < _META.size:
                return True
            newest = max(_META.unpack(first), _META.unpack(second), key=lambda meta: meta[1])
            return file.stat().st_size < (int(newest[0]) + 1) * page_size
    except OSError:
        return True


def is_truncated(path: Path) -> bool:
    """Check whether an environment that no process has open lacks a page that it uses."""
    if not (path / DATA_FILE).is_file() or not is_short(path):
        return False
    command = [sys.executable, "-P", "-m", __name__, str(path)]
    status = subprocess.run(command, capture_output=True, check=False).returncode  # noqa: S603 - our own program
    return status == _EXIT_TRUNCATED or status in CRASHES


def _ends_inside_a_page(file: Path) -> bool:
    with file.open("rb") as data:
        page_size = _page_size(data.read(_META.size))
    return not page_size or file.stat().st_size % page_size != 0


def has_used_pages(path: Path) -> bool:
    """Read all pages in use. This may crash the process instead of returning False."""
    if _ends_inside_a_page(path / DATA_FILE):  # the rest of that page would read as zeros
        return False
    try:
        environment = Environment(path, [], readers_max=4, read_only=True)
        environment.read_all_pages()
    except LmdbError as error:
        if is_resource_error(error):
            raise
        return False
    environment.close()
    return True


if __name__ == "__main__":
    sys.exit(0 if has_used_pages(Path(sys.argv[1])) else _EXIT_TRUNCATED)
