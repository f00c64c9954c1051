"""Explains what happened at a scheduled time, and what blocks a job's next run."""

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

import msgspec

from croncord.clock import to_milliseconds
from croncord.domain.jobs.after_end import after_end_delay, is_from_schedule
from croncord.domain.jobs.business_day_text import explain_day, explain_time
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job, timing
from croncord.domain.reasons import REASONS
from croncord.domain.runs.explanation import Step, explain_run, when
from croncord.domain.runs.gates import QUEUE_MAX
from croncord.domain.runs.lifecycle import Reason, Trigger
from croncord.domain.runs.outcome import member_order
from croncord.domain.runs.record import Run
from croncord.domain.runs.start_window import is_missed_time
from croncord.domain.runs.status import state_words
from croncord.domain.runs.superseding import current_runs
from croncord.errors import FieldError, Invalid
from croncord.operations.jobs import EXPLAIN_JOB, Sentence, WhyAnswer, WhyQuery
from croncord.protocol.ports import RunFilter, RunHistory
from croncord.schedule import ClockChange, clock_changes, zone_info
from croncord.schedule.relative import expand_relative
from croncord.scheduler.obstacles import Obstacle
from croncord.service import Services
from croncord.service.adoption_status import explain_unrecorded_time, handover_text
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import redact_job, redact_run, redact_text
from croncord.service.implements import implements
from croncord.service.jobs.next_run import explain_job_status, next_view, node_obstacle
from croncord.service.lookup import find_job
from croncord.service.problems.problem import Problem
from croncord.service.runs.views import run_view, with_business_date
from croncord.state.deleted_jobs import ABSENCES
from croncord.state.runs.backlog import backlog_record
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_or_none, iso_utc

_SPANS = (60, 3600, 86400, 32 * 86400, 400 * 86400)
_ROWS_MAX = 1000
_MEMBERS_EXPLAINED = 5
_MILLISECOND = timedelta(milliseconds=1)


class Nearest(msgspec.Struct, frozen=True, kw_only=True):
    """The run records and scheduled times closest to a given time."""

    rows: tuple[Run, ...]
    """Runs of the nearest scheduled time that has any; one per node for an every-node job."""
    before: datetime | None
    """Last scheduled time at or before the given time, by the job definition at that time."""
    after: datetime | None


def nearest(state: ClusterState, run_history: RunHistory, job: Job, at: datetime) -> Nearest:
    """Search the active runs, the run history and the schedule around `at`."""
    around = _runs_around(state, run_history, job, at)
    run_time = min((run.nominal_time for run in around), key=lambda t: abs(t - at), default=None)
    runs = [] if run_time is None else _runs_at(run_history, job, run_time, around)
    then = _timetable_at(state, job, at)
    if after_end_delay(then.job.spec):
        before, after = _times_after_end(job, at, around)
    else:
        before = then.last_until(at)
        after = then.first_after(at)
        has_run = any(it.claimed_at and is_from_schedule(it) for it in runs)
        is_same_schedule = then.job.anchor == job.anchor
        if run_time and has_run and is_same_schedule:
            # If new time zone rules have moved the time of a run, show the time at which it ran.
            meant = then.meant_by(run_time)
            before = run_time if before == meant else before
            after = run_time if after == meant else after
    return Nearest(
        rows=tuple(sorted(runs, key=lambda run: (run.target, run.id))), before=before, after=after
    )


def _runs_around(state: ClusterState, run_history: RunHistory, job: Job, at: datetime) -> list[Run]:
    """Return the candidates for the nearest run. The replicated state overrides the run history."""
    runs = {run.id: run for run in _run_history_rows(run_history, job.id, at)}
    runs |= {run.id: run for run in state.recent.get(job.id, ())}
    runs |= {run.id: run for run in state.runs_of_job(job.id)}
    if unrecorded := backlog_record(state, job.id, at):
        runs[unrecorded.id] = unrecorded
    return list(runs.values())


def _runs_at(run_history: RunHistory, job: Job, time: datetime, known: Iterable[Run]) -> list[Run]:
    """Return all runs of one scheduled time. Of a group, omit those that a rerun has superseded."""
    where = RunFilter(job_id=job.id, since=time, until=time + _MILLISECOND)
    runs = {run.id: run for run in run_history.page(where, limit=_ROWS_MAX)}
    runs |= {run.id: run for run in known if run.nominal_time == time}
    if not any(run.group for run in runs.values()):
        return list(runs.values())
    whole_group = {run.id: run for run in run_history.page(where, limit=QUEUE_MAX)} | runs
    return current_runs(whole_group.values())


