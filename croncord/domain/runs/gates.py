# Replicated state: CONTRIBUTING.md says how to change it.
"""The table of the rules that can stop, delay or report each kind of run.

The state machine, the scheduler and the notifier look up a run's rules here instead of testing its
trigger. The manual prints the table.
"""

from datetime import datetime
from enum import StrEnum
from types import MappingProxyType
from typing import Final, Literal, NamedTuple

from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import Reason, Trigger
from croncord.domain.runs.record import Run

QUEUE_MAX: Final = 10_000
"""How many active runs a job can have before requests and upstream jobs get no more."""


class Source(StrEnum):
    """The cause of a run. More specific than `Trigger`, which scripts and the API see."""

    SCHEDULE = "schedule"
    CATCH_UP = "catch_up"
    EVERY_NODE = "every_node"
    """A scheduled run of an every-node job, or a run for a node that joined or booted."""
    MANUAL = "manual"
    DELAYED = "delayed"
    WEBHOOK = "webhook"
    PAUSABLE_WEBHOOK = "pausable_webhook"
    DEPENDENCY = "dependency"
    BACKFILL = "backfill"
    BACKFILL_STEP = "backfill_step"
    RERUN = "rerun"
    """A rerun or a resume."""


class Gates(NamedTuple):
    """One row of the table. The defaults are those of a manual run."""

    job_pause: Literal["stops", "if_later", "ignored"] = "ignored"
    """`stops` skips a new run and holds one that exists. `if_later` skips the run when its time
    comes, if the job was paused after the request."""
    cluster_pause: Literal["stops", "holds", "when_due", "ignored"] = "ignored"
    """`holds` also holds a new run, because it continues work that has begun."""
    calendar: Literal["scheduled_time", "start_time", "ignored"] = "ignored"
    """The instant at which the job's calendars and its start and end dates must allow the run.
    Unless it is `ignored`, a blackout that begins after the trigger holds the run."""
    overlap: Literal["policy", "queue_with_inputs", "queue", "always_queue", "own_limit"] = (
        "queue_with_inputs"
    )
    """`queue` waits where the policy would skip; `always_queue` also never replaces or is replaced."""
    locks: Literal["one_waits", "wait"] = "wait"
    approval: Literal["required", "optional", "refused", "ignored"] = "required"
    """`optional` depends on the workflow run; see `croncord.state.runs.approval_rules`."""
    wait_from: Literal["scheduled_time", "due_time"] = "due_time"
    """Every run waits for `wait_for`. This is the time from which `wait_until` counts."""
    deadline: bool = True
    skip_alert: Literal["each", "step", "persistent"] = "each"
    """Which skipped runs are reported; see `croncord.domain.notifications.alert_rules`."""


_SCHEDULED: Final = Gates(
    job_pause="stops",
    cluster_pause="stops",
    calendar="scheduled_time",
    overlap="policy",
    locks="one_waits",
    approval="ignored",
    wait_from="scheduled_time",
    skip_alert="persistent",
)
GATES: Final = MappingProxyType(
    {
        Source.SCHEDULE: _SCHEDULED,
        Source.CATCH_UP: _SCHEDULED,
        Source.EVERY_NODE: _SCHEDULED,
        Source.MANUAL: Gates(),
        Source.DELAYED: Gates(job_pause="if_later", cluster_pause="when_due", overlap="queue"),
        Source.WEBHOOK: Gates(),
        Source.PAUSABLE_WEBHOOK: Gates(
            job_pause="stops", cluster_pause="stops", calendar="start_time"
        ),
        Source.DEPENDENCY: Gates(
            job_pause="stops",
            cluster_pause="holds",
            calendar="start_time",
            overlap="queue",
            approval="optional",
            skip_alert="step",
        ),
        Source.BACKFILL: Gates(overlap="own_limit", approval="refused", deadline=False),
        Source.BACKFILL_STEP: Gates(
            job_pause="stops",
            overlap="always_queue",
            approval="optional",
            deadline=False,
            skip_alert="step",
        ),
        Source.RERUN: Gates(overlap="always_queue", deadline=False),
    }
)
_OF_TRIGGER: Final = MappingProxyType(
    {
        Trigger.SCHEDULE: Source.SCHEDULE,
        Trigger.RETRY: Source.SCHEDULE,
        Trigger.ELSEWHERE: Source.SCHEDULE,
        Trigger.CATCH_UP: Source.CATCH_UP,
        Trigger.EVERY_NODE: Source.EVERY_NODE,
        Trigger.BACKFILL: Source.BACKFILL,
        Trigger.TRIAL: Source.MANUAL,
    }
)


