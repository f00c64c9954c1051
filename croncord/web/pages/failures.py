"""The list of all open failures by cause, and the forms that rerun and acknowledge them."""

from collections import Counter
from datetime import datetime
from typing import Any, Final

import msgspec
from aiohttp import web

from croncord.domain.fields import read_fields
from croncord.operations import QuietBody
from croncord.operations import failures as ops
from croncord.operations.problems import ProblemsQuery, report_effect, rerun_job
from croncord.service.auth.rbac import Caller
from croncord.service.filters import values_of
from croncord.service.jobs.pauses import end_time
from croncord.service.lookup import find_job
from croncord.service.problems.service import ProblemService
from croncord.service.runs.failure_actions import FailureActions
from croncord.state.failures.giving_up import would_give_up
from croncord.web import auth
from croncord.web.format import count, stamp
from croncord.web.forms import Form, form_of
from croncord.web.pages.attention import attention
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.jobs.quiet import read_duration
from croncord.web.pages.paging import shown
from croncord.web.pages.tag_bar import tag_bar
from croncord.web.query import local_path

_GROUPS: Final = 10
_FAILURES: Final = 50
UNDO_GIVING_UP: Final = (
    "To undo that, unacknowledge it on the Failures page. "
    "To only silence it, then acknowledge it with a duration."
)


class FailurePages:
    """Handlers for `/failures` and its actions."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._actions = frame.services.get(FailureActions)

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/failures", self.show),
            web.post("/failures/rerun", self.rerun),
            web.post("/problems/rerun", self.rerun_job),
            web.post("/failures/acknowledge", self.acknowledge),
            web.post("/failures/unacknowledge", self.unacknowledge),
        ]

    async def show(self, request: web.Request) -> web.Response:
        """Show a page of groups or, with `?group=`, a page of that group's failures."""
        caller, services, given = auth.caller(request), self._frame.services, request.query
        group = given.get("group", "")
        query = ops.FailuresQuery(
            group=group,
            job=given.get("job", ""),
            tag=values_of(given.getall("tag", ())),
            acknowledged=given.get("acknowledged") == "true",
            limit=_FAILURES if group else _GROUPS,
            cursor=given.get("cursor", ""),
        )
        members = await services.failures.list(caller, query) if group else None
        groups = await services.failures.groups(
            caller, msgspec.structs.replace(query, cursor="") if group else query
        )
        paged = msgspec.structs.asdict(members or groups)
        context = {
            "rows": await attention(services, caller, groups.items),
            "members": members,
            "gives_up": self._gives_up,
            "tags": query.tag,
            "only_job": query.job,
            "is_acknowledged": query.acknowledged,
            "tag_bar": await tag_bar(self._frame, request),
            "pages": shown("/failures", given, paged, query.limit),
        }
        return await self._frame.page(request, "failures.html", context)

    def _gives_up(self, run_id: str) -> bool:
        services = self._frame.services
        state = services.replica.state
        failure = state.failures.of_run(run_id)
        return failure is not None and would_give_up(state, failure, services.clock.now())

    async def rerun(self, request: web.Request) -> web.Response:
        form = await form_of(request)
        fields = _selection(form) | {"acknowledged": "acknowledged" in form}
        change = ops.FailureRerun(body=read_fields(ops.FailureRerunBody, fields))
        report = await self._actions.rerun(auth.caller(request), change)
        return await self._report(
            request, report, f"{_done(report, 'rerun')} created", "Not started"
        )

    async def rerun_job(self, request: web.Request) -> web.Response:
        caller, services = auth.caller(request), self._frame.services
        given = str((await form_of(request)).get("job", ""))
        job = find_job(await services.state_client.read(), caller, given, "run")

        async def acknowledged() -> list[ops.FailureView]:
            query = ops.FailuresQuery(job=job.id, acknowledged=True, limit=ops.CHANGES_MAX)
            return (await services.failures.list(caller, query)).items

        listed = await services.get(ProblemService).list(caller, ProblemsQuery(job=job.id))
        report, left_out = await rerun_job(
            job.id,
            listed.items,
            rerun=lambda body: self._actions.rerun(caller, ops.FailureRerun(body=body)),
            acknowledged=acknowledged,
        )
        effect = f"Left out {count(left_out, 'given-up failure')}." if left_out else ""
        title = f"{_done(report, 'rerun')} created"
        return await self._report(request, report, title, "Not started", effect)

    async def acknowledge(self, request: web.Request) -> web.Response:
        caller, form = auth.caller(request), await form_of(request)
        change, any_error = await _change(request), "any_error" in form
        quiet = QuietBody(for_seconds=read_duration(form))  # here `until` selects failures
        until = end_time(quiet, "UTC", self._frame.services.state_client.now())
        if until or any_error:
            report = await self._silence(caller, change.body, until, any_error=any_error)
        else:
            report = await self._actions.acknowledge(caller, change)
        done = [it for it in report.results if not it.error]
        end = stamp(until, self._frame.choices(request).zone) if until else ""
        effect = report_effect(done, until=end, any_error=any_error)
        if any(it.is_given_up for it in done):
            effect += f" {UNDO_GIVING_UP}"
        title = f"{_done(report, 'failure')} acknowledged"
        return await self._report(
            request, report, title, "Not acknowledged", effect if done else ""
        )

    async def _silence(
        self,
        caller: Caller,
        wanted: ops.FailureSelection,
        until: datetime | None,
        *,
        any_error: bool,
    ) -> ops.FailureReport:
        """Acknowledge the jobs of a group. These terms cover all failures of a job."""
        caller.require_some_job("run")
        found = await self._frame.services.failures.current(caller, wanted.tags, job=wanted.job)
        waiting = Counter(
            it.job.id
            for it in found
            if it.cause.id == wanted.group
            and it.entry.acknowledgment is None
            and (wanted.until is None or it.at <= wanted.until)
            and caller.may_job("run", it.job.spec.tags)
        )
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
        report = await self._actions.unacknowledge(auth.caller(request), await _change(request))
        title = f"{_done(report, 'acknowledgment')} removed"
        return await self._report(request, report, title, "Not removed")

    async def _report(
        self,
        request: web.Request,
        report: ops.FailureReport,
        title: str,
        errors_title: str,
        effect: str = "",
    ) -> web.Response:
        """Return to the previous page if all went well. Otherwise show what needs another step."""
        form = await form_of(request)
        back = local_path(str(form.get("next", "")))
        errors = [it for it in report.results if it.error]
        approvals = [it for it in report.results if it.awaits_approval]
        if report.results and not (errors or approvals or report.remaining):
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


def _selection(form: Form) -> dict[str, Any]:
    fields = {
        name: str(form[name]) for name in ("group", "job", "run", "until", "note") if form.get(name)
    }
    return {**fields, "tags": [str(it) for it in form.getall("tag", ())]}


async def _change(request: web.Request) -> ops.FailureChange:
    fields = _selection(await form_of(request))
    return ops.FailureChange(body=read_fields(ops.FailureSelection, fields))


def _done(report: ops.FailureReport, noun: str) -> str:
    return count(sum(not it.error for it in report.results), noun)