def _times_after_end(
    job: Job, at: datetime, runs: Iterable[Run]
) -> tuple[datetime | None, datetime | None]:
    """Return the times before and after `at` for a schedule that counts from the end of a run.

    They cannot be computed: only the next time and those of the runs are known.
    """
    if job.next_due and job.next_due <= at:
        return job.next_due, None
    later = (it.nominal_time for it in runs if it.nominal_time > at and is_from_schedule(it))
    return None, min(later, default=job.next_due)


def _timetable_at(state: ClusterState, job: Job, at: datetime) -> Timetable:
    """Return the timetable of the job version in effect at `at`, or of the oldest one retained."""
    then = state.versions.current_at(job.id, at) or state.versions.get(job.id, (job,))[0]
    if timing(then.spec) == timing(job.spec) and job.moved:
        then = job  # a change of business days moves a job's times, but creates no version
    return Timetable(then, state.calendars).with_external_runs()


def _run_history_rows(run_history: RunHistory, job_id: str, at: datetime) -> list[Run]:
    rows = run_history.page(RunFilter(job_id=job_id, until=at + _MILLISECOND), limit=1)
    for seconds in _SPANS:
        until = at + timedelta(seconds=seconds)
        later = run_history.page(RunFilter(job_id=job_id, since=at, until=until), limit=_ROWS_MAX)
        if later:
            return rows + later
    return rows


_NEAR = timedelta(seconds=1)
_DAY = timedelta(days=1)


class WhyService:
    """Explains why a job did or did not run at a given time."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._run_history = services.run_history
        self._node_reports = services.state_client.node_reports

    @implements(EXPLAIN_JOB)
    async def explain(self, caller: Caller, query: WhyQuery) -> WhyAnswer:
        """Explain the outcome of the scheduled time nearest to `at`, and what happens next.

        An empty `at` means now and selects the latest run record, but the summary is about the
        nodes if none can run the job. A time without an offset is in the job's time zone. `reason`
        is the rule or failure that prevented the run, even if the schedule never produced that
        time. Raises NotFound, or Invalid if `at` cannot be parsed.
        """
        state = await self._state_client.read(stale=bool(query.stale))
        at = query.at
        job = redact_job(state, caller, find_job(state, caller, query.job))
        now = self._state_client.now()
        requested_time, wall_time = _read_time(at, job, now)
        near = nearest(state, self._run_history, job, requested_time)

        def seen(runs: Iterable[Run]) -> tuple[Run, ...]:
            return tuple(redact_run(state, self._run_history, caller, run) for run in runs)

        near = msgspec.structs.replace(near, rows=seen(near.rows))
        open_runs = seen(state.runs_of_job(job.id))
        explainer = _Explainer(state, job, requested_time if at else None, now, near)
        timetable = _timetable_at(state, job, requested_time)
        if (clock_change := _change_at(timetable, requested_time, wall_time)) is not None:
            explanation = explainer.of_clock_change(clock_change)
        else:
            explanation = explainer.of_tick()
        explanation.steps[:0] = _business_steps(timetable, requested_time, explanation.tick)
        steps = explain_job_status(
            state,
            job,
            open_runs,
            now,
            leader=self._state_client.leader(),
            node_reports=self._node_reports(),
            caller=caller,
        )
        problems = self._state_client.problems.of_job(state, state.jobs[job.id], now)
        # The steps above already mention an automatic pause.
        steps += (_problem_step(it) for it in problems if it.kind not in ("failure", "auto_pause"))
        visible_steps = [
            msgspec.structs.replace(
                step, text=redact_text(state, self._run_history, caller, step.text)
            )
            for step in steps
        ]
        summary = _summary(explanation.steps, explanation.runs)
        if not at:
            summary = self._current_summary(state, job, problems, near.rows, summary)
        reasons = (explanation.reason, *(run.reason for run in explanation.runs))
        return WhyAnswer(
            job=job.name,
            job_id=job.id,
            asked=iso_utc(requested_time),
            tick=iso_or_none(explanation.tick),
            kind=explanation.kind,
            reason=next((str(reason) for reason in reasons if reason), None),
            summary=summary,
            sentences=[Sentence.of(step) for step in explanation.steps],
            runs=[run_view(with_business_date(state, run)) for run in _explained(explanation.runs)],
            now=[Sentence.of(step) for step in visible_steps],
            next=next_view(state, job, now, self._node_reports()),
        )

    def _current_summary(
        self,
        state: ClusterState,
        job: Job,
        problems: Sequence[Problem],
        last_runs: Sequence[Run],
        about_last_runs: str,
    ) -> str:
        """Return the summary for a query without a time. What blocks the job now comes first."""
        if handover := handover_text(state, job):
            return handover
        if obstacle := self._obstacle(state, job):
            return obstacle.sentence
        sentences = [_problem_step(it).text for it in problems if it.kind != "failure"]
        # Once a ping is overdue, an earlier success or missed ping no longer describes the job.
        is_late = job.spec.heartbeat and any(it.kind == "late" for it in problems)
        is_outdated = is_late and any(it.did_work or it.is_missed_ping for it in last_runs)
        if not is_outdated:
            sentences.append(about_last_runs)
        has_failure = any(it.kind == "failure" for it in problems)
        if has_failure and last_runs and all(it.had_no_work for it in last_runs):
            sentences.append("An earlier failure of the job is still open.")
        return " ".join(sentences)

    def _obstacle(self, state: ClusterState, job: Job) -> Obstacle | None:
        """Return the job's obstacle, unless it would not run with a node either."""
        leader = self._state_client.leader()
        if leader is None or state.paused or job.spec.paused:
            return None
        return node_obstacle(state, job, leader, self._node_reports())


