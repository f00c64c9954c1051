"""Disk budget for run logs, checked before writing.

Logs are limited to a share of the disk, and some space always stays free. Retention deletes the
oldest days before the limit is reached. If that is not enough, because the newest day alone is too
large or other programs fill the disk, new log data is dropped. Writers never wait for space.
"""

import math
import os
import time
from typing import Final

from croncord.logs.output.disk import Disk

FRACTION: Final = 0.5
"""Default share of the file system for logs."""
EARLY: Final = 0.9
"""Share of the budget at which retention starts deleting days."""
FREE_FRACTION: Final = 0.01
FREE_BYTES: Final = 512 * 1024 * 1024
"""The smaller of the two stays free. A node with less free space stops claiming runs."""
LOOK_SECONDS: Final = 1.0
REPORT_SECONDS: Final = 10.0


class Budget:
    """One node's disk budget for logs. Callable from any thread."""

    def __init__(self, disk: Disk, bytes_max: int = 0) -> None:
        """`bytes_max` is the limit; 0 means half of the file system."""
        self._disk = disk
        self._bytes_max = bytes_max
        self._shortage = ""
        self._checked_at = -math.inf

    @property
    def bytes_max(self) -> int:
        stats = os.statvfs(self._disk.root)
        return self._bytes_max or int(stats.f_frsize * stats.f_blocks * FRACTION)

    def shortage(self) -> str:
        """Return why there is no space for logs, or "" if there is. Cached for one second."""
        return self._shortage_within(LOOK_SECONDS)

    def recent_shortage(self) -> str:
        """Like `shortage`, for health checks: an idle node need not list its logs every second."""
        return self._shortage_within(LOOK_SECONDS if self._shortage else REPORT_SECONDS)

    def _shortage_within(self, seconds: float) -> str:
        now = time.monotonic()
        if now >= self._checked_at + seconds:
            self._shortage = self._check()
            self._checked_at = now
        return self._shortage

    def invalidate_cache(self) -> None:
        """Invalidate the cached result after a deletion."""
        self._checked_at = -math.inf

    def _check(self) -> str:
        stats = os.statvfs(self._disk.root)
        free = stats.f_frsize * stats.f_bavail
        total = stats.f_frsize * stats.f_blocks
        if free < min(FREE_BYTES, FREE_FRACTION * total):
            return f"the disk has only {free >> 20} MiB free"
        used = self._disk.file_bytes()
        bytes_max = self.bytes_max
        if used > bytes_max:
            return f"run logs use {used >> 20} MiB of disk space, and the limit is {bytes_max >> 20} MiB"
        return ""
