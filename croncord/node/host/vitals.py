"""How this machine is doing. The only place that asks psutil."""

import logging
from collections.abc import Callable
from datetime import datetime
from pathlib import Path

import psutil

from croncord.clock import Clock
from croncord.domain.health import HealthCheck
from croncord.node.host.pressure import Room, pressure
from croncord.node.process.cgroup_root import CgroupRoot
from croncord.node.process.launch_spec import find_account
from croncord.protocol.vitals import Vitals

log = logging.getLogger(__name__)


class VitalsProbe:
    """Measures this machine; one measurement costs well under a millisecond.

    `directory` is on the disk whose room is told. Uptime counts from the making of the probe.
    """

    def __init__(
        self,
        *,
        name: str,
        version: str,
        directory: Path,
        clock: Clock,
        groups: CgroupRoot,
        progress: Callable[[], dict[str, float]] = dict,
        script_seconds: Callable[[], dict[str, float]] = dict,
        certificate_end: Callable[[], datetime | None] = lambda: None,
        clock_offset_ms: Callable[[], int | None] = lambda: None,
        checks: Callable[[], tuple[HealthCheck, ...]] = tuple,
        counts: Callable[[], bool] = lambda: True,
    ) -> None:
        """Take the machine's own clock, and where to ask for the rest.

        `progress` tells what running scripts said of theirs, by run id, and `script_seconds` for how
        long they have run; `clock_offset_ms` how much the machine's clock is ahead of the leader's time;
        `checks` what is wrong with the node, and `counts` whether it may vote if it is a voter.
        """
        self._checks = checks
        self._counts = counts
        self._clock_offset_ms = clock_offset_ms
        self._groups = groups
        self._progress = progress
        self._script_seconds = script_seconds
        self._certificate_end = certificate_end
        self._name = name
        self._version = version
        self._daemon_user = find_account("").name
        self.withheld = ""
        """Why the node takes no new runs though the machine is short of nothing, as half a sentence."""
        self.pressure = ""
        """What the machine was short of when it was measured last."""
        self._directory = directory
        self._clock = clock
        self._started = clock.monotonic()
        self._counts_threads = _can_count_threads()
        psutil.cpu_percent(interval=None)  # each call measures since the one before

    def measure(self, running_runs: int, applied_index: int) -> Vitals:
        """Return the vitals of now; cpu is the mean since the measurement before."""
        memory = psutil.virtual_memory()
        disk = psutil.disk_usage(str(self._directory))
        threads, threads_total = _threads() if self._counts_threads else (0, 0)
        room = Room(
            memory_bytes=memory.available,
            memory_total_bytes=memory.total,
            disk_bytes=disk.free,
            disk_total_bytes=disk.total,
            threads=threads_total - threads,
            threads_total=threads_total,
        )
        self.pressure = self.withheld or pressure(room)
        return Vitals(
            name=self._name,
            at=self._clock.now(),
            cpu_percent=psutil.cpu_percent(interval=None),
            load_1m=psutil.getloadavg()[0],
            memory_bytes=memory.total - memory.available,
            memory_total_bytes=memory.total,
            disk_bytes=disk.used,
            disk_total_bytes=disk.total,
            running_runs=running_runs,
            applied_index=applied_index,
            uptime_seconds=self._clock.monotonic() - self._started,
            version=self._version,
            pressure=self.pressure,
            progress=self._progress(),
            script_seconds=self._script_seconds(),
            holds_cpu=self._groups.holds_cpu,
            groups_lack=self._groups.lacking,
            daemon_user=self._daemon_user,
            certificate_expires_at=self._certificate_end(),
            clock_offset_ms=self._clock_offset_ms(),
            checks=self._checks(),
            counts=self._counts(),
        )


def _can_count_threads() -> bool:
    try:
        _threads()
    except (OSError, ValueError) as error:  # a sandbox that hides or empties these files
        log.warning("cannot monitor how many more processes this node can start: %s", error)
        return False
    return True


def _threads() -> tuple[int, int]:
    """Return how many threads the machine has, and how many it can have."""
    count = int(Path("/proc/loadavg").read_text().split()[3].partition("/")[2])
    limits = (Path("/proc/sys/kernel") / name for name in ("pid_max", "threads-max"))
    return count, min(int(limit.read_text()) for limit in limits)
