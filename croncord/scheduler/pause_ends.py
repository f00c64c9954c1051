"""The end times of pauses, mutes and acknowledgments. Pure.

A pause skips exactly the ticks before its end time, also after an outage: the pause ends once those
are decided, and later ticks are decided once it has ended.
"""

from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Final

from croncord.domain.model import Job
from croncord.scheduler.planner_input import PlannerInput
from croncord.state.adoptions.table import refuse_during_handover
from croncord.state.notifications.outbox import MUTES, Mute
from croncord.state.notifications.reports import ACKNOWLEDGED
from croncord.state.quiet.commands import EndQuiet
from croncord.state.quiet.table import CLUSTER, PAUSE_DETAILS, PauseDetails, pause_details
from croncord.state.state import ClusterState

_BATCH: Final = 100
_WAIT_MAX: Final = timedelta(minutes=1)
"""A tick that cannot be decided must not prolong a pause."""


def decidable_until(state: ClusterState, job: Job, until: datetime) -> datetime:
    """Limit `until` to just before the time at which the job's last pause ends."""
    if not (job.spec.paused or state.paused):
        return until
    pauses = (job.id, job.spec.paused), (CLUSTER, state.paused)
    ends = [pause_details(state, key).until for key, applies in pauses if applies]
    return until if None in ends else min(until, max(filter(None, ends)) - timedelta.resolution)


def due_ends(state: ClusterState, facts: PlannerInput) -> tuple[EndQuiet | None, datetime | None]:
    """Return the command for the end times that have passed, and the next end time."""
    pauses = _end_times(state, PAUSE_DETAILS.of(state))
    mutes = _end_times(state, MUTES.of(state))
    resumed = tuple(key for key, end in pauses if _may_resume(state, facts, key, end))[:_BATCH]
    failures = state.failures.acknowledgment_ends(_BATCH)
    problems = [(key, it.until) for key, it in ACKNOWLEDGED.of(state).items() if it.until]
    command = EndQuiet(
        at=facts.now,
        by=facts.by,
        term=facts.term,
        pauses=resumed,
        mutes=_passed(mutes, facts.now),
        failures=_passed(failures, facts.now),
        problems=_passed(problems, facts.now),
    )
    has_ends = resumed or command.mutes or command.failures or command.problems
    if facts.knows_time and has_ends:
        return command, None
    ends = (end for _, end in pauses + mutes + failures + problems)
    return None, min((it for it in ends if it > facts.now), default=None)


def _passed(ends: list[tuple[str, datetime]], now: datetime) -> tuple[str, ...]:
    return tuple(key for key, end in ends if end <= now)[:_BATCH]


def _end_times(
    state: ClusterState, table: Mapping[str, PauseDetails | Mute]
) -> list[tuple[str, datetime]]:
    """Skip deleted jobs, which keep their entries in case they are restored."""
    return [
        (key, it.until)
        for key, it in table.items()
        if it.until and (key in state.jobs or key == CLUSTER)
    ]


def _may_resume(state: ClusterState, facts: PlannerInput, key: str, end: datetime) -> bool:
    if end > facts.now or refuse_during_handover(state, key):
        return False
    due = state.next_due() if key == CLUSTER else state.jobs[key].next_due
    waits_since = max(end, facts.led_since or end, *(facts.passed_over or ()))
    return due is None or due >= end or facts.now - waits_since > _WAIT_MAX
