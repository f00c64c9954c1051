"""Explanations of why a job is not running, and when and where it runs next."""

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime

from croncord.domain.jobs.after_end import after_end_delay
from croncord.domain.model import Job, Target, join_names
from croncord.domain.reasons import REASONS
from croncord.domain.runs.explanation import Step, actor, span, when
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import conditions
from croncord.operations.jobs import NextView, PlacementView
from croncord.protocol.vitals import NodeReport
from croncord.scheduler.admission import Admission, Requirements
from croncord.scheduler.obstacles import Obstacle, obstacle_for
from croncord.service.adoption_status import handover_text
from croncord.service.auth.rbac import Caller
from croncord.service.autonomous.nodes import contact_warnings, starting_nodes, undelegated_warnings
from croncord.service.jobs.heartbeats import next_ping_text
from croncord.service.jobs.matching_nodes import placement, user_warnings
from croncord.service.jobs.next_allowed_time import OpenTicks, next_manual_run
from croncord.service.runs.pending_reason import waits_for
from croncord.state.runs.after_end import has_scheduled_run
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_or_none

_RUNS_SHOWN = 20


def next_view(
    state: ClusterState, job: Job, now: datetime, node_reports: Sequence[NodeReport] = ()
) -> NextView:
    """Return the time and the candidate nodes of the job's next run."""
    where = placement(state, node_reports, job.spec, job)
    due = OpenTicks().next(state, job)
    manual_at = next_manual_run(state, job)
    if manual_at is not None and (due is None or manual_at <= due):
        due = manual_at
        text = f"A manual run is scheduled for {when(manual_at)}."
    elif job.spec.heartbeat:
        text = next_ping_text(state, job, now)
    elif handover := handover_text(state, job):
        text = handover
    elif due is None and (awaited := next_run_awaits(state, job)):
        text = f"The next run is due {awaited}."
    elif due is None:
        text = "No run is scheduled."
        if job.next_due is not None and not job.spec.paused:
            text = "No run is scheduled: the job's calendars block all upcoming scheduled times."
    else:
        text = f"The next run is scheduled for {when(due)}, {_where_next(state, job, where)}."
    return NextView(at=iso_or_none(due), placement=where, text=text)


def _where_next(state: ClusterState, job: Job, where: PlacementView) -> str:
    target = job.spec.target
    names = ", ".join(where.available)
    if owners := starting_nodes(state, job.id):
        return (
            f"and starts on {join_names(owners)} even without the cluster, if CronCord runs there"
        )
    if (former := state.delegations.of_job(job.id)) and not target.every_node:
        return f"but only {join_names(former)} can start it until it reports or you reclaim the job"
    if not where.available:
        return f"but no node is available; {where.text}"
    if target.every_node:
        return f"on each of {names}; {where.text}"
    if target.strategy == Target().strategy:
        return f"on one of {names}; {where.text}"
    return f"on one of {names} (selected by the {target.strategy} strategy); {where.text}"


def next_run_awaits(state: ClusterState, job: Job) -> str:
    """Describe the next run of an `@after-end` job while its time is unknown; else empty."""
    delay = after_end_delay(job.spec)
    if delay is None or job.spec.paused:
        return ""
    if state.paused:
        return "after the cluster is resumed"
    is_active = has_scheduled_run(state, job)
    return f"{span(delay.total_seconds())} after the active run ends" if is_active else ""


def explain_job_status(
    state: ClusterState,
    job: Job,
    open_runs: Iterable[Run],
    now: datetime,
    *,
    leader: str | None,
    node_reports: Sequence[NodeReport] = (),
    caller: Caller | None = None,
) -> list[Step]:
    """Explain why the job is not running now, or describe its active runs."""
    which = "only the scheduled runs" if starting_nodes(state, job.id) else "no runs"
    no_leader = f"The cluster has no leader or has lost quorum, so {which} can start."
    steps = [] if leader else [_plain(no_leader)]
    steps += _rules(state, job, leader, node_reports)
    runs = sorted(open_runs, key=lambda run: (run.lacks_turn, run.group or run.id, run.shard_index))
    for run in runs[:_RUNS_SHOWN]:
        if run.state is RunState.RUNNING:
            steps.append(_running(state, run))
        else:
            steps.append(waits_for(state, run, now, leader, node_reports, caller=caller))
    if len(runs) > _RUNS_SHOWN:
        steps.append(_plain(f"Showing {_RUNS_SHOWN} of {len(runs)} active runs."))
    if not steps:
        steps.append(_idle(job, now))
        steps += _idle_upstream(state, job)
    if job.spec.autonomous:
        steps += (_plain(text, "autonomous") for text in undelegated_warnings(state, job))
    return steps


