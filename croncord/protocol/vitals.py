"""Node vitals: heartbeats with resource usage and health, which are never replicated."""

from datetime import datetime
from functools import lru_cache

import msgspec

from croncord.domain.expiry import Expiry
from croncord.domain.health import HealthCheck
from croncord.protocol.file_checks import FileStatuses
from croncord.protocol.unix_users import UnixUsers


class NodeProblem(msgspec.Struct, frozen=True, kw_only=True):
    """A member's entry for the list of open problems. Every user and the default channels see it."""

    name: str
    """Such as "the automatic backups". The leader appends "of" and the nodes that report it."""
    summary: str
    """Completes a sentence that begins with the name."""
    detail: str = ""
    """The cause and the fix. Each change of a text is replicated, so leave out ages and counters."""
    advice: str = ""
    """The command to try first."""


OffPeriods = tuple[tuple[int, int], ...]
"""When a host was off, as ascending pairs of Unix times. The first begins at 0, before its records."""
OFF_PERIODS_MAX = 8


class Vitals(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The heartbeat that a node sends to the leader about once a second."""

    name: str
    at: datetime
    """The time of measurement on the node's own clock."""
    cpu_percent: float
    load_1m: float
    memory_bytes: int
    memory_total_bytes: int
    disk_bytes: int
    disk_total_bytes: int
    running_runs: int
    applied_index: int
    uptime_seconds: float
    version: str
    pressure: str = ""
    """The resource shortage that prevents new runs; empty if there is none."""
    holds_cpu: bool = False
    """Whether the node can enforce `limits.cpu_percent`."""
    progress: dict[str, float] = {}
    """The `::progress` percentage by run ID, for a limited number of runs."""
    script_seconds: dict[str, float] = {}
    """The elapsed time of each running script, by run ID. Only the leader keeps it."""
    awaited_files: FileStatuses | None = None
    groups_lack: str = ""
    """Why its runs have no cgroup, or one that lacks some limits; empty if all limits work."""
    daemon_user: str = ""
    """The Unix user of jobs that name none."""
    users: UnixUsers | None = None
    certificate_expires_at: datetime | None = None
    """None without a TLS certificate."""
    certificate_fingerprint: str | None = None
    """Members only: the SHA-256 digest of that certificate."""
    expiries: tuple[Expiry, ...] = ()
    """Of its certificate and its CA."""
    problems: dict[str, NodeProblem] = {}
    """Members only: its entries for the list of open problems, by kind."""
    backup_at: datetime | None = None
    """Members only: the time of its newest automatic backup."""
    keeps_backups: bool | None = None
    """Members only: its setting `backups`."""
    checks: tuple[HealthCheck, ...] = ()
    """Problems that the node detected in itself."""
    faults: dict[str, str] = {}
    """Why each capability does not work now; see `croncord.protocol.capability_faults`."""
    counts: bool = True
    """False for a voter that is out of the quorum because its disk lost data or is unwritable."""
    clock_offset_ms: int | None = None
    """Its system clock minus the leader's time, measured by round trip. The default is not 0,
    because a leader of release 0.7.0 estimates an omitted offset."""
    is_caught_up: bool = False
    """Whether it has reconciled the runs that its previous process may have started."""
    off_periods: OffPeriods = ()
    """Empty until the node has read its host's records."""
    has_cluster_secret: bool = False
    """Workers only: whether it can still read the cluster secret."""
    member: str = ""
    """Workers only: the member that it is connected to."""
    workers: tuple["Vitals", ...] = ()
    """Members only: the vitals received from its workers since the last report."""


NO_GAUGES = dict.fromkeys(
    (
        "at",
        "cpu_percent",
        "load_1m",
        "memory_bytes",
        "disk_bytes",
        "uptime_seconds",
        "clock_offset_ms",
    )
)
"""Replacements for the fields of `Vitals` that differ in every report."""
_EMPTY: dict[str, object] = {}


@lru_cache(maxsize=128)
def _shared(value: object) -> object:
    return value


def compact(vitals: Vitals) -> Vitals:
    """Return equal vitals that share the values which most nodes have in common."""
    return msgspec.structs.replace(
        vitals,
        member=_shared(vitals.member),
        version=_shared(vitals.version),
        groups_lack=_shared(vitals.groups_lack),
        daemon_user=_shared(vitals.daemon_user),
        users=_shared(vitals.users),
        progress=vitals.progress or _EMPTY,
        script_seconds=vitals.script_seconds or _EMPTY,
        problems=vitals.problems or _EMPTY,
        faults=vitals.faults or _EMPTY,
    )


class RunningScripts(msgspec.Struct, frozen=True, kw_only=True):
    """The scripts that were running on a node when it last reported."""

    at: datetime
    """In the leader's time."""
    seconds: dict[str, float]
    """The elapsed time of each script, by run ID."""


class NodeReport(msgspec.Struct, frozen=True, kw_only=True):
    """A node's latest vitals, as stored by the leader."""

    vitals: Vitals
    age_seconds: float
    """Time since the vitals arrived."""
    clock_offset_ms: int
    """The node's system clock minus the leader's time."""
    behind_seconds: float = 0.0
    """Replication lag: how long committed entries have been waiting to be applied on the node."""
