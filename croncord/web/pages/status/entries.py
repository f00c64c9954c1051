"""The entries of a status card. Pure functions; `status_card.html` has the text of each case."""

import re
from collections.abc import Iterable, Iterator
from datetime import datetime
from enum import StrEnum
from typing import Final, NamedTuple

from croncord.domain.reasons import lost_cause, stopped_responding
from croncord.domain.runs.lifecycle import OPEN_STATES
from croncord.domain.runs.status import BROKEN_STATES, state_words
from croncord.domain.runs.status_style import look
from croncord.operations.problems import OpenProblem
from croncord.operations.runs import AttemptView, RunView
from croncord.service.problems.kinds import KINDS
from croncord.text.error_line import is_source_of, last_line
from croncord.web import format  # noqa: A004  # the module's name says it best
from croncord.web.pages.jobs.durations import TypicalDuration

_ERROR_LINES: Final = 3
_NOTICEABLE_SECONDS: Final = 5
_SUBJECT: Final = re.compile(r"^(?:Attempt \d+ of run|Run) \w+(?: \([^)]*\))?")
"""How `RunView.waits_for` names the run."""


class Case(StrEnum):
    FAILED = "failed"
    """Also timed out, and killed after its start."""
    LOST = "lost"
    FAILED_ATTEMPT = "failed_attempt"
    """An attempt that was retried."""
    EARLIER_FAILURE = "earlier_failure"
    """An open failure that is not the job's latest news."""
    NOT_STARTED = "not_started"
    """Skipped, missed, or canceled while it was queued."""
    SUCCEEDED = "succeeded"
    RUNNING = "running"
    GROUP = "group"
    """A run group that has not ended."""
    NEEDS_APPROVAL = "needs_approval"
    QUEUED = "queued"
    PROBLEM = "problem"
    """Such as a late job, or a failure whose run is no longer retained."""
    PAUSED = "paused"
    NEVER_RUN = "never_run"


class Entry(NamedTuple):
    """One thing that a card says. The first entry is prominent, and the others are short rows."""

    case: Case
    tone: str
    icon: str
    run: RunView | None = None
    ended: RunView | AttemptView | None = None
    """The run or attempt that `cause` is about."""
    problem: OpenProblem | None = None

    @property
    def is_active(self) -> bool:
        return self.case in (Case.RUNNING, Case.GROUP, Case.NEEDS_APPROVAL, Case.QUEUED)

    @property
    def is_urgent(self) -> bool:
        """Whether the button that opens an active run is the page's primary one."""
        return self.is_active and self.case is not Case.QUEUED

    @property
    def waiting_word(self) -> str:
        if self.run is None or self.run.reason == "unreported":
            return look("unreported").word
        if self.run.wait and self.run.wait.is_waiting:
            return "Waiting"
        return "Held" if format.hold_words(self.run) else "Queued"

    @property
    def problem_headline(self) -> str:
        """The problem as a sentence of its own: "is late: ..." becomes "late: ..."."""
        if self.problem is None:
            return ""
        if self.problem.kind == "late":
            return self.problem.summary.removeprefix("is ")
        return f"The job {self.problem.summary}"

    @property
    def cause(self) -> str:
        """Why it ended, as the start of a sentence: `Exit code 7`."""
        return _cause(self.ended, self.run) if self.ended and self.run else ""

    @property
    def detail(self) -> str:
        """The run's detail, unless `cause` has it."""
        is_own = self.run is not None and self.ended is self.run
        return self.run.detail if self.run and is_own and self.run.detail not in self.cause else ""

    @property
    def obstacle(self) -> str:
        """Why a queued run has not started, without the run's ID."""
        return _SUBJECT.sub("The run", self.run.waits_for) if self.run else ""

    @property
    def extent(self) -> str:
        """What the job's problem adds to the run, such as `failed for 3 dates`."""
        if self.problem is None or self.run is None:
            return ""
        is_same = self.problem.summary == state_words(self.run.state, self.run.reason)
        return "" if is_same else self.problem.summary

    @property
    def last_lines(self) -> str:
        """The error with the lines before it, or else the end of the log. From the run record."""
        if self.ended is None:
            return ""
        excerpt = self.ended.excerpt if isinstance(self.ended, RunView) else ""
        lines = [*filter(None, map(last_line, excerpt.split("\n")))]
        if error := self.ended.error:
            places = [place for place, it in enumerate(lines) if is_source_of(it, error)]
            lines = [*lines[: max(places, default=0)], error]
        return "\n".join(lines[-_ERROR_LINES:])


