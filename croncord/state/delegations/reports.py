# Replicated state: CONTRIBUTING.md says how to change it.
"""A node's report of the delegated times that it has started, skipped or missed."""

from collections.abc import Collection, Iterable
from datetime import datetime
from typing import Final, Literal

from msgspec.structs import replace

from croncord.domain.delegation import PROMPT, Action, Delegation, Entry, run_of
from croncord.domain.model import Instant, Job
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.log_replicas import choose_replicas
from croncord.domain.runs.placement import is_in_target
from croncord.domain.runs.record import Kill, Run
from croncord.state.command import Command, Event, Part
from croncord.state.delegations.alerts import extend_hold
from croncord.state.delegations.expecting import expected_runs, lose
from croncord.state.delegations.owners import end_delegation
from croncord.state.delegations.versions import delegated_version
from croncord.state.deleted_jobs import job_event
from croncord.state.failures.recording import settle_silence
from croncord.state.notifications.alerts import withdraw_unmet
from croncord.state.runs.backlog import drop_from_backlog
from croncord.state.runs.endings import end_run, not_launched, skip_pending, store_runs
from croncord.state.runs.missed_times import forget_missed_times
from croncord.state.runs.starting import admit, with_version
from croncord.state.state import ClusterState, Outcome, refuse

EXCESS_MAX: Final = 10_000
"""After a wrong clock, a node can move a whole journal of early runs into a few seconds."""
_MISFIRES: Final = ("late", "host_off", "returned")
_ENDS: Final[dict[Action, tuple[RunState, Reason]]] = {
    "overlap": (RunState.SKIPPED, Reason.OVERLAP),
    "queue_full": (RunState.SKIPPED, Reason.QUEUE_FULL),
    "released": (RunState.SKIPPED, Reason.PAUSED),
    "late": (RunState.MISSED, Reason.LATE),
    "host_off": (RunState.MISSED, Reason.HOST_OFF),
}


class JobReport(Part, frozen=True, kw_only=True):
    """Everything that a node knows about one delegation's times up to `until`."""

    job_id: str
    delegation: int
    job_version: int
    """The oldest version that the node will still report."""
    until: Instant
    entries: tuple[Entry, ...] = ()
    """Those after `until` have started early."""
    newest_start: Instant | None = None
    """The time of its last started entry, which may be after `until`."""
    ended: tuple[Instant, ...] = ()
    """After a recall, the times of the entries without a living script, which need no kill."""
    has_backlog: bool = False
    is_final: bool = False
    """The node has stored the recall, and has started nothing after `until`."""


