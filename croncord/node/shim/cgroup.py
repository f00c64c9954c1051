"""The cgroup of one run, used to track, limit and kill its process tree.

A group is one directory with cgroup v2, or one directory per controller with v1. `CgroupRoot`
selects the hierarchies; features are detected from the files that the kernel creates.

Imported by the shim: standard library only.
"""

# No pathlib: every shim loads this module, and pathlib costs memory.
# ruff: noqa: PTH103, PTH106, PTH110, PTH116, PTH118, PTH120, PTH123

import contextlib
import os
import signal
import time
from collections.abc import Iterable, Mapping
from typing import Final

from croncord.node.shim.order import Order

MEMBERS: Final = "members"
MEMORY: Final = "memory"
PROCESSES: Final = "pids"
CPU: Final = "cpu"
OUTSIDE: Final = "outside"

CPU_PERIOD_MICROSECONDS: Final = 100_000

_MAKE_TRIES = 5
_REQUEST_BYTES = 8 * 4096
"""The largest single allocation whose failure triggers the OOM killer."""


class Cgroup:
    """The cgroup of one run; `places` maps each of the roles above to its directory.

    `members` is always present and tracks the run's processes. The cgroup enforces a limit only if
    its role has a directory. `outside` is the daemon's cgroup.
    """

    def __init__(self, places: Mapping[str, str], *, is_inside: bool = False) -> None:
        """`is_inside` means that this process was created in the cgroup."""
        self._places = dict(places)
        self._outside = self._places.pop(OUTSIDE, "")
        self._directories = list(dict.fromkeys(self._places.values()))
        self.is_inside = is_inside
        self._memory_file = 0
        """The inode of a file of the memory controller, which changes if that is turned off."""
        self._own_seconds = 0.0
        """CPU time this process used in the cgroup; while inside, minus its total on entry."""

    @property
    def holds_memory(self) -> bool:
        """Whether the kernel enforces the run's memory limit."""
        return MEMORY in self._places

    @property
    def holds_processes(self) -> bool:
        """Whether the kernel enforces the run's process limit."""
        return PROCESSES in self._places

    def make(self, order: Order) -> None:
        """Create the cgroup with the limits of a launch spec. Raises OSError."""
        for directory in self._directories:
            make_group(directory)
        self.limit(order)

    def limit(self, order: Order) -> None:
        """Apply the limits of a launch spec. Raises OSError."""
        if order["memory_bytes"] is not None and self.holds_memory:
            self._limit_memory(self._places[MEMORY], order["memory_bytes"])
            self._memory_file = self._memory_inode()
        if order["processes"] is not None and self.holds_processes:
            _write(self._places[PROCESSES], "pids.max", order["processes"])
        if order["cpu_percent"] is not None and CPU in self._places:
            self._limit_cpu(self._places[CPU], order["cpu_percent"])

    def join(self) -> None:
        """Move this process, and thus its future children, into the cgroup. Raises OSError."""
        if self.is_inside:
            return
        move_into(self._directories)
        self._own_seconds -= time.process_time()
        self.is_inside = True

    def leave(self) -> None:
        """Move this process out of the cgroup. Its children stay inside."""
        if not self.is_inside:
            return
        # If this fails, the process stays inside and `kill` does nothing.
        with contextlib.suppress(OSError):
            move_into([self._outside])
            self._own_seconds += time.process_time()
            self.is_inside = False

    def pids(self, role: str = MEMBERS) -> list[int]:
        """Return the cgroup's processes, including those in subgroups that a script created."""
        found: list[int] = []
        for directory, _, _ in os.walk(self._places[role]):
            found += [int(pid) for pid in read_file(directory, "cgroup.procs").split()]
        return found

    def kill(self) -> None:
        """Atomically send SIGKILL to every process in the cgroup except this one.

        Does nothing if the kernel does not support that; the caller must then find each process.
        """
        self.leave()
        if self.is_inside:
            return
        members = self._places[MEMBERS]
        with contextlib.suppress(
            OSError
        ):  # gone or no longer ours; the caller searches for each process
            if os.path.exists(os.path.join(members, "cgroup.kill")):
                _write(members, "cgroup.kill", 1)
            elif os.path.exists(os.path.join(members, "freezer.state")):
                self._freeze_and_kill(members)

    def broken(self, *, memory: bool, processes: bool) -> str:
        """Return the limit that was hit: `limit_memory`, `limit_processes` or "".

        The arguments say which of these limits the run has.
        """
        if memory and self.holds_memory:
            place = self._places[MEMORY]
            events = read_counts(place, "memory.events", "memory.oom_control")
            # An OOM kill caused by the host or a parent cgroup is not this run's limit.
            if events.get("oom_kill") and (events["oom"] if "oom" in events else _was_full(place)):
                return "limit_memory"
        if (
            processes
            and self.holds_processes
            and read_counts(self._places[PROCESSES], "pids.events").get("max")
        ):
            return "limit_processes"
        return ""

    def oom_kills(self) -> int:
        """Return how many of the run's processes the kernel has killed for lack of memory."""
        return oom_kills_in(self._places[MEMORY]) if self.holds_memory else 0

    def counted_pids(self) -> set[int]:
        """Return the processes whose memory has counted toward the limit since the start.

        `su` moves a process to another cgroup, and a restart of the service resets the count.
        """
        if not self.holds_memory or self._memory_inode() != self._memory_file:
            return set()
        return set(self.pids(MEMORY))

    def _memory_inode(self) -> int:
        try:
            return os.stat(os.path.join(self._places[MEMORY], "memory.stat")).st_ino
        except OSError:  # the controller is off
            return 0

    def cpu_seconds(self) -> float | None:
        """Return the CPU time of all past and present members except this process.

        Returns None if the kernel does not account for it.
        """
        used = read_counts(self._places[MEMBERS], "cpu.stat").get("usage_usec")
        if used is None:
            return None
        own_seconds = self._own_seconds + (time.process_time() if self.is_inside else 0.0)
        return used / 1_000_000 - own_seconds

    def remove(self) -> bool:
        """Remove the cgroup; return False if another process is still in it."""
        self.leave()
        for directory in self._directories:
            for below, _, _ in os.walk(directory, topdown=False):
                try:
                    os.rmdir(below)
                except FileNotFoundError:
                    continue
                except OSError:  # still populated; a later cleanup retries
                    return False
            _remove_parent_if_unused(os.path.dirname(directory))
        return True

    def _limit_memory(self, place: str, limit: int) -> None:
        if os.path.exists(os.path.join(place, "memory.max")):
            _write(place, "memory.max", limit)
            # Kill the whole cgroup on OOM: a script that lost a child would produce wrong results.
            _write(place, "memory.oom.group", 1)
            swap = "memory.swap.max"
            none = 0
        else:
            _write(place, "memory.limit_in_bytes", limit)
            swap = "memory.memsw.limit_in_bytes"
            none = limit
        with contextlib.suppress(OSError):  # the kernel has no swap accounting
            _write(place, swap, none)

    def _limit_cpu(self, place: str, percent: int) -> None:
        quota = percent * CPU_PERIOD_MICROSECONDS // 100
        if os.path.exists(os.path.join(place, "cpu.max")):
            _write(place, "cpu.max", f"{quota} {CPU_PERIOD_MICROSECONDS}")
        else:
            _write(place, "cpu.cfs_period_us", CPU_PERIOD_MICROSECONDS)
            _write(place, "cpu.cfs_quota_us", quota)

    def _freeze_and_kill(self, members: str) -> None:
        _write(members, "freezer.state", "FROZEN")
        try:
            for pid in self.pids():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
        finally:
            _write(members, "freezer.state", "THAWED")


