"""The list of all open failures by cause, and the forms that rerun and acknowledge them."""

from typing import Any, Final

import msgspec
from aiohttp import web

from croncord.domain.fields import read_fields
from croncord.operations import failures as ops
from croncord.service.filters import values_of
from croncord.service.runs.failure_actions import FailureActions
from croncord.web import auth
from croncord.web.format import count
from croncord.web.forms import Form, form_of
from croncord.web.pages.attention import attention
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.paging import shown
from croncord.web.pages.tag_bar import tag_bar
from croncord.web.query import local_path

_GROUPS: Final = 10
_FAILURES: Final = 50


class FailurePages:
    """Handlers for `/failures` and its actions."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._actions = frame.services.get(FailureActions)

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/failures", self.show),
            web.post("/failures/rerun", self.rerun),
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
            "tags": query.tag,
            "only_job": query.job,
            "is_acknowledged": query.acknowledged,
            "tag_bar": await tag_bar(self._frame, request),
            "pages": shown("/failures", given, paged, query.limit),
        }
        return await self._frame.page(request, "failures.html", context)

    async def rerun(self, request: web.Request) -> web.Response:
        form = await form_of(request)
        fields = _selection(form) | {"acknowledged": "acknowledged" in form}
        change = ops.FailureRerun(body=read_fields(ops.FailureRerunBody, fields))
        report = await self._actions.rerun(auth.caller(request), change)
        return await self._report(
            request, report, f"{_done(report, 'rerun')} created", "Not started"
        )

    async def acknowledge(self, request: web.Request) -> web.Response:
        report = await self._actions.acknowledge(auth.caller(request), await _change(request))
        title = f"{_done(report, 'failure')} acknowledged"
        return await self._report(request, report, title, "Not acknowledged")

    async def unacknowledge(self, request: web.Request) -> web.Response:
        report = await self._actions.unacknowledge(auth.caller(request), await _change(request))
        title = f"{_done(report, 'acknowledgment')} removed"
        return await self._report(request, report, title, "Not removed")

    async def _report(
        self, request: web.Request, report: ops.FailureReport, title: str, errors_title: str
    ) -> web.Response:
        """Return to the previous page if all went well. Otherwise show what needs another step."""
        form = await form_of(request)
        back = local_path(str(form.get("next", "")))
        errors = [it for it in report.results if it.error]
        approvals = [it for it in report.results if it.awaits_approval]
        if report.results and not (errors or approvals or report.remaining):
            return see_other(back, f"{title}.")
        context = {
            "title": title,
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
