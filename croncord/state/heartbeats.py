# Replicated state: CONTRIBUTING.md says how to change it.
"""Heartbeat monitoring: the pings with which external jobs report their runs."""

from collections.abc import Mapping
from datetime import date, datetime
from typing import Final, Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from croncord.domain.auth.credentials import JobAddress
from croncord.domain.model import Instant, Job
from croncord.domain.notifications.alert_rules import with_alert
from croncord.domain.notifications.model import AlertState
from croncord.domain.notifications.routing import kinds_of
from croncord.domain.runs.exit_codes import meaning_of
from croncord.domain.runs.external import (
    MESSAGE_CHARACTERS_MAX,
    REPEAT_WINDOW,
    RUNS_MAX,
    ActiveRun,
    EndedRun,
    ExternalRuns,
)
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import Run, run_id
from croncord.state.command import Command, LeaderCommand, Part
from croncord.state.notifications.alerts import store_alert_state
from croncord.state.notifications.timed_alerts import Deadline, notify_overdue, with_missed_deadline
from croncord.state.runs.approval_rules import as_requested
from croncord.state.runs.endings import end_run
from croncord.state.runs.starting import new_run
from croncord.state.state import ClusterState, Outcome, refuse
from croncord.state.webhooks import use_job_address

_EXCERPT_LINES: Final = 10
_EXCERPT_CHARACTERS: Final = 2000


class PingUrl(NamedTuple):
    """A ping URL and its job."""

    job: Job
    address: JobAddress


def find_ping_url(state: ClusterState, job_id: str, address_id: str) -> PingUrl | None:
    """Return a ping URL, or None if it was revoked or its job was deleted.

    The cluster then stops waiting for the results of its active runs, as it does after a restore.
    """
    job = state.jobs.get(job_id)
    address = next((it for it in state.addresses.get(job_id, ()) if it.id == address_id), None)
    return None if job is None or address is None else PingUrl(job, address)


PingEvent = Literal["start", "log", "success", "failure"]


class RecordPing(Command[Run | None], frozen=True, kw_only=True, tag="RecordPing"):
    """Record a request to a ping URL."""

    is_audited = False

    job_id: str
    address_id: str
    event: PingEvent
    exit_code: int | None = None
    rid: str = ""
    """Digest of the ID that the client gave the run."""
    text: str = ""
    """The end of the request body."""
    business_date: date | None = None

    def apply(self, state: ClusterState) -> Outcome[Run | None]:
        """Record a ping. The value is the run record, if the ping ended a run."""
        url = find_ping_url(state, self.job_id, self.address_id)
        if url is None:
            return refuse("not_found", "the ping URL was revoked")
        tracker = _Tracker(state, url, self)
        row = None
        if self.event == "start":
            tracker.start(self)
        elif self.event == "log":
            tracker.log(self)
        else:
            row = tracker.end(self)
        tracker.save()
        use_job_address(state, url.job.id, url.address.id, used_at=self.at)
        return Outcome(row, rows=tuple(tracker.rows))


class AttachPingLog(Command[tuple[str, ...]], frozen=True, kw_only=True, tag="AttachPingLog"):
    """Add the log that a node has stored to the record of an external run."""

    is_audited = False

    run: Run
    """The whole record, with `log` and `replicas`: the state holds only the last few of a job."""

    def apply(self, state: ClusterState) -> Outcome[tuple[str, ...]]:
        """Add a log to the record of an external run that has none."""
        known = state.run(self.run.id)
        row = replace(known or self.run, log=self.run.log, replicas=self.run.replicas)
        if row.trigger is not Trigger.ELSEWHERE or row.is_open or (known and known.log.sha256):
            return refuse("conflict", "the run is not an external run without a log")
        if known is not None:
            state.close_run(row)
        return Outcome((row.id,), rows=(row,))


class PingUrlCheck(Part, frozen=True, kw_only=True):
    """A ping URL that has overdue runs, or that no longer exists."""

    address_id: str
    deadlines: dict[str, Instant] = msgspec.field(default_factory=dict)
    """The missed deadlines by run ID. The leader computes them, because that needs time zones."""