def _problem_step(problem: Problem) -> Step:
    return Step(at=problem.since, text=f"The job {problem.summary}.")


class _Explanation(NamedTuple):
    tick: datetime | None
    kind: str
    steps: list[Step]
    runs: Sequence[Run] = ()
    reason: Reason | None = None
    """Overrides the reason of the runs."""


class _Explainer:
    """Builds the explanation from the run records or, without any, from the schedule."""

    def __init__(
        self,
        state: ClusterState,
        job: Job,
        requested_time: datetime | None,
        now: datetime,
        near: Nearest,
    ) -> None:
        self._state = state
        self._job = job
        self._requested_time = now if requested_time is None else requested_time
        self._any_row = requested_time is None
        self._now = now
        self._near = near

    def of_tick(self) -> _Explanation:
        tick = self._scheduled()
        rows = self._near.rows
        row_time = rows[0].nominal_time if rows else None
        if row_time is not None and (
            self._any_row
            or tick is None
            or (self._is_ping_for(tick, row_time) and not rows[0].is_missed_ping)
            or abs(row_time - self._requested_time) <= abs(tick - self._requested_time)
        ):
            return self._of_rows(row_time)
        if self._job.spec.heartbeat:
            text = "No run has been reported."
            if tick is not None and not self._any_row:
                text = f"No run has been reported for {when(tick)}."
            return _Explanation(None, "none", [_step(text)])
        if tick is None:
            return _Explanation(None, "none", [_step("No run is scheduled near this time.")])
        return _Explanation(tick, *self._without_row(tick))

    def of_clock_change(self, change: ClockChange) -> _Explanation:
        """Explain a local time that a clock change skipped or repeated."""
        reason = Reason(change.reason)
        rows = [run for run in self._near.rows if run.nominal_time == change.instant]
        rule = f"{REASONS[reason].rule} {self._job.spec.dst}"
        explanation = [Step(at=change.instant, text=change.sentence(), rule=rule)]
        if change.reason == "dst_gap":
            for run in _explained(rows):
                explanation += self._run_steps(run)
        return _Explanation(change.instant, "clock_change", explanation, rows, reason)

    def _is_ping_for(self, tick: datetime, reported: datetime) -> bool:
        spec = self._job.spec
        return spec.heartbeat and abs(reported - tick).total_seconds() <= (
            spec.late_after_seconds or 0
        )

    def _scheduled(self) -> datetime | None:
        around = [t for t in (self._near.before, self._near.after) if t is not None]
        return min(around, key=lambda t: abs(t - self._requested_time), default=None)

    def _of_rows(self, tick: datetime) -> _Explanation:
        explanation: list[Step] = []
        if abs(tick - self._requested_time) > _NEAR and not (
            self._any_row or self._job.spec.heartbeat
        ):
            explanation.append(self._no_such_tick(tick))
        for run in (shown := _explained(self._near.rows)):
            explanation += self._run_steps(run)
        if len(shown) < (total := len(self._near.rows)):
            explanation.append(_step(f"Showing {len(shown)} of {total} runs, failures first."))
        return _Explanation(tick, "row", explanation, self._near.rows)

    def _run_steps(self, run: Run) -> list[Step]:
        pinned = self._state.job_version(run.job_id, run.job_version)
        return explain_run(run, pinned.spec if pinned else None)

    def _without_row(self, tick: datetime) -> tuple[str, list[Step]]:
        far = abs(tick - self._requested_time) > _NEAR and not self._any_row
        explanation = [self._no_such_tick(tick)] if far else []
        job = self._job
        if tick > self._now:
            text = f"This run is scheduled for {when(tick)}, which is still in the future."
            return "future", [*explanation, _step(text, tick, "schedule")]
        if tick < job.created_at:
            text = f"The job was created at {when(job.created_at)}, after this scheduled time."
            return "before_creation", [*explanation, _step(text, job.created_at)]
        if absence := self._absence(tick):
            return absence[0], [*explanation, absence[1]]
        if job.next_due is not None and job.next_due <= tick:
            text = (
                "This run is due, but no leader has processed it yet. When a leader is available, "
                "it processes overdue runs first."
            )
            if self._state.delegations.of_job(job.id):
                text = "This run is due. Its node starts it without a leader, and reports it later."
            return "undecided", [*explanation, _step(text, tick)]
        if tick <= job.anchor:
            text = f"The schedule was changed at {when(job.anchor)}, after this scheduled time."
            return "before_edit", [*explanation, _step(text, job.anchor, "schedule")]
        text = (
            "There is no record of this run. It is older than the run history that this node "
            "retains."
        )
        if job.moved and tick <= job.moved.until:
            text = (
                "There is no record of this run. The business days were updated later, so it may "
                "have been due on another day, or it is older than the retained run history."
            )
        return "forgotten", [*explanation, _step(text, tick)]

    def _absence(self, tick: datetime) -> tuple[str, Step] | None:
        """Explain a time at which the job was deleted, or did not own its entry."""
        for deleted_at, restored_at in ABSENCES.of(self._state).get(self._job.id, ()):
            if deleted_at < tick <= restored_at:
                text = (
                    f"The job was deleted at {when(deleted_at)} and restored at "
                    f"{when(restored_at)}. Scheduled times in between are not caught up."
                )
                return "deleted", _step(text, deleted_at)
        text = explain_unrecorded_time(self._state, self._job, tick)
        return ("handover", _step(text, tick)) if text else None

    def _no_such_tick(self, nearest_tick: datetime) -> Step:
        before = self._near.before
        after = self._near.after
        ticks = [f"the previous scheduled time is {when(before)}"] if before else []
        ticks += [f"the next scheduled time is {when(after)}"] if after else []
        text = f"No run is scheduled at {when(self._requested_time)}"
        text += f": {' and '.join(ticks)}" if ticks else ""
        return _step(
            f"{text}. Showing the nearest scheduled time, {when(nearest_tick)}.",
            self._requested_time,
            "schedule",
        )


