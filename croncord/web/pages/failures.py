"""The forms that rerun and acknowledge failures: a group, a job, a run or a row of the list."""

from collections import Counter
from collections.abc import Sequence
from datetime import datetime
from typing import Any, NamedTuple

from aiohttp import web

from croncord.domain.fields import read_fields
from croncord.errors import Invalid
from croncord.operations import QuietBody
from croncord.operations import failures as ops
from croncord.operations import problems as problem_ops
from croncord.operations.problems import ProblemsQuery, report_effect, rerun_job
from croncord.service.auth.rbac import Caller
from croncord.service.jobs.pauses import end_time
from croncord.service.lookup import find_job
from croncord.service.problems.failure_index import CurrentFailure
from croncord.service.problems.problem import Problem
from croncord.service.problems.rows import ProblemRows
from croncord.service.problems.service import ProblemService, may_acknowledge, occurrence_of
from croncord.service.runs.failure_actions import FailureActions
from croncord.web import auth
from croncord.web.format import count, stamp
from croncord.web.forms import form_of
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.jobs.quiet import read_duration
from croncord.web.pages.problems.acknowledging import (
    UNDO_GIVING_UP,
    Given,
    Subject,
    acknowledgment_page,
    is_about_terms,
    no_longer_listed,
)
from croncord.web.pages.problems.listing import list_page
from croncord.web.pages.problems.wording import list_names
from croncord.web.query import local_path


class _InRow(NamedTuple):
    """What a form selects through its field `row`."""

    runs: set[str] | None = None
    """None without that field."""
    problems: Sequence[Problem] = ()


