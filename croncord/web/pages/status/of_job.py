"""What the status card and the state pill of a job's page say."""

from collections.abc import Sequence
from datetime import datetime
from typing import NamedTuple

from croncord.domain.runs.record import Run
from croncord.domain.runs.status import UNSUCCESSFUL_STATES
from croncord.domain.runs.status_style import look
from croncord.errors import NotFound
from croncord.operations.jobs import JobAnswer
from croncord.operations.problems import OpenProblem, ProblemsQuery
from croncord.operations.runs import RunView
from croncord.service import Caller, Services
from croncord.service.problems.kinds import KINDS
from croncord.service.problems.service import ProblemService
from croncord.web.format import job_state
from croncord.web.pages.runs.group_progress import GroupProgress, group_progress
from croncord.web.pages.runs.same_error import SameError, same_error
from croncord.web.pages.status import entries
from croncord.web.pages.status.entries import Case, Entry


class Pill(NamedTuple):
    word: str
    tone: str
    icon: str


class JobStatus(NamedTuple):
    pill: Pill
    entries: list[Entry]
    """Empty for a healthy job that is idle."""
    same_error: SameError | None
    group: GroupProgress | None
    """Of the first entry's run."""
    is_being_rerun: bool
    """Whether an active run repeats the failure."""
    has_only_kill: bool
    """Whether the card can kill the only active run, so that its row needs no button."""

    @property
    def is_new(self) -> bool:
        return any(it.case is Case.NEVER_RUN for it in self.entries)

    @property
    def has_primary_button(self) -> bool:
        """Whether the card offers something better to do than a new run."""
        if not self.entries:
            return False
        first = self.entries[0]
        if first.problem:
            return first.problem.may_rerun or bool(KINDS[first.problem.kind].action)
        return first.is_urgent or first.case is Case.PAUSED


async def job_status(
    services: Services, caller: Caller, job: JobAnswer, *, has_runs: bool
) -> JobStatus:
    query = ProblemsQuery(job=job.id, stale="allow")
    problems = (await services.get(ProblemService).list(caller, query)).items
    runs = _Runs(services, caller)
    active = services.replica.state.runs_of_job(job.id)
    failure = runs.failure(job, problems)
    failed_id = failure.run.id if failure and failure.run else ""
    is_being_rerun = bool(failed_id) and any(it.rerun_of == failed_id for it in active)
    found = _ordered(runs.activity(active), failure, is_being_rerun=is_being_rerun)
    found += entries.besides_failures(problems)
    if job.paused and not any(it.kind == "auto_pause" for it in problems):
        found.append(entries.of_state(Case.PAUSED, "paused"))
    if not found:
        found = runs.idle(job, has_runs=has_runs)
    first = found[0].run if found else None
    return JobStatus(
        pill=_pill(job, found),
        entries=found,
        same_error=await runs.same_error(failed_id),
        group=runs.group(first) if first else None,
        is_being_rerun=is_being_rerun,
        has_only_kill=len(active) == 1 and bool(found) and found[0].is_active,
    )


def _ordered(activity: list[Entry], failure: Entry | None, *, is_being_rerun: bool) -> list[Entry]:
    if failure is None:
        return activity
    # A run that only waits, such as one that a pause holds, is less important than the failure.
    if not activity or (activity[0].case is Case.QUEUED and not is_being_rerun):
        return [failure, *activity]
    return [*activity, failure._replace(case=Case.EARLIER_FAILURE) if failure.run else failure]


def _pill(job: JobAnswer, found: Sequence[Entry]) -> Pill:
    """Return the job's state, or its problem if the state would look harmless."""
    state = job_state(job)
    own = Pill(look(state).word, look(state).tone, look(state).icon)
    if not found or state in UNSUCCESSFUL_STATES:
        return own
    first = found[0]
    if first.case is Case.NEEDS_APPROVAL:
        return Pill("Needs approval", first.tone, first.icon)
    if job.problems:
        return Pill(job.problems[0].label, "warn", "warning")
    if first.problem and first.problem.kind == "failure" and state not in ("paused", "running"):
        word = "Earlier failure" if first.case is Case.EARLIER_FAILURE else first.problem.label
        return Pill(word, first.tone, first.icon)
    return own


class _Runs:
    """Reads runs from this node's state and history, so that the page waits for no other node."""

    def __init__(self, services: Services, caller: Caller) -> None:
        self._services = services
        self._caller = caller
        self._state = services.replica.state

    def activity(self, active: Sequence[Run]) -> list[Entry]:
        """Return the oldest running run, and the oldest run that waits for a user or a condition."""
        running = [it for it in active if it.state == "running"]
        blocked = [it for it in active if it.awaits_approval or it.is_waiting or it.is_held]
        chosen = [min(runs, key=_urgency) for runs in (running, blocked) if runs]
        if active and not chosen:
            chosen = [min(active, key=_urgency)]
        views = [view for it in chosen if (view := self._view(it.id))]
        if not views:
            return []
        first, *others = views
        if first.group and not (blocked and not running):
            leading = [entries.of_run(first)._replace(case=Case.GROUP)]
        else:
            leading = entries.of_active_run(first)
        return [*leading, *map(entries.of_run, others)]

    def failure(self, job: JobAnswer, problems: Sequence[OpenProblem]) -> Entry | None:
        problem = next((it for it in problems if it.kind == "failure"), None)
        if problem is None:
            return None
        run = self._view(problem.run_id)
        if run is None or run.finished_at is None:
            return entries.of_problem(problem)
        entry = entries.with_problem(entries.of_run(run), problem)
        has_succeeded_since = job.last_run and job.last_run.state == "succeeded"
        return entry._replace(case=Case.EARLIER_FAILURE) if has_succeeded_since else entry

    def idle(self, job: JobAnswer, *, has_runs: bool) -> list[Entry]:
        """Explain a state that is no problem, but no plain success either, such as a kill."""
        last = job.last_run
        if last is None:
            return [] if has_runs else [entries.of_state(Case.NEVER_RUN, "not_run")]
        is_notable = last.state in UNSUCCESSFUL_STATES or last.reason == "warning"
        run = self._view(last.id) if is_notable else None
        return [entries.of_run(run)] if run else []

    async def same_error(self, run_id: str) -> SameError | None:
        run = self._record(run_id) if run_id else None
        return await same_error(self._services, self._caller, run) if run else None

    def group(self, run: RunView) -> GroupProgress | None:
        try:
            return group_progress(self._services, self._caller, run.id) if run.group else None
        except NotFound:
            return None  # retention has just deleted the record

    def _view(self, run_id: str) -> RunView | None:
        run = self._record(run_id)
        return self._services.runs.local_view(self._state, self._caller, run) if run else None

    def _record(self, run_id: str) -> Run | None:
        try:
            return self._services.runs.row(self._state, self._caller, run_id)
        except NotFound:
            return None  # retention has deleted the record


def _urgency(run: Run) -> tuple[bool, datetime, str]:
    return not run.awaits_approval, run.nominal_time, run.id
