"""Converts a backup's state into the initial state of a new cluster. Does no I/O.

The old cluster's nodes are gone, and only the run history can tell what it did after the backup.
Its results are replayed. Other runs that were active are closed, and those that became due since
are recorded as skipped. None of them triggers retries, downstream jobs or a pause after failures.
Delegations are kept, because a node that survived still starts its autonomous jobs; their times are
lost instead of skipped, and are open failures until that node reports them.

Users, API tokens, webhooks and git sources are unchanged, so the sources are still polled. A run that
waited for a retry keeps the result of its last attempt. Incidents keep their
keys, so recoveries close them. Channels get each open problem once more. Only the newest 1,000 runs of
a job are replayed or recorded one by one, and a lower `retention.runs` limits the skipped ones further.
`--catch-up` leaves out a time that already has a record.
"""

from collections import deque
from collections.abc import Callable, Iterator
from datetime import datetime
from typing import Protocol

import msgspec

from croncord.domain.jobs.after_end import after_end_delay
from croncord.domain.jobs.eligibility import expected_nodes
from croncord.domain.jobs.scheduled_times import due_at
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Instant, Job, script_sha256
from croncord.domain.node_model import Node
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import FILES_FROM, Run, tick_run_id
from croncord.state.adoptions.table import ADOPTIONS
from croncord.state.cluster.awaited import BY_RESTORE
from croncord.state.cluster.workers import removal_record
from croncord.state.command import Command
from croncord.state.delegations.expecting import owners_at
from croncord.state.failures.auto_pause import count_result
from croncord.state.failures.recording import (
    close_for_former_nodes,
    close_outdated_silences,
    record_group,
    record_run,
)
from croncord.state.groups.fan_out_data import FAN_OUT_DATA
from croncord.state.groups.group import GROUPS
from croncord.state.groups.results import Ending, close_member
from croncord.state.notifications.alerts import notify_run_finished
from croncord.state.notifications.channels import forget_announcements
from croncord.state.notifications.incidents import (
    FIRST_CLUSTER_ID,
    incident_cluster_id,
    note_received,
)
from croncord.state.notifications.job_changes import reset_alerts_after_restore
from croncord.state.notifications.outbox import ALERTED, NEW_ALERTS
from croncord.state.quiet.table import CLUSTER, clear_pause_details
from croncord.state.runs.after_end import restart_after_restore
from croncord.state.runs.endings import not_launched
from croncord.state.runs.missed_times import MISSED_TIMES
from croncord.state.state import ClusterState
from croncord.state.tables.recent_runs import RECENT_KEPT
from croncord.state.waiting.date_results import DATES, forget_results
from croncord.text.timestamps import iso_utc

FENCE_STEP = 2**32
"""More runs than the old cluster can have started since the backup: fencing tokens must not
repeat."""


class History(Protocol):
    """The run history and logs on this disk: those of the backup, or those that the node keeps."""

    def row(self, run_id: str) -> Run | None:
        """Return a finished run's record."""

    def newest(self, job_id: str, since: datetime | None, limit: int) -> list[Run]:
        """Return the records of a job's latest scheduled times, from `since` on."""

    def holds(self, run_id: str, attempt: int) -> bool:
        """Check whether an attempt's logs were restored."""


class RestoreParameters(msgspec.Struct, frozen=True, kw_only=True):
    """Initial parameters of the restored cluster."""

    at: Instant
    """The restore time. Runs due up to this time are in the past."""
    backup_at: Instant
    cluster_id: str
    session_key: bytes
    nodes: tuple[Node, ...]
    """The initial members: the first node and those in its `peer` list."""
    rows_per_job: int
    """Maximum skipped-run records per job for the gap. Retention would delete older ones at
    once."""
    catch_up: bool = False
    """Leave the runs due in the gap to each job's misfire policy."""
    paused: bool = False


