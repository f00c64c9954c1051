"""API operations for the list of open problems."""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Annotated, Final

import msgspec

from croncord.domain.health import named
from croncord.domain.model import SECONDS_MAX, Value
from croncord.operations import Input, Note, Operation, QuietBody, ReadInput, Time, View
from croncord.operations.failures import FailureReport, FailureRerunBody, FailureResult, FailureView

_WORK_CHARACTERS: Final = 60


class ProblemsQuery(ReadInput, frozen=True, kw_only=True):
    kind: tuple[str, ...] = ()
    """Problems of any of these kinds, such as `late`."""
    job: str = ""
    """A job's name or ID."""
    tag: tuple[str, ...] = ()
    """Omit the jobs that lack one of these tags. Problems without a job are still listed."""
    acknowledged: bool | None = None
    """Only the acknowledged problems, or only the others."""
    limit: int = 100
    cursor: str = ""


class OpenProblem(View, frozen=True, kw_only=True):
    """Something that is wrong now. Later releases can add kinds."""

    key: str
    kind: str
    label: str
    name: str
    """The job's name, or a text such as "the calendar holidays"."""
    summary: str
    """Completes a sentence that begins with `name`."""
    detail: str
    advice: str
    """The command to try first; can be empty."""
    path: str
    """The page of the web UI that leads to the fix; empty if you cannot open it."""
    job_id: str
    run_id: str
    since: Time | None
    """Null if the beginning is not recorded."""
    occurrence: str
    """An opaque value that changes when the problem needs attention again."""
    muted: bool
    may_acknowledge: bool
    acknowledged_by: str | None
    acknowledged_at: Time | None
    note: str
    acknowledged_until: Time | None = None
    any_error: bool = False
    """Whether the acknowledgment lasts if the job fails in another way."""
    is_given_up: bool = False
    """It is acknowledged and nothing will repeat its work, so it ends without a success."""
    gives_up: bool = False
    """Whether acknowledging it without an end time or `any_error` gives up work."""
    may_rerun: bool = False
    is_notified: bool | None = None
    """Whether a channel has accepted a notification about it. Null if that is not recorded."""
    notification: str = ""
    """A sentence that says which channels were notified, and why the others were not."""
    caused_by: str = ""
    """The key of its only cause, if that is a problem about absent nodes in the same list."""
    hint: str = ""
    """What to do if the failure is the job's normal result."""


class OpenProblemPage(View, frozen=True, kw_only=True):
    """A page of problems, by kind and name. Acknowledged problems come last."""

    items: list[OpenProblem]
    next_cursor: str | None
    total: int


class ProblemSelection(Value, frozen=True, kw_only=True):
    """The problems that meet all conditions. Set `key` or `job`."""

    key: str = ""
    job: str = ""
    occurrence: str = ""
    """As listed, to leave the problem alone if it has changed since you saw it."""


class ProblemAcknowledgmentBody(ProblemSelection, frozen=True, kw_only=True):
    """A selection of problems, and the terms of their acknowledgment. Set `key` or `job`.

    Without an end time and `any_error`, failed work that nothing will repeat is given up. A further
    request replaces the terms, unless it has only a note. It keeps the note unless it has one.
    """

    note: Note = ""
    for_seconds: Annotated[int, msgspec.Meta(ge=1, le=SECONDS_MAX)] | None = None
    until: Annotated[str, msgspec.Meta(max_length=64)] = ""
    """For example `2027-01-31T22:00`. Without an offset: the job's time zone, or else UTC."""
    any_error: bool = False
    """Keep a job's failures acknowledged if it fails in another way."""

    @property
    def quiet(self) -> QuietBody:
        return QuietBody(for_seconds=self.for_seconds, until=self.until, note=self.note)

    @property
    def only_silences(self) -> bool:
        return self.quiet.has_end or self.any_error

    @property
    def is_only_note(self) -> bool:
        return bool(self.note) and not self.only_silences


class AcknowledgeProblems(Input, frozen=True, kw_only=True):
    body: ProblemAcknowledgmentBody


class UnacknowledgeProblems(Input, frozen=True, kw_only=True):
    body: ProblemSelection


class ChangedProblem(View, frozen=True, kw_only=True):
    """A problem that a request has changed, with the terms that now apply."""

    key: str
    name: str
    until: Time | None = None
    any_error: bool = False
    failures: int = 0
    """How many failures the request has acknowledged."""
    given_up: list[str] = msgspec.field(default_factory=list)
    """Those of them whose work is given up, each as a text."""
    awaits_upgrade: bool = False
    """Always false."""


class ChangedProblems(View, frozen=True, kw_only=True):
    """The problems that the request has changed; empty if none matched or needed the change."""

    keys: list[str]
    problems: list[ChangedProblem] = msgspec.field(default_factory=list)

    @property
    def names(self) -> str:
        return named([*dict.fromkeys(it.name for it in self.problems)])

    def effect(self, time_text: Callable[[str], str]) -> str:
        """Say what an acknowledgment has done. Empty if it has changed nothing."""
        if not self.problems:
            return ""
        it = max(self.problems, key=lambda it: it.failures)
        if not it.failures and not it.until:
            return "It stays listed until it ends."
        until = time_text(it.until) if it.until else ""
        kept = it.failures - len(it.given_up)
        return failures_effect(it.given_up, kept, until=until, any_error=it.any_error)