def of_state(case: Case, state: str, run: RunView | None = None) -> Entry:
    return Entry(case, look(state).tone, look(state).icon, run)


def of_run(run: RunView) -> Entry:
    entry = of_state(_case_of(run), format.run_state(run), run)
    return entry if run.state in OPEN_STATES else entry._replace(ended=run)


def _case_of(run: RunView) -> Case:
    if run.state == "running":
        return Case.RUNNING
    if run.state == "pending":
        return Case.NEEDS_APPROVAL if run.approval and not run.approval.by else Case.QUEUED
    if run.state == "succeeded":
        return Case.SUCCEEDED
    if run.state == "lost":
        return Case.LOST
    if run.state in BROKEN_STATES or (run.state == "killed" and run.started_at):
        return Case.FAILED
    return Case.NOT_STARTED


def of_attempt(run: RunView, attempt: AttemptView) -> Entry:
    return of_state(Case.FAILED_ATTEMPT, attempt.state, run)._replace(ended=attempt)


def of_active_run(run: RunView) -> list[Entry]:
    """Return the run's entry, and that of the attempt that it retries."""
    return [of_run(run), *(of_attempt(run, it) for it in run.attempts[-1:])]


def with_problem(entry: Entry, problem: OpenProblem) -> Entry:
    """Attach the problem that the entry's buttons act on. An acknowledged one needs no color."""
    return entry._replace(problem=problem, tone="mute" if problem.acknowledged_at else entry.tone)


def of_problem(problem: OpenProblem) -> Entry:
    is_bad = problem.kind == "failure" or KINDS[problem.kind].verdict == "bad"
    return with_problem(Entry(Case.PROBLEM, "bad" if is_bad else "warn", "warning"), problem)


def besides_failures(problems: Iterable[OpenProblem]) -> Iterator[Entry]:
    return (of_problem(it) for it in problems if it.kind != "failure")


def _cause(it: RunView | AttemptView, run: RunView) -> str:
    if it.state == "lost":
        return f"Lost: {_loss(it, run)}"
    if it.state == "timed_out":
        return "Timed out"
    if it.state == "killed" and it.reason == "requested":
        verb = "Killed" if it.started_at else "Canceled"
        return f"{verb} by {format.person(run.kill.by)}" if run.kill and run.kill.by else verb
    if it.state == "succeeded":
        return format.capitalized(state_words(it.state, it.reason))
    if it.reason and it.state == "failed":
        return format.capitalized(format.reason_words(it.reason))
    if it.reason:
        return f"{look(format.run_state(run)).word}: {format.reason_words(it.reason)}"
    return _exit(it)


def _loss(it: RunView | AttemptView, run: RunView) -> str:
    if it.reason == "unreported":
        return f"{run.delegated_to} has not reported the run"
    if isinstance(it, RunView):
        return lost_cause(it) or "the result is unknown"
    is_down = it.reason == "node_down"
    return stopped_responding(it.node) if is_down else format.reason_words(it.reason)


def _exit(it: RunView | AttemptView) -> str:
    meaning = format.exit_words(it.exit_code, it.signal, it.image_digest)
    if it.exit_code:
        return f"Exit code {it.exit_code} ({meaning})" if meaning else f"Exit code {it.exit_code}"
    return format.capitalized(meaning) if it.signal else look(it.state).word


def time_left(run: RunView, typical: TypicalDuration | None, now: datetime) -> str:
    """Compare a running run with the job's usual duration, as a sentence; empty if unknown."""
    elapsed = format.seconds_between(run.started_at or run.claimed_at, now)
    if typical is None or elapsed is None:
        return ""
    if elapsed > typical.p95 + _NOTICEABLE_SECONDS:
        return f"That is longer than the usual {typical.words}."
    left = typical.median - elapsed
    if left < _NOTICEABLE_SECONDS:
        return ""
    step = _NOTICEABLE_SECONDS if left < 60 else 60
    return f"About {format.duration(round(left / step) * step)} left."
