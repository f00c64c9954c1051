"""Integrity checks for an LMDB file that do not open it with LMDB in this process.

Reading a corrupted page, or one beyond the end of the file, can crash the reader.
"""

import logging
import subprocess
import sys
from pathlib import Path
from typing import Final

from croncord.storage.lock_table import lock_tables
from croncord.storage.truncation import CRASHES

PATIENCE_SECONDS: Final = 30.0
"""On timeout, the file is used anyway; the scrub checks it again later."""
CHECK: Final = (sys.executable, "-P", "-m", "croncord.logs.check")
SOUND: Final = "sound"
DAMAGED: Final = "damaged"
"""The last line that `CHECK` prints is one of these two, if it reaches a verdict."""

_log = logging.getLogger(__name__)


def is_damaged(path: Path) -> bool:
    """Check an environment for corruption by traversing all its pages in a subprocess."""
    command = [*CHECK, "structure", str(path)]
    try:
        tables = lock_tables(path)
        result = subprocess.run(  # noqa: S603 - our own program, no shell
            command,
            capture_output=True,
            text=True,
            timeout=PATIENCE_SECONDS,
            check=False,
            pass_fds=list(tables),
        )
    except (subprocess.TimeoutExpired, OSError) as error:
        _log.warning("could not check the integrity of %s, using it anyway: %s", path, error)
        return False
    return shows_damage(path, result.returncode, result.stdout, result.stderr)


def shows_damage(path: Path, status: int, stdout: str, stderr: str) -> bool:
    """Return whether a finished check found the file corrupted or crashed on it.

    A check that could not start, ran out of a resource or was stopped says nothing about the file.
    """
    verdict = stdout.splitlines()[-1:]
    if verdict == [DAMAGED] or status in CRASHES:
        _log.error(
            "%s is corrupted (the integrity check exited with code %d): %s",
            path,
            status,
            stderr.strip().rpartition("\n")[2] or "it crashed",
        )
        return True
    if verdict != [SOUND]:
        _log.warning(
            "could not check the integrity of %s (exit code %d): %s", path, status, stderr[-500:]
        )
    return False