def source_of(run: Run) -> Source:
    """Return the run's row of the table, also for an old record."""
    if run.trigger is Trigger.AFTER:
        return Source.BACKFILL_STEP if run.inherited.is_backfill else Source.DEPENDENCY
    if run.trigger is not Trigger.MANUAL:
        return _OF_TRIGGER[run.trigger]
    if run.rerun_of or run.upstream:
        return Source.RERUN
    if run.is_later or run.nominal_time > run.decided_at:
        return Source.DELAYED
    if run.respects_pauses:
        return Source.PAUSABLE_WEBHOOK
    return Source.WEBHOOK if run.by.startswith("address:") else Source.MANUAL


def is_for_boot_or_join(run: Run) -> bool:
    return run.trigger is Trigger.EVERY_NODE and bool(run.by)


def may_be_for_the_past(run: Run) -> bool:
    """Whether it can be for any past due time. A step can, after a rerun of an earlier step."""
    sources = (Source.BACKFILL, Source.BACKFILL_STEP, Source.RERUN, Source.DEPENDENCY)
    return source_of(run) in sources


def gates_of(run: Run) -> Gates:
    """Return the run's row. With `wait_for` or a given date it queues: no run does another's date."""
    gates = GATES[source_of(run)]
    if (run.wait is None and not run.is_date_given) or gates.overlap == "own_limit":
        return gates
    return gates._replace(overlap="always_queue", locks="wait")


def stopping_pause(gates: Gates, job: Job, *, is_cluster_paused: bool) -> Reason | None:
    """Return the pause that skips or holds a run with these rules, at any time before it starts."""
    if job.spec.paused and gates.job_pause == "stops":
        return Reason.PAUSED
    if is_cluster_paused and gates.cluster_pause in ("stops", "holds"):
        return Reason.CLUSTER_PAUSED
    return None


def pause_when_due(run: Run, job: Job, *, is_cluster_paused: bool) -> Reason | None:
    """Return the pause that stops a delayed run when its time comes."""
    gates = gates_of(run)
    if is_cluster_paused and gates.cluster_pause == "when_due":
        return Reason.CLUSTER_PAUSED
    is_later = job.spec.paused and job.paused_at is not None and job.paused_at > run.decided_at
    return Reason.PAUSED if is_later and gates.job_pause == "if_later" else None


def outside_dates(job: Job, at: datetime) -> str:
    """Return why the job's start or end date forbids a run at that time; empty if allowed."""
    if job.spec.start_at is not None and at < job.spec.start_at:
        return "the job's start date (start_at) has not come yet"
    if job.spec.end_at is not None and at >= job.spec.end_at:
        return "the job's end date (end_at) has passed"
    return ""


def queues(run: Run) -> bool:
    """Return whether the run waits for the job's active run even if the policy is `skip`."""
    if run.turn is not None:  # the policy was applied to its whole group
        return True
    if run.was_held:  # the hold, not a slow script, has brought the runs together
        return True
    overlap = gates_of(run).overlap
    if overlap == "queue_with_inputs":
        return bool(run.environment or run.secrets or run.given or run.approval)
    return overlap != "policy" or run.waits_deferred
