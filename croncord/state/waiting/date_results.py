# Replicated state: CONTRIBUTING.md says how to change it.
"""The result of each business date of the jobs that other jobs wait for.

The run that was created last decides, unless it repeats an earlier scheduled time of the date. A
run group counts as one run. An every-node job must succeed on all nodes.
"""

from datetime import date, datetime
from typing import Final

from msgspec.structs import replace

from croncord.domain.jobs.after_end import after_end_delay
from croncord.domain.jobs.eligibility import is_expected
from croncord.domain.jobs.failures import Work
from croncord.domain.model import Instant, Job, Value
from croncord.domain.runs.gates import Source, source_of
from croncord.domain.runs.lifecycle import MaybeReason, Reason, RunState, Trigger
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import status
from croncord.state.failures.reading import work_of_run
from croncord.state.state import ClusterState, FeatureTable

DATES_KEPT: Final = 62
"""Per job, in addition to the dates that runs wait for."""
GAPS_KEPT: Final = 50
"""Per date. One is enough for a warning; the others matter once that one was rerun."""
_DROPPED: Final = (Reason.PAUSED, Reason.CLUSTER_PAUSED, Reason.RESTORED, Reason.WAIT_EXPIRED)


class Ended(Value, frozen=True, kw_only=True):
    run: str
    state: RunState
    reason: MaybeReason = None


class Gap(Value, frozen=True, kw_only=True):
    """A scheduled time that did not succeed. A later one closes its failure, but may lack its data."""

    run: str
    time: Instant
    node: str = ""
    inputs: str
    """`Work.key`, without the node, date and time."""


class DateResult(Value, frozen=True, kw_only=True):
    flow: str = ""
    """The workflow run of the deciding runs; empty if no run counts."""
    created_at: Instant | None = None
    last_scheduled: Instant | None = None
    success: str = ""
    problems: dict[str, Ended] = {}  # noqa: RUF012  # a struct: each gets a copy
    """By node for an every-node job."""
    missing_shards: tuple[int, ...] = ()
    earlier_success: str = ""
    """Decides if the newest runs had nothing to do on all nodes."""
    ignored: Ended | None = None
    """The last run that did not count, to explain the wait."""
    has_history: bool = False
    """Whether it includes the runs from before any job waited for this one."""
    gaps: tuple[Gap, ...] = ()

    @property
    def successful_run(self) -> str:
        return "" if self.problems or self.missing_shards else self.success or self.earlier_success


RESULTS = FeatureTable("date_results", DateResult)
DATES = FeatureTable("result_dates", tuple[date, ...])
"""By job ID, the dates that have a result, in order."""


def date_result(state: ClusterState, job_id: str, day: date) -> DateResult:
    return RESULTS.of(state).get(f"{job_id}/{day}") or DateResult()


def counted_dates(state: ClusterState, job_id: str) -> list[date]:
    """Return the retained dates for which a run of the job counts."""
    return [it for it in DATES.of(state).get(job_id, ()) if date_result(state, job_id, it).flow]


def counts_alone(run: Run) -> bool:
    """Whether the run counts by itself. The result of a group for one node would hide that node."""
    return not run.group or run.shard_count == 1


def record_result(state: ClusterState, run: Run) -> None:
    """Count a finished run, or the result of a whole run group."""
    job = state.jobs.get(run.job_id)
    if job is None:
        return
    is_awaited = job.id in state.waits.for_jobs or state.has_waiters(job.name)
    has_steps = bool(state.jobs_after(job.name))
    if run.business_date is None or not (is_awaited or has_steps):
        forget_results(state, job.id)
        return
    known = date_result(state, job.id, run.business_date)
    result = with_run(state, job, known, run)
    # A wait for a later step needs only the dates that have had a gap.
    if is_awaited or result.gaps or known != DateResult():
        store_result(state, job.id, run.business_date, result)