class CheckExternalRuns(LeaderCommand[None], frozen=True, kw_only=True, tag="CheckExternalRuns"):
    """Send the alerts of overdue external runs, and end those that have timed out."""

    checks: tuple[PingUrlCheck, ...]

    def apply(self, state: ClusterState) -> Outcome[None]:
        """Alert on overdue runs and time them out, once each. Drop runs of revoked ping URLs."""
        rows: list[Run] = []
        for check in self.checks:
            runs = state.external_runs.get(check.address_id)
            url = None if runs is None else find_ping_url(state, runs.job_id, check.address_id)
            if url is None:
                state.external_runs.pop(check.address_id, None)
                continue
            tracker = _Tracker(state, url, self)
            tracker.check(check.deadlines)
            tracker.save()
            rows += tracker.rows
        return Outcome(rows=tuple(rows))


class MissedPing(Part, frozen=True, kw_only=True):
    job_id: str
    job_version: int
    due_at: Instant
    detail: str


class RecordMissedPings(LeaderCommand[None], frozen=True, kw_only=True, tag="RecordMissedPings"):
    """Add missed runs to the run history, and nothing else: the late alert reports the problem."""

    pings: tuple[MissedPing, ...]
    """Oldest first for each job."""

    def apply(self, state: ClusterState) -> Outcome[None]:
        rows: list[Run] = []
        for ping in self.pings:
            job = state.jobs.get(ping.job_id)
            due = ping.due_at
            alert_state = state.watches.get(ping.job_id, AlertState())
            if job is None or job.version != ping.job_version or not alert_state.is_late:
                continue
            if alert_state.recorded_until is not None and due <= alert_state.recorded_until:
                continue
            store_alert_state(state, job.id, alert_state, replace(alert_state, recorded_until=due))
            row_id = run_id(job.id, due, "missed ping")
            row = new_run(job, self, run_id=row_id, nominal_time=due, trigger=Trigger.ELSEWHERE)
            row = replace(row, state=RunState.MISSED, due_at=due, detail=ping.detail)
            rows.append(replace(row, finished_at=self.at, ended_by=self.by))
        return Outcome(rows=tuple(rows))


