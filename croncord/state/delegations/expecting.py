# Replicated state: CONTRIBUTING.md says how to change it.
"""The records of delegated times that their nodes have not reported.

A record stays pending while its run is queued behind a running one. It also does so for up to an
hour while its node reports older runs or has a clock that is behind.
"""

from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime, timedelta
from itertools import islice, takewhile
from typing import Final

from msgspec.structs import replace

from croncord.domain.delegation import REPORT_WITHIN, Delegation
from croncord.domain.model import Job, Seconds
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import Run, tick_run_id
from croncord.state.command import Command, LeaderCommand
from croncord.state.runs.backlog import BACKLOG, Series, TimeRange, drop_from_backlog
from croncord.state.runs.endings import end_run, not_launched
from croncord.state.state import ClusterState, FeatureTable, Outcome

RECLAIMED = FeatureTable("reclaimed", tuple[Delegation, ...])
"""By job ID, the delegations that ended at `reported_until`, while earlier times are undecided."""
BACKLOG_PATIENCE: Final = timedelta(hours=1)
"""How long a record stays pending while its node reports earlier times."""


def owners_at(state: ClusterState, job_id: str, time: datetime) -> Mapping[str, Delegation]:
    """Return the delegations that cover an undecided time, by node."""
    reclaimed = RECLAIMED.of(state).get(job_id, ())
    former = {it.node: it for it in reclaimed if time <= it.reported_until}
    return {**former, **state.delegations.of_job(job_id)}


def forget_reclaimed(state: ClusterState, job: Job) -> None:
    reclaimed = RECLAIMED.of(state).get(job.id)
    if reclaimed and (job.next_due is None or job.next_due > reclaimed[-1].reported_until):
        del RECLAIMED.of(state)[job.id]


def expect(
    state: ClusterState,
    owner: Delegation,
    row: Run,
    *,
    earlier: tuple[TimeRange, ...],
    first_node: str,
    command: Command,
) -> list[Run]:
    """Store a new pending record, and the earlier times that it stands for, as unreported."""
    job = state.jobs[row.job_id]
    target = owner.terms.target
    time = row.nominal_time
    shard = (row.shard_index, row.shard_count) if row.target else owner.shard
    row = replace(
        row,
        id=tick_run_id(job, time, target) if job.spec.target.every_node or target else row.id,
        flow=tick_run_id(job, time, first_node) if target not in ("", first_node) else "",
        trigger=Trigger.EVERY_NODE if target else Trigger.SCHEDULE,
        reason=Reason.UNREPORTED,
        delegated_to=owner.node,
        report_by=max(row.due_at, command.at) + REPORT_WITHIN,
        target=target,
        shard_index=shard[0],
        shard_count=shard[1],
    )
    if state.has_row(job.id, row.id) or time in owner.early:
        return []
    is_reclaimed = owner.key not in state.delegations
    detail = reclaimed_text(owner.node) if is_reclaimed else ""
    if earlier:
        BACKLOG.of(state)[row.id] = Series(
            record=_as_lost(row, command, detail),
            steps=(),
            jitter_seconds=job.spec.jitter_seconds,
            times=earlier,
            first_node=first_node if row.flow else "",
        )
    if is_reclaimed:
        return lose(state, [row], command, detail)
    series = drop_from_backlog(state, (*owner.series, row.id), sorted(owner.early))
    state.delegations.put(replace(owner, shard=shard, series=series, undecided_from=job.next_due))
    if not job.spec.target.every_node:  # its only delegation is up to date, so spare it a review
        state.delegations.changed_jobs.discard(job.id)
    state.put_run(row)
    return []


def reclaimed_text(node: str) -> str:
    return f"the job was taken back from {node}, which had not reported this time"


def expected_runs(state: ClusterState, owner: Delegation) -> list[Run]:
    runs = state.runs_of_job(owner.job_id, owner.terms.target)
    return state.in_order(it for it in runs if it.is_unreported and it.delegated_to == owner.node)


def lose(state: ClusterState, runs: Iterable[Run], command: Command, detail: str = "") -> list[Run]:
    return [row for run in runs for row in end_run(state, _as_lost(run, command, detail), command)]


def set_aside(state: ClusterState, runs: Iterable[Run], command: Command) -> list[Run]:
    """End the records of times that will recur, without an alert. A report can still replace them."""
    rows = [_as_lost(it, command, "the clock was set back to before this time") for it in runs]
    for row in rows:
        state.close_run(row)
    return rows


def _as_lost(run: Run, command: Command, detail: str) -> Run:
    run = replace(run, node=run.delegated_to, report_by=None)
    return not_launched(run, RunState.LOST, Reason.UNREPORTED, command, detail)


def overdue_runs(state: ClusterState, at: datetime) -> Iterator[Run]:
    deadlines = takewhile(lambda it: it[0] <= at, state.report_deadlines())
    return (state.open_runs[run_id] for _, run_id in deadlines)


class ExpireReports(LeaderCommand[None], frozen=True, kw_only=True, tag="ExpireReports"):
    """Mark up to `limit` overdue records as lost, or give their nodes more time."""

    limit: int
    behind_seconds: dict[str, Seconds] = {}  # noqa: RUF012  # msgspec copies it
    """By node, how far its clock is behind the leader's."""

    def apply(self, state: ClusterState) -> Outcome[None]:
        lost = []
        for run in [*islice(overdue_runs(state, self.at), max(0, self.limit))]:
            if self._is_explained(state, run):
                state.put_run(replace(run, report_by=self.at + REPORT_WITHIN))
            else:
                lost.append(run)
        return Outcome(rows=tuple(lose(state, lost, self)))

    def _is_explained(self, state: ClusterState, run: Run) -> bool:
        name = run.delegated_to
        node = state.nodes.get(name)
        owner = state.delegations.of_job(run.job_id).get(name)
        if node is None or not node.up or owner is None:
            return False
        waited = self.at - max(run.due_at, run.decided_at)
        if owner.has_backlog and waited < BACKLOG_PATIENCE:
            return True
        if waited < REPORT_WITHIN + timedelta(seconds=self.behind_seconds.get(name, 0)):
            return True
        job = state.job_version(run.job_id, run.job_version)
        is_queued = job is not None and job.spec.overlap == "queue_one"
        return is_queued and self._was_busy(state, run)

    def _was_busy(self, state: ClusterState, run: Run) -> bool:
        """Whether the node runs the job, or has stopped too recently to report the next start."""
        others = (*state.runs_with_node(run.job_id, run.target), *state.recent.get(run.job_id, ()))
        ran = (it for it in others if it.node == run.delegated_to and it.claimed_at)
        return any(self.at - (it.finished_at or self.at) < REPORT_WITHIN for it in ran)