def store_result(state: ClusterState, job_id: str, day: date, result: DateResult) -> None:
    results = RESULTS.of(state)
    days = DATES.of(state).get(job_id, ())
    results[f"{job_id}/{day}"] = result
    state.waits.mark(job_id, day)
    if day not in days:
        ordered = sorted((*days, day))
        unused = set(ordered[:-DATES_KEPT]).difference(state.waits.for_jobs.get(job_id, ()))
        for old in unused:
            del results[f"{job_id}/{old}"]
        DATES.of(state)[job_id] = tuple(it for it in ordered if it not in unused)


def forget_results(state: ClusterState, job_id: str) -> None:
    """Drop a job's results. The leader reads those that are needed from the run history again."""
    for day in DATES.of(state).pop(job_id, ()):
        del RESULTS.of(state)[f"{job_id}/{day}"]
    state.waits.mark(job_id)


def with_run(state: ClusterState, job: Job, known: DateResult, run: Run) -> DateResult:
    """Add a finished run of the date."""
    if run.delegated_to:
        known = _without_unreported(known, run)
    return replace(_with_deciding_run(state, job, known, run), gaps=_gaps(state, job, known, run))


def _without_unreported(known: DateResult, run: Run) -> DateResult:
    """Let reported runs decide. `blocker_of` waits for the rest of a backlog."""
    known = replace(known, gaps=tuple(it for it in known.gaps if it.run != run.id))
    if run.shard_count == 1 and [it.reason for it in known.problems.values()] == [
        Reason.UNREPORTED
    ]:
        return replace(known, problems={}, created_at=None, last_scheduled=None)
    return known


def _gaps(state: ClusterState, job: Job, known: DateResult, run: Run) -> tuple[Gap, ...]:
    """Return the date's gaps after a run. A failed scheduled run adds one; a success fills some.

    With `any_success`, the run for 11:00 makes up for that of 10:00, so there are no gaps.
    """
    if job.spec.recovery == "any_success":
        return ()
    if _leaves_work_undone(job, run):
        if not _is_for_scheduled_time(run):
            return known.gaps
        work = work_of_run(state, job, run)
        gap = Gap(run=run.id, time=run.nominal_time, node=work.node, inputs=_inputs_key(work))
        return (*known.gaps, gap)[:GAPS_KEPT]
    if not known.gaps or status(run).job != "success":
        return known.gaps
    work = work_of_run(state, job, run)
    return tuple(it for it in known.gaps if not _fills(run, work, it))


def _leaves_work_undone(job: Job, run: Run) -> bool:
    rule = status(run)
    if rule.owed == "still":  # a retry or rerun has found nothing to do after a failure
        return True
    if rule.dependents == "failure" and rule.job != "dropped":  # a replaced run has a successor
        return True
    return _is_dropped(job, run)


def _inputs_key(work: Work) -> str:
    return replace(work, node="", date=None, time=None).key


def _fills(success: Run, work: Work, gap: Gap) -> bool:
    """Whether a success has done the work of a gap. The run for 11:00 does not do that of 10:00."""
    if gap.node and work.node and gap.node != work.node:
        return False
    if gap.time == success.nominal_time:
        return True
    # A request for the date stands for all of its times, as does the same file.
    is_repetition = bool(success.rerun_of or success.inherited.generation)
    is_request = not (_is_for_scheduled_time(success) or is_repetition)
    return (is_request or bool(work.files)) and gap.inputs == _inputs_key(work)


def _is_dropped(job: Job, run: Run) -> bool:
    """Whether the run was skipped although the job's definition asks for its work."""
    # The next run of an `@after-end` job takes over the work.
    if run.state is not RunState.SKIPPED or after_end_delay(job.spec) is not None:
        return False
    if run.reason in (Reason.QUEUE_FULL, Reason.EXPIRED):
        # For other runs, a full queue is the concurrency policy.
        return run.trigger is Trigger.AFTER or bool(job.spec.wait_for)
    return run.reason in _DROPPED