def node_obstacle(
    state: ClusterState, job: Job, leader: str | None, node_reports: Sequence[NodeReport]
) -> Obstacle | None:
    """Return why no node can run the job, unless the job's own runs fill its nodes."""
    if job.spec.heartbeat or state.delegations.of_job(job.id):
        return None
    admission = Admission.from_reports(state, node_reports, leader or "")
    obstacle = obstacle_for(admission, Requirements.of(state, job))
    if obstacle and obstacle.reason is Reason.NO_CAPACITY and state.runs_with_node(job.id):
        return None
    return obstacle


def _rules(
    state: ClusterState, job: Job, leader: str | None, node_reports: Sequence[NodeReport]
) -> Iterator[Step]:
    if handover := handover_text(state, job):
        yield _plain(handover, "adoption")
    elif job.spec.paused:
        by = f" by {actor(job.paused_by)}" if job.paused_by else ""
        text = f"The job has been paused{by}"
        if job.is_auto_paused:
            text = "The job failed too many times in a row and has been paused automatically"
        since = f" since {when(job.paused_at)}" if job.paused_at else ""
        yield Step(at=job.paused_at, text=f"{text}{since}.", rule="paused")
    if job.spec.heartbeat:
        yield from _external_status(state, job)
        return
    yield from (_plain(text, "autonomous") for text in contact_warnings(state, job))
    failures = user_warnings(
        Admission.from_reports(state, node_reports), Requirements.of(state, job)
    )
    yield from (_plain(text, "user") for text in failures)
    if state.paused:
        yield _plain("The cluster is paused.", "cluster pause")
    elif obstacle := node_obstacle(state, job, leader, node_reports):
        yield _plain(obstacle.sentence, REASONS[obstacle.reason].rule)


def _external_status(state: ClusterState, job: Job) -> Iterator[Step]:
    yield _plain("This is a heartbeat job: it runs elsewhere, and CronCord only records its pings.")
    for url in state.addresses.get(job.id, ()):
        if url.begun_at:
            text = f"A run reported its start at {when(url.begun_at)}, and no result yet."
            yield Step(at=url.begun_at, text=text)


def _running(state: ClusterState, run: Run) -> Step:
    since = run.started_at or run.claimed_at
    text = f"Run {run.id} is running on {run.node}"
    text += f" since {when(since)}." if since else "."
    node = state.nodes.get(run.node or "")
    if node is not None and not node.up:
        text += " That node is down, so the run may have ended."
    return Step(at=since, text=text, node=run.node)


def _idle(job: Job, now: datetime) -> Step:
    due = job.next_due
    if due is not None and due > now:
        wait = span(round((due - now).total_seconds()))
        text = f"No run is due now. The next scheduled time is {when(due)}, in {wait}."
        return Step(at=due, text=text, rule="schedule")
    if due is not None:
        return Step(
            at=due,
            text=f"The leader is processing the run scheduled for {when(due)}.",
            rule="schedule",
        )
    if job.spec.after or job.rights.suspended:
        return _plain(_dependency_text(job), "after")
    if job.spec.schedule == ("@manual",) and job.spec.target.on_boot:
        return _plain("The job has no schedule. It runs when its host boots.", "target.on_boot")
    if job.spec.schedule == ("@manual",):
        return _plain(
            "The job has no schedule. It runs only when a user, a webhook or an upstream job starts it.",
            "schedule",
        )
    return _plain("The schedule has no future run times.", "schedule")


def _idle_upstream(state: ClusterState, job: Job) -> Iterator[Step]:
    for name, wanted in conditions(job).items():
        upstream = None if name in job.rights.suspended else state.job_named(name)
        last = state.result_of(upstream.id).worst if upstream else None
        if last and last.reason is Reason.NOTHING_TO_DO and "always" not in wanted:
            text = f"The last run of {name} had nothing to do, so it did not start this job."
            yield Step(at=last.finished_at, text=text, rule="after")


def _dependency_text(job: Job) -> str:
    if job.rights.suspended:
        return (
            "A dependency of the job is suspended, because the upstream job was deleted or moved "
            "to another team. That job no longer starts this one."
        )
    names = ", ".join(dict.fromkeys(dependency.job for dependency in job.spec.after))
    if job.spec.after_mode == "all":
        return (
            f"The job runs after all of its upstream jobs ({names}) have finished in the same "
            "workflow."
        )
    return f"The job runs after an upstream job ({names}) finishes."


def _plain(text: str, rule: str | None = None) -> Step:
    return Step(at=None, text=text, rule=rule)