class Restoring:
    """Converts the state of a backup in place."""

    def __init__(self, state: ClusterState, beginning: RestoreParameters, history: History) -> None:
        self._state = state
        self._beginning = beginning
        self._history = history
        self.lost = 0
        """Runs that were running."""
        self.unreported = 0
        """Times of autonomous jobs without a result."""
        self.not_launched = 0
        """Runs that were queued."""
        self.ticks = 0
        """Run records created for scheduled times in the gap."""
        self._replayed: set[str] = set()
        self._queued = set(state.deliveries)

    def steps(self) -> Iterator[list[Run]]:
        """Perform the conversion, yielding the run records that become final."""
        state = self._state
        beginning = self._beginning
        history = self._history
        yield from self._close_open_runs()
        for job_id in sorted(state.jobs):
            for row in self._finished_since_backup(job_id):
                self._replay(row)
        _forget_active_work(state)
        for job in sorted(state.jobs.values(), key=lambda job: job.id):
            yield from self._advance(job)
        close_outdated_silences(state)
        for run in list(state.lost.values()):
            if run.delegated_to:  # its node has the result, and reports it when it joins again
                state.lost[run.id] = _with_local_replicas(run, beginning, history)
            else:
                del state.lost[run.id]
        state.unclosed.clear()
        for job_id, rows in list(state.recent.items()):
            state.recent[job_id] = tuple(
                _with_local_replicas(row, beginning, history) for row in rows
            )
        for job_id, summary in list(state.run_summaries.items()):
            recent, ended = (
                tuple(_with_local_replicas(row, beginning, history) for row in rows)
                for rows in (summary.recent, summary.ended_since)
            )
            state.run_summaries[job_id] = msgspec.structs.replace(
                summary, recent=recent, ended_since=ended
            )
        for key, adoption in list(ADOPTIONS.of(state).items()):
            ADOPTIONS.of(state)[key] = msgspec.structs.replace(adoption, restored_at=beginning.at)
        for owner in list(state.delegations.values()):
            terms = msgspec.structs.replace(owner.terms, is_recalled=True)
            state.delegations.put(msgspec.structs.replace(owner, terms=terms, outlasts_node=True))
        _take_over(state, beginning)
        restart_after_restore(state, beginning.at)
        state.rebuild_indexes()

    def _close_open_runs(self) -> Iterator[list[Run]]:
        state = self._state
        beginning = self._beginning
        command = Command(at=beginning.at, by=BY_RESTORE)
        taken = iso_utc(beginning.backup_at)
        for run in list(state.open_runs.values()):
            if row := _newer_record(run, beginning, self._history):
                self._replayed.add(row.id)
                self._replay(row)
                continue
            if run.is_later and run.due_at > beginning.at:
                continue
            if run.state is RunState.RUNNING:
                self.lost += 1
                row = msgspec.structs.replace(
                    run,
                    state=RunState.LOST,
                    reason=Reason.RESTORED,
                    finished_at=beginning.at,
                    ended_by=BY_RESTORE,
                    detail=f"the run was active on {run.node} when the backup was taken at {taken}",
                )
            elif run.is_unreported:
                self.unreported += 1
                row = _unreported(run, run.delegated_to, beginning)
            else:
                self.not_launched += 1
                detail = f"the run was queued when the backup was taken at {taken}"
                row = not_launched(run, RunState.SKIPPED, Reason.RESTORED, command, detail)
            row = _with_local_replicas(row, beginning, self._history)
            self._close(row)
            yield [row]

    def _close(self, row: Run) -> tuple[Ending, bool]:
        """Store a record. The second value: whether it has closed an open failure."""
        if row.group:
            ending = close_member(self._state, row, self._beginning.at, is_correction=False)
        else:
            self._state.close_run(row)
            ending = Ending(row, row)
        return ending, record_run(self._state, row, self._beginning.at)

    def _finished_since_backup(self, job_id: str) -> list[Run]:
        state = self._state
        backup_at = self._beginning.backup_at
        # A rerun has the time of its failure, and an external run that of its start.
        has_earlier_times = job_id in state.failures.counts or job_id in state.addresses
        since = None if has_earlier_times else backup_at
        rows = [
            it
            for it in self._history.newest(job_id, since, self._beginning.rows_per_job)
            if _ended_at(it) >= backup_at
            and it.id not in self._replayed
            and not state.has_row(job_id, it.id)
        ]
        return sorted(rows, key=lambda it: (_ended_at(it), it.id))

    def _replay(self, row: Run) -> None:
        """Apply a result of the old cluster, whose alerts may have arrived and need their ends."""
        state = self._state
        at = _ended_at(row)
        if row.trigger is Trigger.ELSEWHERE and row.state is RunState.MISSED:
            alert_state = state.watches.get(row.job_id)
            if alert_state and alert_state.since:  # a missed ping has no result of its own
                state.watches[row.job_id] = msgspec.structs.replace(alert_state, is_late=True)
            return
        ending, repairs = self._close(row)
        job = state.jobs.get(row.job_id)
        if job and ending.result:
            if row.group:
                repairs |= record_group(state, ending.result, at)
            failures = count_result(state, job, ending.result, counts_failure=True)
            state.put_job(msgspec.structs.replace(job, failures=failures))
        if ending.notified:
            notify_run_finished(
                state, ending.notified, at, is_tolerated=ending.is_tolerated, repairs=repairs
            )
        for delivery in [it for it in state.deliveries.values() if it.id not in self._queued]:
            note_received(state, delivery, at)
            del state.deliveries[delivery.id]

    def _advance(self, job: Job) -> Iterator[list[Run]]:
        """Move a job past the times that the restored cluster must not start."""
        state = self._state
        beginning = self._beginning
        history = self._history
        if after_end_delay(job.spec):
            _drop_past_time(state, job, beginning, history)
        elif not beginning.catch_up:
            yield self._skip_gap(job, until=beginning.at)
        elif known := _last_known_time(state, job, history):
            yield self._skip_gap(job, until=known)

    def _skip_gap(self, job: Job, *, until: datetime) -> list[Run]:
        """Skip the job's runs from the backup to `until`, unless the history has their results."""
        state = self._state
        beginning = self._beginning
        history = self._history
        if job.next_due is None or job.next_due > until:
            return []
        most = min(job.spec.retention.runs or beginning.rows_per_job, beginning.rows_per_job)
        newest: deque[datetime] = deque(maxlen=most)
        next_due = None
        for tick in Timetable(job, state.calendars).undecided():
            if tick > until:
                next_due = tick
                break
            newest.append(tick)
        records = [
            row
            for tick in newest
            for row in _gap_records(state, job, tick, beginning)
            if not state.has_row(job.id, row.id)
        ]
        fresh = []
        for position, row in enumerate(records):
            if history.row(row.id):
                continue
            fresh.append(row)
            self.unreported += row.is_unreported
            self.ticks += not row.is_unreported
            if position >= len(records) - RECENT_KEPT:
                state.close_run(row)
            if row.is_unreported:
                record_run(state, row, beginning.at)
        decided = newest[-1] if newest else job.decided_until
        state.put_job(msgspec.structs.replace(job, next_due=next_due, decided_until=decided))
        return fresh