class ReportRuns(Command[tuple[Event, ...]], frozen=True, kw_only=True, tag="ReportRuns"):
    """Record a node's entries. Repeating it changes nothing."""

    is_audited = False

    node: str
    instance: str
    member: str
    """The member that receives the node's logs."""
    reports: tuple[JobReport, ...]

    def apply(self, state: ClusterState) -> Outcome[tuple[Event, ...]]:
        """Return the events of the jobs whose unconfirmed nodes have changed."""
        node = state.nodes.get(self.node)
        if node is None or node.instance not in ("", self.instance):
            return refuse("conflict", f"another process runs as {self.node}")
        if not node.up:  # the leader would mark its runs as lost
            return refuse("conflict", f"the leader has not heard from {self.node} yet")
        rows = list[Run]()
        events = list[Event]()
        for report in self.reports:
            owner = state.delegations.of_job(report.job_id).get(self.node)
            job = state.job_or_deleted(report.job_id)
            if owner and job and self._accepts(owner, job, report):
                rows += self._apply(state, owner, job, report)
                if report.is_final or report.job_version > owner.confirmed_version:
                    events.append(job_event(job, "saved"))
        return Outcome(tuple(events), rows=tuple(rows))

    def _accepts(self, owner: Delegation, job: Job, report: JobReport) -> bool:
        if owner.terms.id != report.delegation or (report.is_final and not owner.terms.is_recalled):
            return False
        return owner.has_passed(report.until, max(self.at, job.decided_until or self.at))

    def _apply(
        self, state: ClusterState, owner: Delegation, job: Job, report: JobReport
    ) -> list[Run]:
        """Record the new entries of one job, and advance its delegation.

        A schedule has at most one time per second, so a correct node stays within the limit. It
        keeps a faulty one from filling the state; the entries beyond it count as not reported.
        """
        seconds = max(0, int(report.until.timestamp()) - int(owner.reported_until.timestamp()))
        unused_excess = EXCESS_MAX - owner.excess
        entries = _new_entries(owner, report, limit=seconds + unused_excess)
        times = list(entries)
        for time in owner.early:
            entries.pop(time, None)
        owner = replace(
            owner,
            excess=max(0, owner.excess + len(entries) - seconds),
            early=tuple(it for it in owner.early if it > report.until),
            reported_until=max(owner.reported_until, report.until),
            series=drop_from_backlog(state, owner.series, times),
        )
        if report.has_backlog or any(it.is_overdue(self.at) for it in entries.values()):
            extend_hold(state, job.id, self.at)
        if owner.has_backlog or report.has_backlog:
            state.waits.mark(job.id)  # runs that wait for this job wait for its whole backlog
        rows: list[Run] = []
        for entry in entries.values():
            rows += self._record(state, owner, job, entry, report)
            if entry.action == "returned":
                owner = replace(owner, has_returned=True)
        for entry in self._early_entries(state, owner, report):
            rows += self._record(state, owner, job, entry, report)
            owner = replace(owner, early=(*owner.early, entry.time), excess=owner.excess + 1)
        version = min(report.job_version, owner.terms.job_version)  # it cannot have a newer one
        owner = replace(
            owner,
            confirmed_version=max(owner.confirmed_version, version),
            has_backlog=report.has_backlog,
        )
        state.delegations.put(owner)
        settle_silence(state, job.id, owner.terms.target, times, self.at)
        rows += self._settle_expected(state, owner, times, is_final=report.is_final)
        if report.is_final:
            end_delegation(state, owner, self.at)
        return rows

    def _early_entries(
        self, state: ClusterState, owner: Delegation, report: JobReport
    ) -> list[Entry]:
        return owner.early_entries(report.entries, self.at)[: EXCESS_MAX - owner.excess]

    def _settle_expected(
        self, state: ClusterState, owner: Delegation, times: Collection[datetime], *, is_final: bool
    ) -> list[Run]:
        """Decide about the records that are still unreported after the node has reported `times`."""
        rows: list[Run] = []
        expected = expected_runs(state, owner)
        for run in expected:
            if run.nominal_time > owner.reported_until:
                if is_final:  # otherwise, a later report covers it
                    rows += self._hand_back(state, run, owner, expected)
            elif run.nominal_time in times:  # under the ID from before the clock was set back
                rows += self._skip(state, run, Reason.CLOCK_SET_BACK)
            else:
                rows += lose(state, [run], self, f"{self.node} has no record of this time")
        return rows

    def _record(
        self, state: ClusterState, owner: Delegation, job: Job, entry: Entry, report: JobReport
    ) -> list[Run]:
        """Store the run of one entry, unless its time has a better record."""
        version = delegated_version(state, owner, entry.job_version)
        if version is None:
            return []
        run = run_of(version, self.node, owner.terms.target, owner.shard, entry)
        known = state.run(run.id)
        if not _may_record(owner, entry, known):
            return []
        if entry.time > owner.reported_until:  # it has started early
            run = replace(run, due_at=self.at)
        run = replace(
            run,
            flow=known.flow if known else self._flow_of(state, run, entry),
            decided_at=min(max(entry.at, entry.time), self.at),
        )
        if entry.business_date and abs(entry.business_date.year - entry.time.year) > 1:
            run = replace(run, business_date=None)  # date arithmetic must not overflow
        withdraw_unmet(state, run)
        if late_report := self._late_report(entry, report):
            run = replace(run, late_report=late_report)
        if not entry.has_started:
            return self._record_unstarted(state, owner, run, entry)
        kill = None if entry.time in report.ended else owner.kill_for(entry.time)
        return self._record_started(state, run, entry, kill)

    def _flow_of(self, state: ClusterState, run: Run, entry: Entry) -> str:
        """Return `Run.flow` for a run whose unreported record is not in the state."""
        if lost := state.failures.of_run(run.id):  # the failure has a copy of that record
            return lost.run.flow.removeprefix(run.id)
        if run.target:
            # A job for every node has one workflow run per time: `web2` joins that of `web1`.
            first_node = min(state.delegations.of_job(run.job_id))
            if first_node != self.node:
                return entry.run_id(run.job_id, first_node)
        return ""

    def _late_report(self, entry: Entry, report: JobReport) -> Literal["", "older", "newest"]:
        """Return `Run.late_report`, which is empty if the entry is reported in time.

        If a node reconnects and reports its runs of 01:00 and 02:00, they are `older` and `newest`.
        """
        is_overdue = entry.is_overdue(self.at)
        is_older = report.newest_start is not None and entry.time < report.newest_start
        if is_older and (is_overdue or self.at - entry.at > PROMPT):
            return "older"
        return "newest" if is_overdue else ""

    def _record_started(
        self, state: ClusterState, run: Run, entry: Entry, kill: Kill | None
    ) -> list[Run]:
        members = [it for it in state.nodes.index.members if state.nodes[it].up]
        run = replace(
            run,
            state=RunState.RUNNING,
            node=self.node,
            replicas=choose_replicas(run.id, self.member, members),
            due_at=min(run.due_at, max(entry.at, entry.time)),
            claimed_at=run.decided_at,
            kill=kill,
        )
        forget_missed_times(state, run)
        return self._open(state, run)

    def _open(self, state: ClusterState, run: Run) -> list[Run]:
        """Store the run in place of its unreported record, and of reruns that still wait."""
        is_on_time = run.id in state.open_runs
        (state.reopen_run if state.has_finished_run(run.id) else state.put_run)(run)
        others = () if is_on_time else state.runs_of_job(run.job_id, run.target)
        reruns = [it for it in others if it.rerun_of == run.id and not it.attempts]
        detail = f"{self.node} has now reported run {run.id}, which this one would repeat"
        return skip_pending(state, reruns, Reason.REPLACED, self, detail)

    def _record_unstarted(
        self, state: ClusterState, owner: Delegation, run: Run, entry: Entry
    ) -> list[Run]:
        # A time at which the job was paused or deleted counts as skipped, not as missed.
        if entry.action in _MISFIRES and (stop := owner.stop_at(entry.time)):
            return self._skip(state, run, stop)
        # A recalled node leaves one catch-up to the leader. Any other returned time is missed.
        if entry.action == "returned" and owner.terms.is_recalled and not owner.has_returned:
            run = replace(run, due_at=self.at, decided_at=self.at, late_report="")
            return self._open(state, run) + self._hand_back(state, run, owner, [])
        end, reason = _ENDS.get(entry.action, _ENDS["late"])
        return end_run(state, not_launched(run, end, reason, self, entry.detail), self)

    def _hand_back(
        self, state: ClusterState, run: Run, owner: Delegation, others: list[Run]
    ) -> list[Run]:
        """Turn a time that the node will never start into an ordinary run."""
        job = state.jobs.get(run.job_id)
        if job is None or job.spec.heartbeat:
            return self._skip(state, run, Reason.DELETED)
        target = self.node if job.spec.target.every_node else ""
        run = replace(run, reason=None, delegated_to="", report_by=None, target=target)
        if target and not is_in_target(job.spec.target, state.nodes, target):
            detail = f"{target} is no longer in the job's target"
            return self._skip(state, run, Reason.NODE_LEFT, detail)
        newer = sum(run.nominal_time < it.nominal_time <= self.at for it in others)
        if job.spec.overlap == "queue_one" and newer > 1:  # one runs, and one waits for it
            return self._skip(state, run, Reason.QUEUE_FULL, "newer runs wait instead")
        precedes_pause = not owner.stop_at(run.nominal_time)
        runs = admit(state, job, with_version(run, job), "", precedes_pause=precedes_pause)
        return store_runs(state, runs, self)

    def _skip(self, state: ClusterState, run: Run, reason: Reason, detail: str = "") -> list[Run]:
        run = replace(run, report_by=None)
        return end_run(state, not_launched(run, RunState.SKIPPED, reason, self, detail), self)

    def events(self, outcome: Outcome[tuple[Event, ...]]) -> Iterable[Event]:
        return outcome.value

    def created_runs(self, state: ClusterState) -> Iterable[Run]:
        times = {(report.job_id, it.time) for report in self.reports for it in report.entries}
        return (it for it in state.runs_of_node(self.node) if (it.job_id, it.nominal_time) in times)


def _may_record(owner: Delegation, entry: Entry, known: Run | None) -> bool:
    if known and known.is_unreported:
        return True
    if owner.left_at is None or entry.time <= owner.left_at:
        return known is None
    # The leader has queued or missed this time, because it took the node for gone.
    return entry.has_started and not (known and (known.claimed_at or known.attempts))


def _new_entries(owner: Delegation, report: JobReport, *, limit: int) -> dict[datetime, Entry]:
    """Return the first `limit` entries since the previous report, by time and in that order."""
    entries = {it.time: it for it in report.entries if owner.reported_until < it.time}
    times = sorted(it for it in entries if it <= report.until)
    return {time: entries[time] for time in times[:limit]}
