"""Where the directories of attempts are: in `RUNS`, or in memory while that disk is full.

Only autonomous runs use memory. One of them may be the job that frees the disk.

The disk counts as full below 2 MiB or 32 inodes. Container jobs, and hosts without room in
/dev/shm, have only the reserve of 4 MiB on the disk, and then fail with `start_failed`.
"""

import hashlib
import logging
import os
import stat
from contextlib import suppress
from pathlib import Path

from croncord.node.process.launch_spec import directory_name
from croncord.node.process.temp_dirs import SHARED_MEMORY, is_usable
from croncord.protocol.ports import LogKey

log = logging.getLogger(__name__)


class RunDirectories:
    """The methods block."""

    def __init__(self, runs: Path) -> None:
        self._runs = runs
        node = hashlib.sha256(os.fsencode(runs.absolute())).hexdigest()[:16]
        self._spare = Path(SHARED_MEMORY, f"croncord-runs-{os.geteuid()}-{node}")
        self._has_spare = self._owns_spare()

    def roots(self) -> list[Path]:
        return [self._runs, self._spare] if self._has_spare else [self._runs]

    def of(self, key: LogKey) -> Path:
        name = directory_name(key)
        if self._has_spare and (self._spare / name).exists():
            return self._spare / name
        return self._runs / name

    def instead_of_full_disk(self, key: LogKey) -> Path | None:
        """Return a place in memory for a new attempt, if it needs one and there is one."""
        if is_usable(str(self._runs)) or not is_usable(SHARED_MEMORY):
            return None
        with suppress(OSError):  # it exists, or the check below fails
            self._spare.mkdir(mode=0o711)
            log.warning("%s is full; autonomous runs use %s", self._runs, self._spare)
        self._has_spare = self._owns_spare()
        return self._spare / directory_name(key) if self._has_spare else None

    def close(self) -> None:
        with suppress(OSError):  # it is missing, or has attempts for the next daemon
            self._spare.rmdir()

    def _owns_spare(self) -> bool:
        """Any user can take the name."""
        try:
            found = self._spare.lstat()
        except OSError:
            return False
        return stat.S_ISDIR(found.st_mode) and found.st_uid == os.geteuid()