def _ended_at(row: Run) -> datetime:
    return row.finished_at or row.decided_at


def _forget_active_work(state: ClusterState) -> None:
    GROUPS.of(state).clear()
    FAN_OUT_DATA.of(state).clear()
    MISSED_TIMES.of(state).clear()
    for job_id in list(DATES.of(state)):
        forget_results(state, job_id)
    state.external_runs.clear()  # their results may have gone to the old cluster


def _newer_record(run: Run, beginning: RestoreParameters, history: History) -> Run | None:
    row = history.row(run.id)
    # A lost run can be open again, as for a retry. The history has its loss until it ends.
    if row and row.state is RunState.LOST and _ended_at(row) < beginning.backup_at:
        return None
    return row


def _with_local_replicas(row: Run, beginning: RestoreParameters, history: History) -> Run:
    newer = _newer_record(row, beginning, history)
    return newer or on_disk_of(row, beginning.nodes[0].name, history.holds)


def _gap_records(
    state: ClusterState, job: Job, tick: datetime, beginning: RestoreParameters
) -> Iterator[Run]:
    """Yield the record for a time in the gap, one per node for an every-node job."""
    owners = {it.terms.target: it.node for it in owners_at(state, job.id, tick).values()}
    targets = list(dict.fromkeys([*_targets(state, job), *sorted(owners)]))
    for index, target in enumerate(targets):
        row = Run(
            id=tick_run_id(job, tick, target),
            job_id=job.id,
            job=job.name,
            job_version=job.version,
            script_sha256=script_sha256(job.spec.script),
            nominal_time=tick,
            due_at=due_at(job, tick),
            trigger=Trigger.EVERY_NODE if job.spec.target.every_node else Trigger.SCHEDULE,
            state=RunState.SKIPPED,
            reason=Reason.RESTORED,
            target=target,
            shard_index=index,
            shard_count=len(targets),
            decided_at=beginning.at,
            decided_by=BY_RESTORE,
            finished_at=beginning.at,
            ended_by=BY_RESTORE,
            detail=f"this run was due between the backup ({iso_utc(beginning.backup_at)}) and the "
            "restore; the old cluster may have run it",
        )
        yield _unreported(row, owners[target], beginning) if target in owners else row