class _Tracker:
    """Applies one command to the runs of one ping URL."""

    def __init__(self, state: ClusterState, url: PingUrl, command: Command) -> None:
        self._state = state
        self._job, self._address = url
        self._command = command
        self._runs = state.external_runs.get(url.address.id, ExternalRuns(job_id=url.job.id))
        self.rows: list[Run] = []
        """The run records that became final."""

    def save(self) -> None:
        """Write the changes to the state."""
        self._state.external_runs[self._address.id] = self._runs
        begun_at = self._runs.active[-1].started_at if self._runs.active else None
        use_job_address(self._state, self._job.id, self._address.id, begun_at=begun_at)

    def start(self, ping: RecordPing) -> None:
        """Begin a run. Earlier runs stay active until their own result or timeout."""
        same = self._runs.active_run(ping.rid)
        if ping.rid and same is not None and ping.at - same.started_at < REPEAT_WINDOW:
            return
        run = self._new(ping, ping.at)
        run = replace(run, messages=_with_message(run.messages, ping.text))
        self._runs = replace(self._runs, active=(*self._runs.active, run))
        if len(self._runs.active) > RUNS_MAX:
            detail = f"no result was reported before {RUNS_MAX} newer runs of this ping URL started"
            self._time_out(self._runs.active[0], detail)

    def log(self, ping: RecordPing) -> None:
        """Keep a message for the log of its run."""
        messages = _with_message(self._runs.messages_of(ping.rid), ping.text)
        if run := self._runs.active_run(ping.rid):
            self._update(replace(run, messages=messages))
        else:
            self._runs = replace(self._runs, messages=messages)

    def end(self, ping: RecordPing) -> Run | None:
        """Record a result. Return its run record, or None for a duplicate."""
        result = RunState.SUCCEEDED if ping.event == "success" else RunState.FAILED
        reason = None
        if ping.exit_code is not None:
            result, reason = meaning_of(self._job.spec.exit_codes, ping.exit_code)
        before = next((it for it in self._runs.ended if it.rid == ping.rid), None)
        if run := self._runs.active_run(ping.rid):
            row = self._record(run, result)
        elif before is not None and before.state is RunState.TIMED_OUT:
            run = self._new(ping, ping.at)
            row = _as_late_result(self._record(run, result), before, ping.at)
        elif before is not None and _is_duplicate(ping, result, before):
            return None
        else:  # a result without a start
            started_at = self._start_of_ping_url(ping)
            run = self._new(ping, started_at or ping.at)
            row = replace(self._record(run, result), started_at=started_at)
        excerpt = _excerpt(run.messages + ping.text)
        row = replace(row, reason=reason, exit_code=ping.exit_code, excerpt=excerpt)
        self._finish(run, row)
        if self._job.spec.heartbeat and result is RunState.FAILED:
            # The failure is the record for the times up to now, so they get no missed run too.
            alert_state = self._state.watches.get(self._job.id, AlertState())
            store_alert_state(
                self._state, self._job.id, alert_state, replace(alert_state, recorded_until=ping.at)
            )
        return row

    def check(self, deadlines: Mapping[str, datetime]) -> None:
        """Send the alerts that are due, and end the runs that have timed out.

        The leader checks these limits every 5 seconds.
        """
        spec = self._job.spec
        at = self._command.at
        for before in self._runs.active:
            run = before
            if run.needs_too_long_alert(spec, at):
                self._alert(run, None)
                run = replace(run, alerted_too_long=True)
            if run.id in deadlines and not run.alerted_deadline:
                self._alert(run, Deadline(run_id=run.id, at=deadlines[run.id]))
                run = replace(run, alerted_deadline=True)
            if run.is_timed_out(spec, at):
                self._time_out(run, "the external job reported its start, but no result")
            elif run is not before:
                self._update(run)

    def _start_of_ping_url(self, ping: RecordPing) -> datetime | None:
        """Return a start that `ReportRun` has stored: only the ping URL remembers it."""
        if ping.rid or self._runs.active or self._address.begun_at is None:
            return None
        return min(self._address.begun_at, ping.at)

    def _new(self, ping: RecordPing, at: datetime) -> ActiveRun:
        key = f"elsewhere:{self._address.id}:{self._runs.count}"
        run = ActiveRun(
            id=run_id(self._job.id, at, key),
            rid=ping.rid,
            started_at=at,
            business_date=ping.business_date,
            messages=self._runs.messages,
        )
        self._runs = replace(self._runs, count=self._runs.count + 1, messages="")
        return run

    def _update(self, run: ActiveRun) -> None:
        active = tuple(run if it.id == run.id else it for it in self._runs.active)
        self._runs = replace(self._runs, active=active)

    def _record(self, run: ActiveRun, state: RunState) -> Run:
        command = self._command
        started_at = min(run.started_at, command.at)
        row = new_run(
            self._job, command, run_id=run.id, nominal_time=started_at, trigger=Trigger.ELSEWHERE
        )
        return replace(
            as_requested(self._state, row, self._address.created_by),
            state=state,
            by=f"address:{self._address.name}",
            locks=(),
            business_date=run.business_date,
            due_at=started_at,
            started_at=started_at,
            finished_at=command.at,
            ended_by=command.by,
        )

    def _alert(self, run: ActiveRun, deadline: Deadline | None) -> None:
        state = self._state
        job = self._job
        row = self._record(run, RunState.RUNNING)
        notify_overdue(state, job, self._command.at, row, deadline)
        alert_state = state.watches.get(job.id, AlertState())
        wanted = kinds_of(job, state.notify_rule)
        alerted = with_alert(alert_state, "", "too_long", due=row.nominal_time, wanted=wanted)
        if deadline is not None:
            alerted = with_missed_deadline(alerted, deadline.at)
        store_alert_state(state, job.id, alert_state, alerted)

    def _time_out(self, run: ActiveRun, detail: str) -> None:
        row = self._record(run, RunState.TIMED_OUT)
        excerpt = _excerpt(run.messages)
        self._finish(run, replace(row, reason=Reason.TIMEOUT, detail=detail, excerpt=excerpt))

    def _finish(self, run: ActiveRun, row: Run) -> None:
        at = self._command.at
        ended = (
            *(it for it in self._runs.ended if it.rid != run.rid),
            EndedRun(
                business_date=row.business_date,
                rid=run.rid,
                state=row.state,
                started_at=row.started_at,
                ended_at=at,
            ),
        )
        awaited = [it for it in ended if it.state is RunState.TIMED_OUT or _is_recent(it, at)]
        active = tuple(it for it in self._runs.active if it.id != run.id)
        self._runs = replace(self._runs, active=active, ended=tuple(awaited[-RUNS_MAX:]))
        if run.alerted_deadline:  # `end_run` must not await the same deadline again
            alert_state = self._state.watches.get(self._job.id, AlertState())
            reported = replace(alert_state, deadlines=alert_state.deadlines | {run.id: True})
            store_alert_state(self._state, self._job.id, alert_state, reported)
        self.rows += end_run(self._state, row, self._command)


