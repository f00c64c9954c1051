# Replicated state: CONTRIBUTING.md says how to change it.
"""The missed times that jobs with `misfire.if_host_was_up` have not caught up on yet.

A pause drops them if the next run becomes due, or the node returns, while it lasts. Canceling the
waiting run or restoring a backup drops them too. A `lost` run may have started, so it is not caught
up.
"""

from msgspec.structs import replace

from croncord.domain.model import Instant, Value
from croncord.domain.runs.deferral import is_scheduled
from croncord.domain.runs.lifecycle import PAUSES, Reason, RunState
from croncord.domain.runs.record import Run
from croncord.domain.runs.start_window import catch_up_host, is_missed_time
from croncord.state.state import ClusterState, FeatureTable


class MissedTimes(Value, frozen=True, kw_only=True):
    node: str
    first: Instant
    last: Instant
    has_off_record: bool = False
    """Whether a run record already says that the host was off."""


MISSED_TIMES = FeatureTable("missed_times", MissedTimes)
"""By job ID."""


def note_missed_time(state: ClusterState, ended: Run) -> None:
    job = state.jobs.get(ended.job_id)
    node = catch_up_host(job.spec) if job else ""
    if not node or ended.claimed_at or ended.attempts or ended.delegated_to:
        return
    if ended.reason in PAUSES or ended.state is RunState.KILLED:  # a user wants no run
        forget_missed_times(state, ended)
    elif is_missed_time(ended):
        table = MISSED_TIMES.of(state)
        time = ended.nominal_time
        known = table.get(ended.job_id) or MissedTimes(node=node, first=time, last=time)
        table[ended.job_id] = replace(
            known,
            node=node,
            first=min(known.first, time),
            last=max(known.last, time),
            has_off_record=ended.reason is Reason.HOST_OFF,
        )


def forget_missed_times(state: ClusterState, run: Run) -> None:
    """Let a scheduled run, or the rerun of one of them, stand for the job's missed times."""
    missed = MISSED_TIMES.of(state).get(run.job_id)
    if missed is None:
        return
    if is_scheduled(run) or (run.rerun_of and run.nominal_time >= missed.first):
        del MISSED_TIMES.of(state)[run.job_id]