def _unreported(run: Run, node: str, beginning: RestoreParameters) -> Run:
    run = msgspec.structs.replace(run, node=node, delegated_to=node, report_by=None)
    detail = f"the cluster was restored from a backup without this result; {node} may have run it"
    command = Command(at=beginning.at, by=BY_RESTORE)
    return not_launched(run, RunState.LOST, Reason.UNREPORTED, command, detail)


def _targets(state: ClusterState, job: Job) -> list[str]:
    if not job.spec.target.every_node or job.spec.has_groups:
        return [""]
    return [it.name for it in expected_nodes(job, state)] or [""]


def _last_known_time(state: ClusterState, job: Job, history: History) -> datetime | None:
    """Return the last of the job's next times that the run history has, for any of its nodes."""
    targets = _targets(state, job)
    last = None
    for tick in Timetable(job, state.calendars).undecided():
        if all(history.row(tick_run_id(job, tick, target)) is None for target in targets):
            break
        last = tick
    return last


def _drop_past_time(
    state: ClusterState, job: Job, beginning: RestoreParameters, history: History
) -> None:
    """Drop the time of an `@after-end` job if it has passed and is not to be caught up."""
    due = job.next_due
    if due is None or due > beginning.at:
        return
    has_run = any(history.row(tick_run_id(job, due, it)) for it in _targets(state, job))
    if has_run or not beginning.catch_up:
        state.put_job(msgspec.structs.replace(job, next_due=None))


def _take_over(state: ClusterState, beginning: RestoreParameters) -> None:
    """Set the cluster's new identity and members, and permanently ban the old disks.

    Open failures stay open, except those of ephemeral workers, which are not expected back.
    """
    for node in state.nodes.values():
        if node.disk:
            # An ephemeral worker is not expected back, so it counts as having left by itself.
            by = f"node:{node.name}" if node.ephemeral_seconds else BY_RESTORE
            state.removed[node.disk] = removal_record(state, node, beginning.at, by)
    reservations = {node.name: node.only_for for node in state.nodes.values()}
    ephemeral = [it.name for it in state.nodes.values() if it.ephemeral_seconds]
    state.nodes.clear()
    state.workers.clear()
    for node in beginning.nodes:
        only_for = reservations.get(node.name, ())
        state.nodes[node.name] = msgspec.structs.replace(node, only_for=only_for)
    for name in ephemeral:  # the others join again under their names, so their failures stay open
        close_for_former_nodes(state, state.failures.of_node(name))
    FIRST_CLUSTER_ID.of(state)[""] = incident_cluster_id(state)
    state.cluster_id = beginning.cluster_id
    state.session_key = beginning.session_key
    state.join_tokens.clear()
    state.links.clear()
    state.ended_sessions.clear()
    _restart_alerts(state, beginning.at)
    state.fence += FENCE_STEP
    state.paused = state.paused or beginning.paused
    if beginning.paused:
        clear_pause_details(state, CLUSTER)


def _restart_alerts(state: ClusterState, at: datetime) -> None:
    """Restart the timers of late alerts, except where a job is known to be late."""
    late = {job_id: it.since for job_id, it in state.watches.items() if it.is_late}
    reset_alerts_after_restore(state, at)
    NEW_ALERTS.of(state).clear()
    ALERTED.of(state).clear()  # what the channels have received since the backup is unknown
    for channel in state.channels:
        forget_announcements(state, channel)
    for job_id, since in late.items():
        job = state.jobs.get(job_id)
        if job and since:
            state.watches[job_id] = msgspec.structs.replace(
                state.watches[job_id],
                since=since,
                is_late=True,
                recorded_until=at if job.spec.heartbeat else None,
            )


def on_disk_of(run: Run, name: str, held: Callable[[str, int], bool]) -> Run:
    """Return a run record whose only replica is the named node, if it has the logs."""

    def replicas(attempt: int) -> tuple[str, ...]:
        return (name,) if held(run.id, attempt) else ()

    return msgspec.structs.replace(
        run,
        given=run.given and msgspec.structs.replace(run.given, replicas=replicas(FILES_FROM)),
        replicas=replicas(run.attempt),
        attempts=tuple(
            msgspec.structs.replace(attempt, replicas=replicas(attempt.number))
            for attempt in run.attempts
        ),
    )