def report_effect(
    done: Sequence[FailureResult], *, until: str = "", any_error: bool = False
) -> str:
    """Say what has become of these acknowledged failures."""
    given_up = given_up_work(done)
    return failures_effect(given_up, len(done) - len(given_up), until=until, any_error=any_error)


def failures_effect(
    given_up: Sequence[str], kept: int, *, until: str = "", any_error: bool = False
) -> str:
    """Say what has become of acknowledged failures, of which `kept` are not given up."""
    if given_up:
        rest = " The rest stays listed until it succeeds." if kept else ""
        return (
            f"Gave up the failed work of {named(given_up)}, because nothing will repeat it.{rest}"
        )
    if until:
        errors = " for any error" if any_error else ""
        return f"It stays listed, and is acknowledged{errors} until {until}."
    if any_error:
        return "It stays listed until it succeeds, and is acknowledged for any error."
    return "It stays listed until it succeeds."


def given_up_work(results: Iterable[FailureResult]) -> list[str]:
    return [_work_text(it) for it in results if it.is_given_up]


def _work_text(it: FailureResult) -> str:
    name = f"{it.job} on {it.node}" if it.node else it.job
    cut = "…" if len(it.work) > _WORK_CHARACTERS else ""
    return f"{name} ({it.work[:_WORK_CHARACTERS]}{cut})" if it.work else name


def acknowledgment_terms(it: OpenProblem | FailureView, time_text: Callable[[str], str]) -> str:
    """Return how an acknowledgment differs from a plain one that only silences."""
    terms = (
        it.acknowledged_until and f"until {time_text(it.acknowledged_until)}",
        "for any error" if it.any_error else "",
        "given up" if it.is_given_up else "",
    )
    return ", ".join(filter(None, terms))


async def rerun_job(
    job: str,
    listed: Iterable[OpenProblem],
    *,
    rerun: Callable[[FailureRerunBody], Awaitable[FailureReport]],
    acknowledged: Callable[[], Awaitable[Sequence[FailureView]]],
) -> tuple[FailureReport, int]:
    """Rerun a job's failures, acknowledged or not, and count the given-up ones that are left out.

    `listed` has the job's problems.
    """
    reports = [await rerun(FailureRerunBody(job=job))]
    had_unacknowledged = bool(reports[0].results)
    stored = await acknowledged()
    wanted = [it for it in stored if not it.is_given_up]
    if not (wanted or had_unacknowledged):
        wanted = _given_up_to_rerun(stored, listed)
    left_out = len(stored) - len(wanted)
    if had_unacknowledged:  # their reruns may have continued a run group with acknowledged members
        wanted = [it for it in wanted if not it.rerun]
    if wanted and len(wanted) == len(stored):
        reports.append(await rerun(FailureRerunBody(job=job, acknowledged=True)))
    else:
        reports += [await _rerun_one(it, rerun) for it in reversed(wanted)]
    return _combined(reports), left_out


def _given_up_to_rerun(
    stored: Sequence[FailureView], listed: Iterable[OpenProblem]
) -> list[FailureView]:
    """Return those that belong to the job's listed failure or, if it has none, all of them."""
    since = next((it.since for it in listed if it.kind == "failure"), None) or ""
    return [it for it in stored if (it.first_failed_at or "") >= since]


def _combined(reports: Sequence[FailureReport]) -> FailureReport:
    results = [result for it in reports for result in it.results]
    return FailureReport(results=results, remaining=sum(it.remaining for it in reports))


async def _rerun_one(
    it: FailureView, rerun: Callable[[FailureRerunBody], Awaitable[FailureReport]]
) -> FailureReport:
    if not it.cannot_rerun:
        return await rerun(FailureRerunBody(job=it.job_id, run=it.run, acknowledged=True))
    # Naming the run would override that.
    result = FailureResult(
        run=it.run, job=it.job, node=it.node, work=it.work, error=it.cannot_rerun
    )
    return FailureReport(results=[result], remaining=0)


LIST_PROBLEMS = Operation(
    "GET /api/v1/problems", ProblemsQuery, OpenProblemPage, "List the open problems"
)
ACKNOWLEDGE_PROBLEMS = Operation(
    "POST /api/v1/problems:acknowledge",
    AcknowledgeProblems,
    ChangedProblems,
    "Acknowledge problems, which stops their reminders. Failed work that nothing will repeat is given up",
    role="operator",
)
UNACKNOWLEDGE_PROBLEMS = Operation(
    "POST /api/v1/problems:unacknowledge",
    UnacknowledgeProblems,
    ChangedProblems,
    "Undo the acknowledgment of problems",
    role="operator",
)
