# Replicated state: CONTRIBUTING.md says how to change it.
"""The rules of the time zones in use, so that every member computes the same scheduled times.

The state only stores them. `croncord/scheduler/DESIGN.md` describes how an update takes effect.
"""

from collections.abc import Iterable
from datetime import datetime, timedelta
from typing import Final

from msgspec.structs import replace

from croncord.domain.model import Instant, Value
from croncord.state.command import AuditText, Command, LeaderCommand, Part
from croncord.state.state import ClusterState, FeatureTable, Outcome, refuse


class ZoneRules(Value, frozen=True, kw_only=True):
    version: str
    """The IANA release."""
    data: bytes
    """The zone's TZif file."""
    node: str
    """The member that supplied it."""


class ReplacedRules(Value, frozen=True, kw_only=True):
    """Rules with other offsets, which still define the scheduled times before the update."""

    zone: str
    data: bytes
    until: Instant


class Recalculation(Value, frozen=True, kw_only=True):
    """The jobs whose next scheduled time may come from other rules."""

    zones: tuple[str, ...]
    after: Instant
    """Scheduled times up to this one stay as they are."""
    last_job: str = ""
    """Jobs up to this ID are done."""


ZONE_RULES: Final = FeatureTable("zone_rules", ZoneRules)
REPLACED_RULES: Final = FeatureTable("replaced_zone_rules", ReplacedRules)
"""The keys sort by age. Rows are never deleted."""
RECALCULATION: Final = FeatureTable("zone_recalculation", Recalculation)
_ONLY_ROW: Final = "pending"


def zone_revision(state: ClusterState) -> int:
    """Return a number that grows with each update that can move scheduled times."""
    return len(REPLACED_RULES.of(state))


def pending_recalculation(state: ClusterState) -> Recalculation | None:
    return RECALCULATION.of(state).get(_ONLY_ROW)


class ZoneUpdate(Part, frozen=True, kw_only=True):
    zone: str
    rules: ZoneRules
    replaces: ZoneRules | None = None
    changes_offsets: bool = False


class ShareZoneRules(Command[tuple[str, ...]], frozen=True, kw_only=True, tag="ShareZoneRules"):
    """Store a member's rules for zones for which the cluster has none, or older ones."""

    node: str
    tzdata: str
    """The newest release on that member, which can change while it runs."""
    updates: tuple[ZoneUpdate, ...]

    def apply(self, state: ClusterState) -> Outcome[tuple[str, ...]]:
        """Store the rules; the value describes the updates that change offsets."""
        if self.node in state.nodes:
            state.nodes[self.node] = replace(state.nodes[self.node], tzdata=self.tzdata)
        until = _scheduled_until(state, self.at)
        changed = list[str]()
        zones = list[str]()
        for it in self.updates:
            if ZONE_RULES.of(state).get(it.zone) != it.replaces:  # another member was faster
                continue
            ZONE_RULES.of(state)[it.zone] = it.rules
            if it.replaces is None or it.replaces.data != it.rules.data:
                zones.append(it.zone)
            if it.replaces is not None and it.changes_offsets:
                replaced = ReplacedRules(zone=it.zone, data=it.replaces.data, until=until)
                REPLACED_RULES.of(state)[f"{zone_revision(state):08}"] = replaced
                changed.append(f"{it.zone} from {it.replaces.version} to {it.rules.version}")
        if zones:
            _recalculate(state, zones, until)
        return Outcome(tuple(changed))

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText | None:
        if not isinstance(outcome.value, tuple) or not outcome.value:
            return None
        return AuditText("cluster.time-zones", "cluster", ", ".join(outcome.value))


def _scheduled_until(state: ClusterState, at: datetime) -> datetime:
    """Return how far the scheduler has come: slightly past `at`, or before it after an outage."""
    if (due := state.next_due()) is not None and due <= at:
        at = due - timedelta(seconds=1)
    decided = (job.decided_until for job in state.jobs.values() if job.decided_until)
    return max((at, *decided, *(it.until for it in REPLACED_RULES.of(state).values())))


def _recalculate(state: ClusterState, zones: Iterable[str], after: datetime) -> None:
    if pending := pending_recalculation(state):
        zones, after = (*zones, *pending.zones), min(after, pending.after)
    RECALCULATION.of(state)[_ONLY_ROW] = Recalculation(zones=tuple(sorted({*zones})), after=after)


def end_replaced_rules(state: ClusterState, at: datetime) -> None:
    """Keep replaced rules from applying again after the clock was set back."""
    for key, it in [*REPLACED_RULES.of(state).items()]:
        if it.until > at:
            REPLACED_RULES.of(state)[key] = replace(it, until=at)
            _recalculate(state, [it.zone], at)


class CorrectedTime(Part, frozen=True, kw_only=True):
    job_id: str
    job_version: int
    due: Instant | None
    next_due: Instant | None


class CorrectNextTimes(LeaderCommand[None], frozen=True, kw_only=True, tag="CorrectNextTimes"):
    """Store one batch of a recalculation."""

    recalculation: Recalculation
    zone_revision: int
    jobs: tuple[CorrectedTime, ...]
    last_job: str
    """The last ID that was checked; empty for the final batch."""

    def apply(self, state: ClusterState) -> Outcome[None]:
        if not self._is_current(state):
            return refuse("behind", "a job or time zone changed during the recalculation")
        for it in self.jobs:
            state.put_job(replace(state.jobs[it.job_id], next_due=it.next_due))
        if self.last_job:
            RECALCULATION.of(state)[_ONLY_ROW] = replace(self.recalculation, last_job=self.last_job)
        else:
            del RECALCULATION.of(state)[_ONLY_ROW]
        return Outcome(None)

    def _is_current(self, state: ClusterState) -> bool:
        for it in self.jobs:
            job = state.jobs.get(it.job_id)
            if job is None or (job.version, job.next_due) != (it.job_version, it.due):
                return False
        is_same = self.zone_revision == zone_revision(state)
        return is_same and self.recalculation == pending_recalculation(state)
