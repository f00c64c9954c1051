"""Host metrics for the node's heartbeat, measured with psutil."""

import logging
import os
from collections.abc import Callable, Collection
from datetime import datetime
from pathlib import Path

import psutil

from croncord.clock import Clock
from croncord.domain.health import HealthCheck
from croncord.node.host.boots import Boots
from croncord.node.host.pressure import Resources, pressure
from croncord.node.host.user_probe import UserProbe
from croncord.node.process.cgroup_root import CgroupRoot
from croncord.node.process.job_users import JobUsers
from croncord.protocol.capability_faults import MOUNTS, UNIT, UNRECORDED
from croncord.protocol.file_checks import FileStatuses
from croncord.protocol.vitals import Vitals
from croncord.text.format import plural

log = logging.getLogger(__name__)


class VitalsProbe:
    """Measures this host. One measurement takes well under a millisecond.

    Disk usage is reported for the file system of `directory`. Uptime counts from the probe's
    creation.
    """

    def __init__(
        self,
        *,
        name: str,
        version: str,
        directory: Path,
        clock: Clock,
        groups: CgroupRoot,
        users: JobUsers,
        progress: Callable[[], dict[str, float]] = dict,
        script_seconds: Callable[[], dict[str, float]] = dict,
        requested_users: Callable[[], Collection[str]] = tuple,
        awaited_files: Callable[[], FileStatuses | None] = lambda: None,
        certificate_end: Callable[[], datetime | None] = lambda: None,
        clock_offset_ms: Callable[[], int] = lambda: 0,
        checks: Callable[[], tuple[HealthCheck, ...]] = tuple,
        counts: Callable[[], bool] = lambda: True,
        mount_wait: Callable[[], str] = str,
        unit_fault: str = "",
    ) -> None:
        """Create the probe with the host's clock and callbacks for the other values.

        - `progress`, `script_seconds`: reported progress and elapsed time of scripts, by run ID.
        - `clock_offset_ms`: how far the host's clock is ahead of the leader's.
        - `checks`: the node's health problems.
        - `counts`: whether the node may vote, if it is a voter.
        - `mount_wait`, `unit_fault`: see `MountWait.reason` and `OwnUnit.fault`.
        """
        self._mount_wait = mount_wait
        self._unit_fault = unit_fault
        self._unrecorded = 0
        self._unrecorded_until = 0.0
        self._checks = checks
        self._counts = counts
        self._clock_offset_ms = clock_offset_ms
        self._groups = groups
        self._progress = progress
        self._script_seconds = script_seconds
        self._awaited_files = awaited_files
        self._certificate_end = certificate_end
        self._name = name
        self._version = version
        self._users = UserProbe(clock, users, requested_users)
        self.boots = Boots(clock)
        self.withheld = ""
        """A phrase that says why the node takes no new runs, apart from resource pressure."""
        self.pressure = mount_wait()
        """Resource pressure at the last measurement, or `withheld` if that is set."""
        self.faults: dict[str, str] = {}
        """The latest result of `croncord.node.host.capability_checks`."""
        self._directory = directory
        self._clock = clock
        self._started = clock.monotonic()
        self._counts_threads = _can_count_threads()
        psutil.cpu_percent(interval=None)  # each call measures since the previous call

    def note_unrecorded(self) -> None:
        """Report a run that the cluster lacks as a fault for a day."""
        self._unrecorded += 1
        self._unrecorded_until = self._clock.monotonic() + 24 * 3600

    def measure(self, running_runs: int, applied_index: int) -> Vitals:
        """Return the current vitals. CPU usage is the mean since the previous measurement."""
        host = psutil.virtual_memory()
        available, total = self._groups.memory.within(host.available, host.total)
        disk = psutil.disk_usage(str(self._directory))
        threads, threads_total = _threads() if self._counts_threads else (0, 0)
        room = Resources(
            memory_bytes=available,
            memory_total_bytes=total,
            disk_bytes=disk.free,
            disk_total_bytes=disk.total,
            threads=threads_total - threads,
            threads_total=threads_total,
        )
        self.pressure = self.withheld or self._mount_wait() or pressure(room)
        host_faults = {MOUNTS: self._mount_wait(), UNIT: self._unit_fault}
        if self._clock.monotonic() >= self._unrecorded_until:
            self._unrecorded = 0
        if self._unrecorded:
            runs = plural(self._unrecorded, "run")
            host_faults[UNRECORDED] = f"the run history lacks {runs} of reclaimed or purged jobs"
        users = self._users.latest()
        return Vitals(
            name=self._name,
            at=self._clock.now(),
            cpu_percent=psutil.cpu_percent(interval=None),
            load_1m=psutil.getloadavg()[0],
            memory_bytes=total - available,
            memory_total_bytes=total,
            disk_bytes=disk.used,
            disk_total_bytes=disk.total,
            running_runs=running_runs,
            applied_index=applied_index,
            uptime_seconds=self._clock.monotonic() - self._started,
            version=self._version,
            pressure=self.pressure,
            progress=self._progress(),
            script_seconds=self._script_seconds(),
            awaited_files=self._awaited_files(),
            holds_cpu=self._groups.holds_cpu,
            groups_lack=self._groups.lacking,
            daemon_user=users.own,
            users=users,
            certificate_expires_at=self._certificate_end(),
            clock_offset_ms=self._clock_offset_ms(),
            checks=self._checks(),
            faults=self.faults | {key: text for key, text in host_faults.items() if text},
            off_periods=self.boots.off_periods(),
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
    """Return the host's thread count and thread limit."""
    count = int(_read("/proc/loadavg").split()[3].partition(b"/")[2])
    limits = _read("/proc/sys/kernel/pid_max"), _read("/proc/sys/kernel/threads-max")
    return count, min(map(int, limits))


def _read(path: str) -> bytes:
    """Read a line of /proc at a fraction of the cost of `Path.read_text`."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        return os.read(descriptor, 256)
    finally:
        os.close(descriptor)