class FailurePages:
    """Handlers for `/failures` and its actions."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._actions = frame.services.get(FailureActions)
        self._problems = frame.services.get(ProblemService)

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/failures", self.show),
            web.post("/failures/rerun", self.rerun),
            web.post("/problems/rerun", self.rerun_job),
            web.get("/failures/acknowledge", self.show_form),
            web.post("/failures/acknowledge", self.acknowledge),
            web.post("/failures/unacknowledge", self.unacknowledge),
        ]

    async def show(self, request: web.Request) -> web.Response:
        return await list_page(self._frame, request)

    async def _in_row(
        self, caller: Caller, given: Given, wanted: ops.FailureSelection, *, acknowledged: bool
    ) -> _InRow:
        """Return the parts of the row that are in that state, and that the caller may change."""
        if not (row_id := str(given.get("row", ""))):
            return _InRow()
        services = self._frame.services
        state = await services.state_client.read()
        job_id = find_job(state, caller, wanted.job).id if wanted.job else ""
        rows = await services.get(ProblemRows).of(caller, wanted.tags, job_id)
        row = rows.find(row_id, acknowledged=acknowledged)
        if row is None:
            return _InRow(set())
        failures = row.failures if wanted.until else ()  # without it, the page showed none
        runs = {it.run.id for it in failures if it.matches("", acknowledged=acknowledged)}
        if given.get("occurrence") != occurrence_of(*row.problems):  # the page lacked some of them
            return _InRow(runs)
        alike = (it for it in row.problems if (it.acknowledgment is not None) == acknowledged)
        return _InRow(runs, [it for it in alike if may_acknowledge(state, caller, it)])

    def _actions_in(self, in_row: _InRow) -> FailureActions:
        return FailureActions(self._frame.services, among=in_row.runs)

    async def _unacknowledged(
        self, caller: Caller, wanted: ops.FailureSelection, in_row: _InRow
    ) -> list[CurrentFailure]:
        found = await self._frame.services.failures.current(caller, wanted.tags, job=wanted.job)
        return [
            it
            for it in found
            if it.matches(wanted.group, acknowledged=False)
            and wanted.run in ("", it.run.id)
            and (in_row.runs is None or it.run.id in in_row.runs)
            and (wanted.until is None or it.at <= wanted.until)
            and caller.may_job("run", it.job.spec.tags)
        ]

    async def rerun(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        form = await form_of(request)
        fields = _selection(form) | {"acknowledged": "acknowledged" in form}
        body = read_fields(ops.FailureRerunBody, fields)
        in_row = await self._in_row(caller, form, body, acknowledged=body.acknowledged)
        report = await self._actions_in(in_row).rerun(caller, ops.FailureRerun(body=body))
        return await self._report(
            request, report, f"{_done(report, 'rerun')} created", "Not started"
        )

    async def rerun_job(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        services = self._frame.services
        given = str((await form_of(request)).get("job", ""))
        job = find_job(await services.state_client.read(), caller, given, "run")

        async def acknowledged() -> list[ops.FailureView]:
            query = ops.FailuresQuery(job=job.id, acknowledged=True, limit=ops.CHANGES_MAX)
            return (await services.failures.list(caller, query)).items

        listed = await self._problems.list(caller, ProblemsQuery(job=job.id))
        report, left_out = await rerun_job(
            job.id,
            listed.items,
            rerun=lambda body: self._actions.rerun(caller, ops.FailureRerun(body=body)),
            acknowledged=acknowledged,
        )
        effect = f"Left out {count(left_out, 'given-up failure')}." if left_out else ""
        title = f"{_done(report, 'rerun')} created"
        return await self._report(request, report, title, "Not started", effect)

    async def show_form(self, request: web.Request) -> web.Response:
        return await self._form(request, request.query)

    async def _form(
        self, request: web.Request, given: Given, error: Invalid | None = None
    ) -> web.Response:
        caller = auth.caller(request)
        services = self._frame.services
        caller.require_some_job("run")
        wanted = read_fields(ops.FailureSelection, _selection(given))
        in_row = await self._in_row(caller, given, wanted, acknowledged=False)
        failures = await self._unacknowledged(caller, wanted, in_row)
        if not _selects(wanted) or not (failures or in_row.problems):
            return no_longer_listed(given)
        subject = Subject(
            _names(in_row.problems, [it.job.name for it in failures]),
            gives_up=await services.failures.gives_up({it.run.id: it for it in failures}),
            has_failures=bool(failures),
        )
        return await acknowledgment_page(self._frame, request, subject, given, error)

    async def acknowledge(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        form = await form_of(request)
        try:
            noted = _selection(form) | {"note": str(form.get("note", ""))}
            wanted = read_fields(ops.FailureSelection, noted)
            quiet = QuietBody(for_seconds=read_duration(form))  # here `until` selects failures
        except Invalid as error:
            if not is_about_terms(error):
                raise
            return await self._form(request, form, error)
        until = end_time(quiet, "UTC", self._frame.services.state_client.now())
        any_error = "any_error" in form
        in_row = await self._in_row(caller, form, wanted, acknowledged=False)
        if (until or any_error) and _selects(wanted):
            report = await self._silence(caller, wanted, in_row, until, any_error=any_error)
        else:
            change = ops.FailureChange(body=wanted)
            report = await self._actions_in(in_row).acknowledge(caller, change)
        for it in in_row.problems:
            body = problem_ops.ProblemAcknowledgmentBody(
                key=it.key, note=wanted.note, for_seconds=quiet.for_seconds
            )
            await self._problems.acknowledge(caller, problem_ops.AcknowledgeProblems(body=body))
        done = [it for it in report.results if not it.error]
        if not (done or in_row.problems):
            return await self._report(request, report, "Nothing acknowledged", "Not acknowledged")
        end = stamp(until, self._frame.choices(request).zone) if until else ""
        effect = report_effect(done, until=end, any_error=any_error)
        if any(it.is_given_up for it in done):
            effect += f" {UNDO_GIVING_UP}"
        title = f"Acknowledged {_names(in_row.problems, [it.job for it in done])}"
        return await self._report(request, report, title, "Not acknowledged", effect, in_row=in_row)

    async def _silence(
        self,
        caller: Caller,
        wanted: ops.FailureSelection,
        in_row: _InRow,
        until: datetime | None,
        *,
        any_error: bool,
    ) -> ops.FailureReport:
        """Acknowledge the jobs of a selection. These terms cover all failures of a job."""
        caller.require_some_job("run")
        waiting = Counter(it.job.id for it in await self._unacknowledged(caller, wanted, in_row))
        results: list[ops.FailureResult] = []
        while waiting and len(results) < ops.CHANGES_MAX:
            report = await self._actions.acknowledge_job(
                caller, waiting.popitem()[0], note=wanted.note, until=until, any_error=any_error
            )
            results += report.results
            if report.remaining:
                return ops.FailureReport(
                    results=results, remaining=report.remaining + waiting.total()
                )
        return ops.FailureReport(results=results, remaining=waiting.total())

    async def unacknowledge(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        form = await form_of(request)
        wanted = read_fields(ops.FailureSelection, _selection(form))
        in_row = await self._in_row(caller, form, wanted, acknowledged=True)
        change = ops.FailureChange(body=wanted)
        report = await self._actions_in(in_row).unacknowledge(caller, change)
        for it in in_row.problems:
            body = problem_ops.ProblemSelection(key=it.key)
            await self._problems.unacknowledge(caller, problem_ops.UnacknowledgeProblems(body=body))
        removed = sum(not it.error for it in report.results) + len(in_row.problems)
        title = f"{count(removed, 'acknowledgment')} removed"
        return await self._report(request, report, title, "Not removed", in_row=in_row)

    async def _report(
        self,
        request: web.Request,
        report: ops.FailureReport,
        title: str,
        errors_title: str,
        effect: str = "",
        *,
        in_row: _InRow | None = None,
    ) -> web.Response:
        """Return to the previous page if all went well. Otherwise show what needs another step."""
        form = await form_of(request)
        back = local_path(str(form.get("next", "")))
        errors = [it for it in report.results if it.error]
        approvals = [it for it in report.results if it.awaits_approval]
        has_matched = bool(report.results or (in_row and in_row.problems))
        if has_matched and not (errors or approvals or report.remaining):
            return see_other(back, f"{title}. {effect}".strip())
        context = {
            "title": title,
            "effect": effect,
            "report": report,
            "sections": {errors_title: errors, "Waiting for approval": approvals},
            "back": back,
            "fields": form.items(),
        }
        return await self._frame.page(request, "failures_report.html", context)


def _selection(given: Given) -> dict[str, Any]:
    """Select all failures for a row, which `_in_row` then narrows."""
    fields = {it: str(given[it]) for it in ("group", "job", "run", "until") if given.get(it)}
    tags = [str(it) for it in given.getall("tag", ())]
    return {**fields, "tags": tags, "all": bool(given.get("row"))}


def _selects(wanted: ops.FailureSelection) -> bool:
    return bool(wanted.group or wanted.job or wanted.run or wanted.all)


def _names(problems: Sequence[Problem], jobs: Sequence[str]) -> str:
    return list_names([*dict.fromkeys((*(it.name for it in problems), *sorted(jobs)))])


def _done(report: ops.FailureReport, noun: str) -> str:
    return count(sum(not it.error for it in report.results), noun)
