"""Resource pressure detection (pure functions).

A run that starts on a host under pressure may fail for unrelated reasons and harm other runs. The
node therefore stops claiming runs and reports why, and the scheduler picks another node.
"""

from typing import Final

import msgspec

MEMORY_SHARE: Final = 0.03
DISK_SHARE: Final = 0.02
DISK_BYTES: Final = 1024**3
"""This much free space is always enough, regardless of disk size."""
THREADS_SHARE: Final = 0.05


class Resources(msgspec.Struct, frozen=True, kw_only=True):
    """Free and total resources of a host."""

    memory_bytes: int
    memory_total_bytes: int
    disk_bytes: int
    disk_total_bytes: int
    threads: int
    threads_total: int


def pressure(room: Resources) -> str:
    """Return a phrase such as "low on memory (…)", or "" if the host is not under pressure."""
    short = []
    if room.memory_bytes < MEMORY_SHARE * room.memory_total_bytes:
        short.append(f"memory ({room.memory_bytes >> 20} MiB free)")
    if room.disk_bytes < min(DISK_BYTES, DISK_SHARE * room.disk_total_bytes):
        short.append(f"disk space ({room.disk_bytes >> 20} MiB free)")
    if room.threads < THREADS_SHARE * room.threads_total:
        short.append(f"process slots ({room.threads} free)")
    return "low on " + ", ".join(short) if short else ""
