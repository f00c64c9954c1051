"""Derives what each run had to do, and the rules of docs/reference/problems.md that compare such work."""

from dataclasses import dataclass
from datetime import date
from typing import NamedTuple

from tests.simulation.batch.days import DAY_SECONDS
from tests.simulation.batch.history import business_date
from tests.simulation.failures.history import (
    SCHEDULED_VALUE,
    Ending,
    FailureHistory,
    FailureJob,
    FailureRequest,
)
from tests.simulation.workflow.history import DEFAULT_VALUE

_CONFLICTS = ("overlap", "replaced", "queue_full", "cluster_delay")
_DELIBERATE = ("paused", "cluster_paused", "wait_expired")


class Work(NamedTuple):
    """Failures with equal work share an entry. A field is empty where it makes no difference."""

    job: str
    node: str
    item: str
    value: str = DEFAULT_VALUE
    file: str = ""
    day: date | None = None
    time: float | None = None


@dataclass(frozen=True)
class Task:
    """A run with the inputs that its request or schedule gave it."""

    run: Ending
    job: FailureJob
    request: FailureRequest | None
    """The manual run or backfill that began its workflow run."""
    value: str
    file: str
    day: date
    is_awaited: bool
    is_repair: bool
    """Whether it is a rerun, or a step that follows one."""

    def __str__(self) -> str:
        run = self.run
        return f"{run.id} {run.state} {run.reason}, due at {run.nominal_time:.1f}: {self.work}"

    @property
    def is_backfill(self) -> bool:
        return self.request is not None and self.request.kind == "backfill"

    @property
    def is_date_given(self) -> bool:
        return self.request is not None and self.request.business_date is not None

    @property
    def is_for_the_past(self) -> bool:
        """Whether it can be for any earlier time."""
        return self.is_backfill or bool(self.run.rerun_of or self.run.upstream)

    @property
    def was_dropped(self) -> bool:
        return self.run.state in ("skipped", "killed")

    @property
    def has_own_inputs(self) -> bool:
        work = self.work
        has_values = work.value != DEFAULT_VALUE or bool(work.file)
        return has_values or work.time is not None or self.is_date_given

    @property
    def work(self) -> Work:
        job, run = self.job, self.run
        if job.recovery == "any_success":
            return Work(job.name, run.node, run.item)
        has_dates = job.recovery == "same_date" or job.awaited_job or self.is_awaited
        day = self.day if has_dates or self.is_date_given or self.is_backfill else None
        time = run.nominal_time if self.is_backfill else None
        return Work(job.name, run.node, run.item, self.value, self.file, day, time)

    @property
    def is_owed(self) -> bool:
        """Whether its end opens a failure."""
        run = self.run
        if run.state in ("failed", "timed_out", "lost", "missed"):
            return True
        if run.reason in _CONFLICTS:
            return self.has_own_inputs or (self.causes_drop_alert and not run.group)
        if run.reason in _DELIBERATE:
            return self.is_repair or (self.has_own_inputs and bool(self.request))
        return run.reason == "rollout_stopped"

    @property
    def only_alerts(self) -> bool:
        """A pause has skipped it. It is listed for its alert, until any later success."""
        is_paused = self.run.state == "skipped" and self.run.reason in ("paused", "cluster_paused")
        return is_paused and bool(self.request or self.run.upstream) and not self.is_owed

    @property
    def causes_drop_alert(self) -> bool:
        """No job has a lock or runs for an hour, so dropping a scheduled run causes none."""
        is_scheduled = not (self.request or self.run.rerun_of or self.run.upstream)
        return self.run.reason in _CONFLICTS and not is_scheduled

    def repeats(self, other: "Task") -> bool:
        """Whether both are the same step of one workflow run."""
        places = ((it.job, it.workflow, it.slot) for it in (self.run, other.run))
        return len(set(places)) == 1 or self.run.rerun_of == other.run.id

    def is_meant_for(self, failed: "Task") -> bool:
        """Whether a user has asked for the failed run's scheduled time or date again."""
        if self.is_date_given and self.day == failed.day:
            return True
        is_requested = self.is_backfill or self.is_repair
        return is_requested and self.run.nominal_time == failed.run.nominal_time

    def does(self, work: Work, failed: "Task") -> bool:
        """Whether its success does the work that another workflow run has left undone."""
        mine = self.work
        if mine.value != work.value or work.file not in ("", mine.file):
            return False
        if self.job.recovery == "any_success":
            return self._is_later(failed)
        if work.time is not None:
            return self.run.nominal_time == work.time or (
                self.is_date_given and self.day == work.day
            )
        if work.day is None:
            return self.day >= failed.day and self._is_later(failed)
        is_any_order = self.is_date_given or failed.is_date_given
        return self.day == work.day and (is_any_order or self._is_later(failed))

    def _is_later(self, failed: "Task") -> bool:
        if self.run.nominal_time >= failed.run.nominal_time:
            return True
        # A run that was dropped in favor of an active one is closed by that one.
        return failed.was_dropped and not self.is_for_the_past


def task_of(history: FailureHistory, run: Ending) -> Task:
    job, first = history.jobs[run.job], history.runs[run.workflow]
    request = next((it for it in history.requests if _began(it, first)), None)
    given_day = request and request.business_date
    return Task(
        run=run,
        job=job,
        request=request,
        value=_value(history, run, request),
        file=_file(history, run),
        day=given_day or _day(history, first),
        is_awaited=any(it.awaited_job == job.name for it in history.jobs.values()),
        is_repair=_is_repair(history, run),
    )


def _day(history: FailureHistory, first: Ending) -> date:
    """The date of an `@after-end` run advances until it has its file. A retry keeps it."""
    if not history.jobs[first.job].after_end_seconds:
        return business_date(first.nominal_time)
    starts = [it.began for it in history.executions if it.run_id == first.id]
    return business_date(min([first.wait_ended or first.ended, *starts]))


def _is_repair(history: FailureHistory, run: Ending) -> bool:
    upstream = history.runs.get(run.upstream)
    return bool(run.rerun_of) or (upstream is not None and _is_repair(history, upstream))


def _began(request: FailureRequest, first: Ending) -> bool:
    if request.kind == "backfill":
        return request.backfill == first.backfill != ""
    return request.kind == "manual" and request.workflow == first.workflow


def _value(history: FailureHistory, run: Ending, request: FailureRequest | None) -> str:
    job = history.jobs[run.job]
    if run.rerun_of:
        # Of two requests to repeat a run, only the record says which one was faster.
        changes = (it for it in history.requests if it.kind == "change")
        if any((it.subject, it.value) == (run.rerun_of, run.value) for it in changes):
            return run.value
        return _value(history, history.runs[run.rerun_of], request)
    if job.has_parameter and request and request.kind == "manual":
        return request.value
    has_value = run.nominal_time % DAY_SECONDS == job.time_with_value
    return SCHEDULED_VALUE if has_value else DEFAULT_VALUE


def _file(history: FailureHistory, run: Ending) -> str:
    if run.rerun_of:
        return _file(history, history.runs[run.rerun_of]) or run.file
    # A run that is skipped or missed leaves its file to the next one.
    return "" if run.state in ("skipped", "missed") else run.file
