"""Planner inputs other than the replicated state."""

from collections.abc import Collection, Mapping
from datetime import datetime

import msgspec

from croncord.protocol.unix_users import UnixUsers
from croncord.protocol.vitals import OffPeriods, RunningScripts
from croncord.scheduler.node_waits import NodeWaits


class PlannerTimeouts(msgspec.Struct, frozen=True, kw_only=True):
    """The planner's timeouts and batch size."""

    horizon_seconds: float = 1.0
    """How far ahead ticks are decided, so that runs are committed before they are due."""
    node_timeout_seconds: float = 5.0
    """A node that has not reported for this long is down."""
    quiet_after_seconds: float = 2.5
    """A node that has missed two reports gets only runs that no other node can take."""
    lost_after_seconds: float = 60.0
    """Runs on a node that has been unreachable for this long are marked lost."""
    late_after_seconds: float = 30.0
    """A tick decided later than this is a misfire; otherwise it is only a late start."""
    idle_seconds: float = 1.0
    """Maximum interval between plans."""
    batch: int = 1000
    """Jobs that one plan considers."""
    records: int = 200
    """Run records that one plan creates for each of: current ticks, late ticks and the backlog."""
    queued_batch: int = 200
    """Queued runs that one plan assigns, holds or ends. Planning and applying block the event loop."""


class PlannerInput(msgspec.Struct, frozen=True, kw_only=True):
    """The leader's local knowledge: time, term and node reports."""

    now: datetime
    term: int
    leader: str
    silent_seconds: Mapping[str, float]
    """Time since the last report, or since the election, for at least the quiet and down nodes."""
    quiet: frozenset[str] = frozenset()
    """Nodes that have not reported to this leader yet, or not for a while: they may be dead."""
    offsets_ms: Mapping[str, int] = {}
    """Each node's clock minus the leader's."""
    pressed: Mapping[str, str] = {}
    """Nodes under resource pressure, which take no new runs, and the cause."""
    with_disk_problems: Collection[str] = frozenset()
    """Members that may have no room for logs."""
    users: Mapping[str, UnixUsers] = {}
    faults: Mapping[str, Collection[str]] = {}
    """By node, the capabilities that fail their health check."""
    off_periods: Mapping[str, OffPeriods] = {}
    holding_cpu: Collection[str] = frozenset()
    """Nodes that have reported that they can enforce `limits.cpu_percent`."""
    answering: frozenset[str] = frozenset()
    """Members that have just responded and have finished starting up."""
    scripts: Mapping[str, RunningScripts] = {}
    """The scripts that each node last reported as running."""
    members_of_workers: Mapping[str, str] = {}
    """The member that each worker is connected to."""
    led_since: datetime | None = None
    """When this node was elected."""
    passed_over: tuple[datetime, datetime] | None = None
    """The interval skipped by a forward clock jump."""
    set_back_at: datetime | None = None
    """Set while plans look for times that a wrong clock has left in the future, as after an election."""
    knows_time: bool = True
    """False while a clock jump is unconfirmed. No ticks are decided then."""
    postponed: frozenset[str] = frozenset()
    """IDs of jobs that recently failed to be scheduled; they must not block the others."""
    node_waits: NodeWaits = NodeWaits()
    """From the previous plan: how long ready runs have waited for a node."""

    @property
    def by(self) -> str:
        """The actor name for commands."""
        return f"node:{self.leader}"
