"""The list of all open problems, and the forms that acknowledge them."""

from functools import partial
from typing import Any

import msgspec
from aiohttp import web

from croncord.domain.fields import read_fields
from croncord.operations import problems as ops
from croncord.service.filters import values_of
from croncord.service.problems.service import ProblemService
from croncord.web import auth
from croncord.web.format import stamp
from croncord.web.forms import Form, form_of
from croncord.web.pages.failures import UNDO_GIVING_UP
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.jobs.quiet import read_quiet
from croncord.web.pages.paging import shown
from croncord.web.pages.tag_bar import tag_bar
from croncord.web.query import local_path

_ROWS = 25


class OpenProblemPages:
    """Handlers for `/problems` and its actions."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._problems = frame.services.get(ProblemService)

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/problems", self.show),
            web.post("/problems/acknowledge", self.acknowledge),
            web.post("/problems/unacknowledge", self.unacknowledge),
        ]

    async def show(self, request: web.Request) -> web.Response:
        tags, cursor = values_of(request.query.getall("tag", ())), request.query.get("cursor", "")
        query = ops.ProblemsQuery(tag=tags, limit=_ROWS, cursor=cursor)
        found = await self._problems.list(auth.caller(request), query)
        context = {
            "problems": found.items,
            "tags": tags,
            "tag_bar": await tag_bar(self._frame, request),
            "pages": shown("/problems", request.query, msgspec.structs.asdict(found), _ROWS),
        }
        return await self._frame.page(request, "open_problems.html", context)

    async def acknowledge(self, request: web.Request) -> web.Response:
        form, zone = await form_of(request), self._frame.choices(request).zone
        terms = {**msgspec.structs.asdict(read_quiet(form)), "any_error": "any_error" in form}
        body = read_fields(ops.ProblemAcknowledgmentBody, _fields(form) | terms)
        done = await self._problems.acknowledge(
            auth.caller(request), ops.AcknowledgeProblems(body=body)
        )
        message = f"Acknowledged {done.names}. {done.effect(partial(stamp, zone=zone))}"
        if any(it.given_up for it in done.problems):
            message += f" {UNDO_GIVING_UP}"
        return await self._back(request, body, done, message)

    async def unacknowledge(self, request: web.Request) -> web.Response:
        body = read_fields(ops.ProblemSelection, _fields(await form_of(request)))
        done = await self._problems.unacknowledge(
            auth.caller(request), ops.UnacknowledgeProblems(body=body)
        )
        return await self._back(request, body, done, "Acknowledgment removed.")

    async def _back(
        self,
        request: web.Request,
        wanted: ops.ProblemSelection,
        done: ops.ChangedProblems,
        message: str,
    ) -> web.Response:
        if not done.keys:
            message = f"Nothing was done, because {await self._why_unchanged(request, wanted)}."
        return see_other(local_path(str((await form_of(request)).get("next", ""))), message)

    async def _why_unchanged(self, request: web.Request, wanted: ops.ProblemSelection) -> str:
        found = await self._problems.find(auth.caller(request), ops.ProblemsQuery())
        it = next((it for group in found.values() for it in group if it.key == wanted.key), None)
        if it is None:
            return "the problem is no longer listed"
        known = "is acknowledged" if it.acknowledgment else "needs attention"
        return f"the page was out of date. Now {it.name} {it.summary}, and {known}"


def _fields(form: Form) -> dict[str, Any]:
    return {it: str(form[it]) for it in ("key", "occurrence") if it in form}
