# Replicated state: CONTRIBUTING.md says how to change it.
"""Autonomous jobs: which jobs qualify, and what the cluster and a node exchange about them."""

from collections.abc import Iterable
from datetime import date, datetime, timedelta
from typing import Annotated, Final, Literal

import msgspec

from croncord.domain.jobs.after_end import after_end_delay
from croncord.domain.model import ForEach, Instant, Job, JobSpec, Rollout, Value, script_sha256
from croncord.domain.runs.delays import with_jitter
from croncord.domain.runs.lifecycle import (
    REASONS_SINCE_8,
    MaybeReason,
    Reason,
    RunState,
    Trigger,
)
from croncord.domain.runs.record import Kill, Run, run_id, tick_key
from croncord.domain.runs.start_window import REPEATED_HOURS

REPORT_WITHIN: Final = timedelta(seconds=60)
"""After this long without a report, a run is lost."""
REPORT_ENTRIES_MAX: Final = 500
PROMPT: Final = timedelta(seconds=5)
"""A connected node reports a start within this time."""
EARLY_MAX: Final = 200
"""How many early runs of one delegation have records. The others wait for their times."""


def cluster_fields(spec: JobSpec) -> list[str]:
    """Return the fields whose values need the cluster, so that the job cannot be autonomous."""
    needs = {
        "heartbeat": spec.heartbeat,
        "target": len(spec.target.nodes) != 1 and not spec.target.every_node,
        "schedule": after_end_delay(spec),
        "locks": spec.locks,
        "secrets": spec.secrets,
        "after": spec.after,
        "wait_for": spec.wait_for,
        "for_each": spec.for_each != ForEach(),
        "rollout": spec.rollout != Rollout(),
        "calendars": spec.calendars,
        "business_days.calendars": spec.business_days.calendars,
        "delivery": spec.delivery == "at_least_once",
        "misfire.policy": spec.misfire.policy == "run_all",
        "overlap": spec.overlap in ("queue_all", "replace"),
    }
    return [field for field, value in needs.items() if value]


class Terms(Value, frozen=True, kw_only=True):
    """The part of a delegation that its node stores. A change makes the node read the job again."""

    id: int
    job_version: int
    anchor: Instant
    set_back_at: Instant | None = None
    first_due: Instant | None
    """The first delegated time of the job's current schedule."""
    former_until: Instant | None = None
    """Up to this time, the leader had already decided by an earlier schedule."""
    target: str = ""
    """The `Run.target` of its runs."""
    is_adopted: bool = False
    is_recalled: bool = False
    first_version: int = 0
    """The `job_version` with which the delegation began; a stored one can have 0."""


class Delegation(Value, frozen=True, kw_only=True):
    """One node's sole right to start a job's scheduled times after `reported_until`."""

    job_id: str
    node: str
    disk: str
    terms: Terms
    reported_until: Instant
    undecided_from: Instant | None
    """The job's `next_due`. The node reports only earlier times."""
    shard: tuple[int, int] = (0, 1)
    confirmed_version: int = 0
    has_backlog: bool = False
    """The node has more overdue entries than it has reported."""
    series: tuple[str, ...] = ()
    """The keys in `BACKLOG` that may have its unreported times."""
    excess: int = 0
    """How many more times it has lately reported than one per second of the schedule."""
    stops: Annotated[tuple[tuple[Instant, MaybeReason], ...], REASONS_SINCE_8] = ()
    """Each time at which the job was paused or deleted, or no longer so, since the recall."""
    kill: Kill | None = None
    """From a deletion, for the runs that the node has yet to report."""
    outlasts_node: bool = False
    """Set by a restore from a backup, whose former nodes may still be running."""
    has_returned: bool = False
    """Whether the node has reported a `returned` entry."""
    left_at: Instant | None = None
    """When its node was removed or replaced. The leader has decided the later times itself."""
    early: tuple[Instant, ...] = ()
    """The times after `reported_until` that started early, and have their records already."""

    @property
    def key(self) -> str:
        return f"{self.job_id}/{self.node}"

    @property
    def is_confirmed(self) -> bool:
        return self.confirmed_version == self.terms.job_version and not self.terms.is_recalled

    def stop_at(self, time: datetime) -> Reason | None:
        return next((reason for at, reason in reversed(self.stops) if at <= time), None)

    def kill_for(self, time: datetime) -> Kill | None:
        """Return the kill for the run of that time, unless the job had been restored by then."""
        if self.kill and any(self.kill.requested_at < at <= time for at, _ in self.stops):
            return None
        return self.kill

    def early_entries(self, entries: Iterable["Entry"], now: datetime) -> list["Entry"]:
        """Return those that started early by the cluster's clock, and are to get records now."""
        first = max(now + PROMPT, self.reported_until)
        last = now + timedelta(hours=REPEATED_HOURS)
        started = {it.time: it for it in entries if it.has_started and first < it.time <= last}
        new = sorted(started.keys() - set(self.early))
        return [started[it] for it in new[: EARLY_MAX - len(self.early)]]

    def has_passed(self, time: datetime, now: datetime) -> bool:
        """Whether the leader, whose clock shows `now`, will decide nothing more up to that time."""
        if time <= self.reported_until:
            return True
        return time <= now and (self.undecided_from is None or time < self.undecided_from)


Action = Literal[
    "started", "caught_up", "overlap", "queue_full", "released", "late", "host_off", "returned"
]
"""`returned`: a recall came before the node could catch up on the time, so the leader does."""


class Entry(Value, frozen=True, kw_only=True):
    """What a node has done about one scheduled time."""

    time: Instant
    action: Action
    at: Instant
    """When the script was to start, or the time was given up, by the node's clock."""
    job_version: int
    business_date: date | None = None
    set_back_at: Instant | None = None
    """For the run ID of a time that recurs; see `tick_key`."""
    parameters: dict[str, str] | None = None
    """The values that its schedule sets."""
    detail: Annotated[str, msgspec.Meta(max_length=500)] = ""

    @property
    def has_started(self) -> bool:
        return self.action in ("started", "caught_up")

    def is_overdue(self, now: datetime) -> bool:
        """Whether it belongs to a backlog."""
        began = self.at if self.action == "started" else self.time
        return now - began > REPORT_WITHIN

    def run_id(self, job_id: str, target: str) -> str:
        return run_id(job_id, self.time, tick_key(self.set_back_at), target)


def run_of(job: Job, node: str, target: str, shard: tuple[int, int], entry: Entry) -> Run:
    """Return the pending record of an entry, for both its script and the run history."""
    trigger = Trigger.CATCH_UP if entry.action in ("caught_up", "returned") else Trigger.SCHEDULE
    defaults = job.spec.default_parameter_values()
    given = entry.parameters or {}
    # A worker must not pass its own values to a rerun on another node.
    known = {(it.name, value) for it in job.spec.parameters for value in it.by_schedule.values()}
    return Run(
        id=entry.run_id(job.id, target),
        job_id=job.id,
        job=job.name,
        job_version=job.version,
        script_sha256=script_sha256(job.spec.script),
        image=job.spec.container.image,
        nominal_time=entry.time,
        business_date=entry.business_date,
        due_at=with_jitter(job, entry.time),
        trigger=Trigger.EVERY_NODE if target else trigger,
        state=RunState.PENDING,
        delegated_to=node,
        environment=defaults | dict(it for it in given.items() if it in known),
        target=target,
        shard_index=shard[0],
        shard_count=shard[1],
        decided_at=entry.at,
        decided_by=f"node:{node}",
    )