def _with_deciding_run(state: ClusterState, job: Job, known: DateResult, run: Run) -> DateResult:
    """Let a run replace the date's result, add its node to that result, or leave it as it is."""
    if known.last_scheduled is not None and run.nominal_time < known.last_scheduled:
        return known  # a rerun of the morning's run, after the evening's has ended
    if _is_ignored(run):
        return replace(known, ignored=_ended(run))
    node = run.target if job.spec.target.every_node else ""
    if node and _is_partial(state, job, known, run):
        if not known.flow:  # a run on one node does not complete the date for the others
            return replace(known, ignored=_ended(run))
        return _with_node(known, node, run)
    if node and run.flow_id == known.flow and not _was_skipped_as_whole(known):
        return _with_node(known, node, run)  # another node's share of the same trigger
    if _is_overtaken(known, run):
        return known
    return _new_result(known, node, run)


def _created_at(run: Run) -> datetime:
    """Return when the run counts as created. For a delayed run, that is when it became due."""
    return run.nominal_time if source_of(run) is Source.DELAYED else run.decided_at


def _is_overtaken(known: DateResult, run: Run) -> bool:
    """Whether a slow run ends after one that was created later, and is for no later time."""
    if known.created_at is None or _created_at(run) >= known.created_at:
        return False
    if not _is_for_scheduled_time(run):
        return True
    return run.nominal_time <= (known.last_scheduled or known.created_at)


def _new_result(known: DateResult, node: str, run: Run) -> DateResult:
    """Return a result that begins with this run. The trigger's other nodes are still missing."""
    newest = DateResult(
        flow=run.flow_id,
        created_at=_created_at(run),
        last_scheduled=run.nominal_time if _is_for_scheduled_time(run) else known.last_scheduled,
        missing_shards=tuple(range(run.shard_count)) if node else (),
        earlier_success=known.successful_run,
        has_history=known.has_history,
    )
    return _with_node(newest, node, run)


def _is_for_scheduled_time(run: Run) -> bool:
    """Whether the run is for a scheduled time of its job or of its workflow's first job."""
    if source_of(run) in (Source.BACKFILL, Source.BACKFILL_STEP):
        return True
    return not run.by and (run.trigger is not Trigger.AFTER or run.inherited.request is None)


def _with_node(known: DateResult, node: str, run: Run) -> DateResult:
    problems = {key: it for key, it in known.problems.items() if key != node}
    had_no_work = status(run).date == "no_work"
    if not run.did_work and not had_no_work:
        problems[node] = _ended(run)
    shard = run.shard_index if run.flow_id == known.flow else None
    return replace(
        known,
        success=run.id if run.did_work else known.success,
        problems=problems,
        missing_shards=tuple(it for it in known.missing_shards if it != shard),
        ignored=_ended(run) if had_no_work else None,
    )


def _is_ignored(run: Run) -> bool:
    if run.is_later:  # it was canceled before its time
        return True
    rule = status(run).date
    if rule == "unapproved":
        return run.trigger is not Trigger.AFTER  # a request that was never approved
    # One of several nodes is never ignored, or the result would go on waiting for that node.
    return run.shard_count == 1 and rule != "counts"


def _is_partial(state: ClusterState, job: Job, known: DateResult, run: Run) -> bool:
    """Whether the run was started for one of an every-node job's several nodes, as a repair is."""
    if run.shard_count > 1:
        return _repeats_one_node(known, run)
    if _is_for_scheduled_time(run):
        return False  # the schedule has started it on all nodes that there were: one
    others = (node for node in state.nodes.values() if node.name != run.target)
    return any(is_expected(job, node) for node in others)


def _repeats_one_node(known: DateResult, run: Run) -> bool:
    """Whether it is a rerun that can be added to the results of the other nodes."""
    if not run.rerun_of or not known.flow:
        return False
    repeats_skipped_trigger = _was_skipped_as_whole(known) and run.flow_id == known.flow
    return not repeats_skipped_trigger


def _was_skipped_as_whole(known: DateResult) -> bool:
    """Whether the trigger has no results by node, so that its rerun starts a new result."""
    return "" in known.problems


def _ended(run: Run) -> Ended:
    return Ended(run=run.id, state=run.state, reason=run.reason)
