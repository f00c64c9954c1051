"""How machines are doing, as they tell the leader about once a second. Never replicated."""

from datetime import datetime

import msgspec

from croncord.domain.health import HealthCheck


class Vitals(msgspec.Struct, frozen=True, kw_only=True):
    """How a node is doing, told to the leader about once a second and never replicated."""

    name: str
    at: datetime
    """The node's own clock when it measured."""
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
    """What the machine is too short of to take new runs; empty when it takes them."""
    holds_cpu: bool = False
    """Whether it can hold runs to `limits.cpu_percent`."""
    progress: dict[str, float] = {}
    """What running scripts told as `::progress`, in percent by run id; not of very many."""
    script_seconds: dict[str, float] = {}
    """For how long each running script has run, by run id. Only the leader keeps it."""
    groups_lack: str = ""
    """Why its runs have no control group or one without all limits; empty when they have it all."""
    daemon_user: str = ""
    """The Unix user that the daemon runs as; empty for an older release."""
    certificate_expires_at: datetime | None = None
    """When its TLS certificate ends; None without one."""
    checks: tuple[HealthCheck, ...] = ()
    """What it finds wrong with itself."""
    counts: bool = True
    """False of a voter that neither votes nor counts now: its disk lost something, or takes no writes."""
    clock_offset_ms: int | None = None
    """Its machine's clock minus the leader's time, measured both ways; None of an older release."""
    is_caught_up: bool = False
    """Whether it has sorted out which runs its previous process may have started."""
    has_cluster_secret: bool = False
    """Of a worker: whether it can still read the cluster secret."""
    member: str = ""
    """Of a worker: the member that it is connected to."""
    workers: tuple["Vitals", ...] = ()
    """Of a member: what the workers connected to it have reported meanwhile."""


class RunningScripts(msgspec.Struct, frozen=True, kw_only=True):
    """The scripts that were running on a node when it last reported."""

    at: datetime
    """In the leader's time."""
    seconds: dict[str, float]
    """For how long each had run, by run id."""


class NodeReport(msgspec.Struct, frozen=True, kw_only=True):
    """The latest vitals of a node, as the leader holds them."""

    vitals: Vitals
    age_seconds: float
    """Since they arrived."""
    clock_offset_ms: int
    """The clock of the node's machine minus the leader's time."""
    behind_seconds: float = 0.0
    """For how long the cluster has had something that the node has not applied yet."""