def _as_late_result(row: Run, timed_out: EndedRun, at: datetime) -> Run:
    """Return the record of a result that follows its run's timeout, with that run's start and date.

    It is a second record. The one that timed out has no logs.
    """
    return replace(
        row,
        started_at=min(timed_out.started_at or at, at),
        business_date=timed_out.business_date,
        detail="this result was reported after the run had timed out",
        fire_dependents=row.state is RunState.SUCCEEDED,  # the timeout ran the handlers
    )


def _is_duplicate(ping: RecordPing, result: RunState, before: EndedRun) -> bool:
    """Whether a client has sent the same result for the same `rid` again, as `curl --retry` can."""
    return bool(ping.rid) and before.state is result and _is_recent(before, ping.at)


def _is_recent(run: EndedRun, at: datetime) -> bool:
    return at - run.ended_at < REPEAT_WINDOW


def _with_message(messages: str, text: str) -> str:
    """Append a message as whole lines, and keep the end."""
    line_end = "\n" if text and not text.endswith("\n") else ""
    return (messages + text + line_end)[-MESSAGE_CHARACTERS_MAX:]


def _excerpt(text: str) -> str:
    return "\n".join(text.splitlines()[-_EXCERPT_LINES:])[-_EXCERPT_CHARACTERS:]


class ReportRun(Command[Run | None], frozen=True, kw_only=True, tag="ReportRun"):
    """A ping that a log of level 7 can hold: 0.7.0 proposes it while it is catching up."""

    is_audited = False

    job_id: str
    address_id: str
    event: Literal["start", "success", "failure"]
    exit_code: int | None = None

    def apply(self, state: ClusterState) -> Outcome[Run | None]:
        url = find_ping_url(state, self.job_id, self.address_id)
        if url is None:
            return refuse("not_found", "the ping URL was revoked")
        job, address = url
        at = self.at
        is_start = self.event == "start"
        use_job_address(state, job.id, address.id, used_at=at, begun_at=at if is_start else None)
        if is_start:
            return Outcome()
        begun_at = min(address.begun_at or at, at)
        run = new_run(
            job,
            self,
            run_id=run_id(job.id, begun_at, f"elsewhere:{address.id}"),
            nominal_time=begun_at,
            trigger=Trigger.ELSEWHERE,
        )
        if state.has_row(job.id, run.id):
            return Outcome()
        row = replace(
            as_requested(state, run, address.created_by),
            state=RunState.SUCCEEDED if self.event == "success" else RunState.FAILED,
            by=self.by,
            locks=(),
            due_at=begun_at,
            started_at=address.begun_at and begun_at,
            finished_at=at,
            ended_by=self.by,
            exit_code=self.exit_code,
        )
        return Outcome(row, rows=tuple(end_run(state, row, self)))
