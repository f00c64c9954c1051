"""Samples the resource usage of a process tree and checks it against the run's limits.

Limits apply to the whole tree. A per-process address space limit (`RLIMIT_AS`) would break programs
that only reserve memory, and could not be reported as the cause.

The shim imports this module, so it uses only the standard library.
"""

# Paths are strings because importing pathlib would cost memory in every shim.
# ruff: noqa: PTH123, PTH208

import os
import time
from collections.abc import Iterable
from typing import Final, NamedTuple

from croncord.node.shim.cgroup import Cgroup
from croncord.node.shim.kill import below, look

LIMIT_SAMPLE_SECONDS: Final = 0.1
"""Sampling interval for a run with limits."""
FIRST_SAMPLE_SECONDS: Final = 0.25
LONGEST_PAUSE_SECONDS: Final = 10.0
"""For a run without limits, the sampling interval grows up to this value."""

NODE_OUT_OF_MEMORY: Final = "the node ran out of memory"

_COST_FACTOR = 20  # sampling normally takes at most 5% of the time
_PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
_TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")


class Usage(NamedTuple):
    """One sample of a process tree's resource usage."""

    threads: int
    """Each process has at least one."""
    resident_bytes: int
    """Sum of the RSS of all processes. Shared pages count once per process."""


def measure(root: int) -> Usage:
    """Return the usage of the live descendants of `root`, excluding `root` itself."""
    found = list(below([root]))
    threads = sum(process.threads for process in found)
    return Usage(threads, sum(_resident_bytes(process.pid) for process in found))


def proportional_bytes(root: int, *, with_files: bool = True) -> int:
    """Return the proportional set size (PSS) of the live descendants of `root`.

    This is slower than `measure`, because the kernel walks the page tables.
    """
    return sum(_proportional_bytes(process.pid, with_files=with_files) for process in below([root]))


def cpu_seconds(pids: Iterable[int]) -> float:
    """Return the CPU time that these live processes have used so far."""
    return sum(_cpu_ticks(pid) for pid in pids) / _TICKS_PER_SECOND


def threads_of_user(uid: int) -> int:
    """Return how many threads a user has on this machine, as `RLIMIT_NPROC` counts them."""
    count = 0
    for name in os.listdir("/proc"):
        if not name.isdigit():
            continue
        try:
            with open(f"/proc/{name}/status", "rb") as file:
                fields = dict(line.split(b":", 1) for line in file if b":" in line)
        except OSError:  # the process has exited
            continue
        if int(fields[b"Uid"].split()[0]) == uid:
            count += int(fields.get(b"Threads", b"1"))
    return count


class Gauge:
    """Monitors the descendants of this process and reports which limit they exceeded.

    Times come from `time.monotonic`, and None means no limit. It also polls the limits that the
    run's cgroup enforces, because a process can leave that cgroup.
    """

    def __init__(
        self, memory_bytes: int | None, processes: int | None, group: Cgroup | None = None
    ) -> None:
        self._memory_bytes = memory_bytes
        self._processes = processes
        self._group = group
        self._has_limits = memory_bytes is not None or processes is not None
        self._started = time.monotonic()
        self.next_at = self._started + (
            LIMIT_SAMPLE_SECONDS if self._has_limits else FIRST_SAMPLE_SECONDS
        )
        self.peak_bytes = 0
        """Highest sampled RSS of the tree."""
        self.detail = ""
        """Message about the exceeded limit."""

    def look(self) -> str:
        """Take a sample and return `limit_memory`, `limit_processes` or ""."""
        begun = time.monotonic()
        usage = measure(os.getpid())
        self.peak_bytes = max(self.peak_bytes, usage.resident_bytes)
        broken = self.ask() or self._broken(usage)
        now = time.monotonic()
        pause = LIMIT_SAMPLE_SECONDS
        if not self._has_limits:
            pause = max(FIRST_SAMPLE_SECONDS, (now - self._started) / 2)
        pause = max(pause, _COST_FACTOR * (now - begun))
        self.next_at = now + min(pause, LONGEST_PAUSE_SECONDS)  # a lack of memory makes scans slow
        return broken

    def ask(self) -> str:
        """Return the limit that the kernel enforced, or "". The node's own memory is one."""
        if self._group is None:
            return ""
        has_memory = self._memory_bytes is not None
        has_processes = self._processes is not None
        broken = self._group.broken(memory=has_memory, processes=has_processes)
        if broken == "limit_memory":
            self.detail = (
                f"the script tried to exceed its memory limit of {self._memory_bytes} bytes"
            )
        elif broken:
            self.detail = (
                f"the script tried to exceed its limit of {self._processes} processes and threads"
            )
        elif kills := self._group.oom_kills():
            self.detail = (
                f"{NODE_OUT_OF_MEMORY}, and the kernel killed {kills} of the script's processes"
            )
            return "limit_memory"
        return broken

    def _broken(self, usage: Usage) -> str:
        if self._processes is not None and usage.threads > self._processes:
            self.detail = (
                f"the script had {usage.threads} processes and threads at once, more than its limit of "
                f"{self._processes}"
            )
            return "limit_processes"
        if self._memory_bytes is None or usage.resident_bytes <= self._memory_bytes:
            return ""
        used = self._polled_bytes()
        if used <= self._memory_bytes:
            return ""
        self.detail = f"the script used {used} bytes of memory, more than its limit of {self._memory_bytes} bytes"
        return "limit_memory"

    def _polled_bytes(self) -> int:
        """Return the tree's memory; 0 if the kernel counts all of it, which is more exact."""
        if self._group is None or not self._group.holds_memory:
            return proportional_bytes(os.getpid())
        tree = {process.pid for process in below([os.getpid()])}
        uncounted = map(look, tree - self._group.counted_pids())
        if not any(process and process.is_alive for process in uncounted):
            return 0
        return proportional_bytes(os.getpid(), with_files=False)  # the kernel would evict those


def _resident_bytes(pid: int) -> int:
    try:
        with open(f"/proc/{pid}/statm", "rb") as file:
            return int(file.read().split()[1]) * _PAGE_BYTES
    except (OSError, IndexError):  # the process has exited
        return 0


def _proportional_bytes(pid: int, *, with_files: bool = True) -> int:
    try:
        with open(f"/proc/{pid}/smaps_rollup", "rb") as file:
            sizes = {it[0]: int(it[1]) * 1024 for it in map(bytes.split, file) if it[-1] == b"kB"}
    except OSError:  # the process changed user or exited, or Linux is older than 4.14
        return _resident_bytes(pid)
    return sizes.get(b"Pss:", 0) - (0 if with_files else sizes.get(b"Pss_File:", 0))


def _cpu_ticks(pid: int) -> int:
    if look(pid) is None:
        return 0
    try:
        with open(f"/proc/{pid}/stat", "rb") as file:
            line = file.read()
    except OSError:  # the process has exited
        return 0
    fields = line[line.rindex(b")") + 2 :].split()
    return int(fields[11]) + int(fields[12])