def group_of(order: Order, *, is_inside: bool = False) -> Cgroup | None:
    """Return the cgroup of a launch spec; None if the host allows no cgroups."""
    places = order.get("group")
    return Cgroup(places, is_inside=is_inside) if places else None


def make_group(directory: str) -> None:
    """Create a cgroup's directory unless it exists. Raises OSError."""
    # The node's last run to end removes the parent directory, possibly right now.
    for _ in range(_MAKE_TRIES - 1):
        with contextlib.suppress(FileNotFoundError):
            return os.makedirs(directory, mode=0o755, exist_ok=True)
    return os.makedirs(directory, mode=0o755, exist_ok=True)


def move_into(directories: Iterable[str]) -> None:
    """Move this process into these cgroups, each of another hierarchy. Raises OSError."""
    for directory in directories:
        _write(directory, "cgroup.procs", 0)


def oom_kills_in(directory: str) -> int:
    return read_counts(directory, "memory.events", "memory.oom_control").get("oom_kill", 0)


def _remove_parent_if_unused(home: str) -> None:
    if not read_file(home, "cgroup.subtree_control").strip():
        with contextlib.suppress(OSError):  # other runs are in it
            os.rmdir(home)


def _was_full(place: str) -> bool:
    """Check whether a v1 cgroup ever reached its memory limit; `failcnt` stays 0 on Linux 6.18."""
    most, limit = (
        int(read_file(place, f"memory.{name}_in_bytes") or 0) for name in ("max_usage", "limit")
    )
    return most > limit - _REQUEST_BYTES


def _write(directory: str, name: str, value: int | str) -> None:
    # No O_CREAT: a missing file means that this is not the expected cgroup.
    descriptor = os.open(os.path.join(directory, name), os.O_WRONLY)
    try:
        os.write(descriptor, str(value).encode())
    finally:
        os.close(descriptor)


def read_file(directory: str, name: str) -> str:
    try:
        with open(os.path.join(directory, name), encoding="ascii") as file:
            return file.read()
    except OSError:  # gone, or unsupported by this kernel
        return ""


def read_counts(directory: str, *names: str) -> dict[str, int]:
    """Parse the first of these files that exists, as lines of a name and a number."""
    text = next((text for name in names if (text := read_file(directory, name))), "")
    pairs = (line.split() for line in text.splitlines())
    return {pair[0]: int(pair[1]) for pair in pairs if len(pair) == 2 and pair[1].isdigit()}