def _business_steps(timetable: Timetable, asked: datetime, tick: datetime | None) -> list[Step]:
    texts = [*explain_day(timetable, asked), *(explain_time(timetable, tick) if tick else ())]
    return [_step(text, rule="business_days") for text in dict.fromkeys(texts)]


def _explained(runs: Sequence[Run]) -> list[Run]:
    members = sorted((run for run in runs if run.group), key=member_order)
    single = sorted((run for run in runs if not run.group), key=lambda run: run.decided_at)
    return [*single, *members[:_MEMBERS_EXPLAINED]]


def _summary(explanation: list[Step], runs: Sequence[Run]) -> str:
    others = [run for run in runs if not is_missed_time(run)]
    if len(runs) > 1 and [(it.trigger, it.group) for it in others] == [(Trigger.CATCH_UP, "")]:
        return f"The time was missed at first. {explanation[-1].text}"
    if len(runs) > 1:
        states: dict[str, int] = {}
        for run in runs:
            words = state_words(run.state, run.reason)
            states[words] = states.get(words, 0) + 1
        counted = ", ".join(f"{count} {words}" for words, count in states.items())
        return f"{len(runs)} runs: {counted}."
    return explanation[-1].text


def _step(text: str, at: datetime | None = None, rule: str | None = None) -> Step:
    return Step(at=at, text=text, rule=rule)


def _read_time(at: str, job: Job, now: datetime) -> tuple[datetime, datetime | None]:
    """Parse `at` into an instant, plus the local time if it had no offset."""
    if not at:
        return now, None
    try:
        read = datetime.fromisoformat(expand_relative(at, job.spec.timezone, now, field="at"))
        if not 1970 < read.year < 2199:
            raise ValueError(at)  # noqa: TRY301  # one answer for all that is not a time
    except ValueError:
        message = (
            f"{at[:64]!r} is not a valid time; use a format such as 2027-01-01T02:30:00Z, "
            "2027-01-01T02:30 or yesterday 02:30"
        )
        raise Invalid([FieldError("at", message)]) from None
    if read.tzinfo is not None:
        return to_milliseconds(read.astimezone(UTC)), None
    placed = read.replace(tzinfo=zone_info(job.spec.timezone)).astimezone(UTC)
    return to_milliseconds(placed), read


def _change_at(
    timetable: Timetable, requested_time: datetime, wall: datetime | None
) -> ClockChange | None:
    """Return the clock change that prevented a run at the requested time, if any."""
    spec = timetable.job.spec
    schedule = timetable.schedule
    for change in clock_changes(schedule, requested_time - _DAY, requested_time + _DAY):
        if change.reason == "dst_gap" and wall in change.walls:
            return change
        local = requested_time.astimezone(zone_info(spec.timezone)).replace(tzinfo=None)
        again = change.instant <= requested_time and change.runs == 1
        if change.reason == "dst_repeat" and again and local in change.walls:
            return change
    return None
