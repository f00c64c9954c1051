"""What `problem_list.html` shows of each row, and what the row's buttons select."""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from functools import cached_property
from typing import Final, Literal, NamedTuple

from croncord.clock.pacing import paced
from croncord.domain.model import Job
from croncord.domain.runs.status_style import look
from croncord.operations.failures import FailuresQuery, FailureView
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.autonomous.nodes import may_be_reported
from croncord.service.problems.failure_index import CurrentFailure
from croncord.service.problems.grouping import ProblemRow, Share
from croncord.service.problems.kinds import AWAITED_KIND, KINDS, label_of
from croncord.service.problems.problem import Problem
from croncord.service.problems.rows import Rows
from croncord.service.problems.service import may_acknowledge, occurrence_of
from croncord.state.failures.giving_up import is_given_up
from croncord.state.notifications.outbox import is_muted
from croncord.text.timestamps import iso_or_none, iso_utc
from croncord.web.pages.problems import wording
from croncord.web.query import address, job_path

_FOLDED_MAX: Final = 5
Fields = Mapping[str, str | Sequence[str]]


class Filters(NamedTuple):
    tags: tuple[str, ...] = ()
    job: str = ""
    """A job's name or ID."""

    @property
    def fields(self) -> Fields:
        return {"tag": self.tags, "job": self.job}


class Headline(NamedTuple):
    icon: str
    tone: str
    word: str
    title: str
    path: str
    """Empty if the user cannot open the page of its subject."""
    line: str
    is_output: bool = False
    """Whether `line` is what a script has printed."""


class Selection(NamedTuple):
    """A form's target. Its action is `base` and a verb."""

    base: str
    fields: Fields


class Acknowledged(NamedTuple):
    """Has the fields of `OpenProblem` that the macro `acknowledgment` reads."""

    acknowledged_by: str
    acknowledged_at: datetime
    acknowledged_until: datetime | None
    note: str
    any_error: bool = False
    is_given_up: bool = False


class RowView(NamedTuple):
    id: str
    name: str
    headline: Headline
    since: str
    remarks: list[str]
    details_path: str
    affected: int
    """How many jobs it stands for, if it is about nodes."""
    job: Job | None
    """Its only job, if it is about one."""
    is_muted: bool
    run_id: str
    """The newest run that explains it."""
    rerun_id: str
    """A rerun that is queued or running."""
    reruns: int
    """How many failures its Rerun button would repeat."""
    has_lost_runs: bool
    job_action: str
    selection: Selection
    may_acknowledge: bool
    gives_up: bool
    acknowledged: Acknowledged | None
    acknowledged_failures: int


class ProblemList(NamedTuple):
    rows: list[RowView]
    folded: list[RowView]
    """The first acknowledged rows."""
    folded_total: int
    folded_names: str


class RowViews:
    """Serves one request."""

    def __init__(self, services: Services, caller: Caller, filters: Filters) -> None:
        self._services = services
        self._caller = caller
        self._filters = filters
        self._state = services.replica.state
        self._now = services.clock.now()

    async def listing(self, shown: Sequence[ProblemRow], rows: Rows | None) -> ProblemList:
        """Return these rows, and below them the acknowledged ones of `rows`."""
        folded = rows.acknowledged if rows else ()
        names = [*dict.fromkeys(wording.row_name(it) for it in folded[:_FOLDED_MAX])]
        return ProblemList(
            [await self.view(it) async for it in paced(shown)],
            [await self.view(it) async for it in paced(folded[:_FOLDED_MAX])],
            len(folded),
            "; ".join(names) + ("; …" if len(folded) > _FOLDED_MAX else ""),
        )

    async def view(self, row: ProblemRow, by: Literal["row", "group"] = "row") -> RowView:
        """`by` is the parameter that selects it."""
        is_acknowledged = row.is_acknowledged
        names = row.job_names
        mine = row.share(self._changeable_jobs)
        fields = {**self._filters.fields, by: row.id, "acknowledged": "true" * is_acknowledged}
        details_path = address("/problems" if by == "row" else "/failures", fields)
        job = self._only_job(row, names)
        headline, remarks = await self._describe(row, names, job, details_path)
        active = await self._active_reruns(mine)
        return RowView(
            id=f"{'acknowledged' if is_acknowledged else 'problem'}-{row.id}",
            name=row.lead.name if row.lead else wording.list_names(names),
            headline=headline,
            since=iso_or_none(row.since) or "",
            remarks=remarks,
            details_path=details_path,
            affected=len(names) if row.lead and not job else 0,
            job=job,
            is_muted=job is not None and is_muted(self._state, job),
            run_id=row.lead.run_id if row.lead else row.failures[0].run.id,
            rerun_id=next(iter(active.values()), ""),
            reruns=self._count_reruns(mine, active),
            has_lost_runs=bool(mine.lost_runs),
            job_action=KINDS[row.lead.kind].action if row.lead else "",
            selection=_selection(row, fields),
            may_acknowledge=self._may_acknowledge(row, mine, is_acknowledged=is_acknowledged),
            gives_up=not is_acknowledged and await self._services.failures.gives_up(mine.by_run),
            acknowledged=self._acknowledged(row) if is_acknowledged else None,
            acknowledged_failures=row.acknowledged_failures,
        )

    async def _describe(
        self, row: ProblemRow, names: Sequence[str], job: Job | None, details_path: str
    ) -> tuple[Headline, list[str]]:
        if row.lead:
            return self._problem_headline(row, row.lead), []
        first = await self.failure_view(row.failures[0])
        path = job_path(job.name, job.id) if job else details_path
        return _failure_headline(row, names, first, path), _remarks(row, first)

    async def failure_view(self, failure: CurrentFailure) -> FailureView:
        query = FailuresQuery(acknowledged=failure.entry.acknowledgment is not None)
        page = await self._services.failures.grouped(self._caller, [failure], query)
        return page.items[0].failures[0]

    def may_change(self, failure: CurrentFailure) -> bool:
        return self._caller.may_job("run", failure.job.spec.tags)

    @cached_property
    def _changeable_jobs(self) -> frozenset[str] | None:
        """None stands for all jobs."""
        if self._caller.may_job("run", ()):
            return None
        # A grant covers a job by any one of its tags.
        tags = {tag for grant in self._caller.grants for tag in grant.tags}
        return self._state.tagged.with_any(
            frozenset(it for it in tags if self._caller.may_job("run", [it]))
        )

    def _may_acknowledge(self, row: ProblemRow, mine: Share, *, is_acknowledged: bool) -> bool:
        if mine.by_run:
            return True
        alike = (it for it in row.problems if (it.acknowledgment is not None) == is_acknowledged)
        return any(may_acknowledge(self._state, self._caller, it) for it in alike)

    def _only_job(self, row: ProblemRow, names: Sequence[str]) -> Job | None:
        if row.lead:
            return self._state.jobs.get(row.lead.job_id)
        return row.failures[0].job if len(names) == 1 else None

    def _problem_headline(self, row: ProblemRow, lead: Problem) -> Headline:
        title, line = wording.problem_text(lead)
        if lead.kind == "nodes":
            line = wording.outage_line(row, self._state, self._services.replica.status())
        elif lead.kind == AWAITED_KIND and (affected := row.job_names):
            line = f"This affects {wording.list_names(affected)}. {line}"
        icon, tone = ("failed", "bad") if row.is_bad else ("warning", "warn")
        return Headline(icon, tone, label_of(lead), title, lead.path, line)

    async def _active_reruns(self, mine: Share) -> dict[str, str]:
        """Return the IDs of the queued and running reruns, by those of the failed runs."""
        active = {}
        index = self._services.failures.index
        async for job_id in paced(sorted(mine.job_ids.intersection(self._state.jobs_with_runs()))):
            async for it in paced(await index.of_job(self._caller, job_id)):
                if it.run.id in mine.by_run and (run_id := it.active_rerun(self._state)):
                    active[it.run.id] = run_id
        return active

    def _count_reruns(self, mine: Share, active: Iterable[str]) -> int:
        """Read run records only until one is found that can be repeated."""
        lost = (mine.by_run[it] for it in mine.lost_runs & self._state.lost.stamps.keys())
        awaited = (it.run.id for it in lost if may_be_reported(self._state, it.entry))
        left_out = mine.runs_elsewhere.union(awaited, active)
        possible = (it.entry for run_id, it in mine.by_run.items() if run_id not in left_out)
        if all(map(self._services.failures.cannot_rerun, possible)):
            return 0
        return len(mine.by_run) - len(left_out)

    def _acknowledged(self, row: ProblemRow) -> Acknowledged | None:
        if row.lead and (known := row.lead.acknowledgment):
            return Acknowledged(known.by, known.at, known.until, known.note)
        entry = row.failures[0].entry
        if (terms := entry.acknowledgment) is None:
            return None
        given_up = is_given_up(entry)
        return Acknowledged(terms.by, terms.at, terms.until, terms.note, terms.any_error, given_up)


def _failure_headline(
    row: ProblemRow, names: Sequence[str], first: FailureView, path: str
) -> Headline:
    style = look(first.state)
    title = wording.failure_title(row.failures, names)
    line = first.message or wording.failure_line(first)
    if first.node and len(row.failures) == 1:
        line = f"{first.node}: {line}"
    return Headline(style.icon, "bad", style.word, title, path, line, bool(first.message))


def _remarks(row: ProblemRow, first: FailureView) -> list[str]:
    if len(row.failures) > 1:
        return []
    times = f"{first.count:,} times" if first.count > 1 else ""
    return [*filter(None, (times, first.work, "late" if row.consequences else ""))]


def _selection(row: ProblemRow, fields: Fields) -> Selection:
    """Select the row as it is on the page, without what joins it later."""
    if row.lead and not (row.failures or row.consequences):
        return Selection("/problems", {"key": row.lead.key, "occurrence": occurrence_of(row.lead)})
    until = iso_utc(row.failures[0].at) if row.failures else ""
    occurrence = occurrence_of(*row.problems) if row.problems else ""
    return Selection("/failures", {**fields, "until": until, "occurrence": occurrence})
