"""The list of all open problems, and the forms that acknowledge them."""

import msgspec
from aiohttp import web

from croncord.domain.fields import read_fields
from croncord.operations import problems as ops
from croncord.service.filters import values_of
from croncord.service.problems.service import ProblemService
from croncord.web import auth
from croncord.web.forms import Form, form_of
from croncord.web.pages.frame import Frame, see_other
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
        form = await form_of(request)
        body = read_fields(ops.ProblemAcknowledgmentBody, _fields(form))
        done = await self._problems.acknowledge(
            auth.caller(request), ops.AcknowledgeProblems(body=body)
        )
        return _back(form, done, "Problem acknowledged.")

    async def unacknowledge(self, request: web.Request) -> web.Response:
        form = await form_of(request)
        given = ops.UnacknowledgeProblems(body=read_fields(ops.ProblemSelection, _fields(form)))
        done = await self._problems.unacknowledge(auth.caller(request), given)
        return _back(form, done, "Acknowledgment removed.")


def _fields(form: Form) -> dict[str, str]:
    return {it: str(form[it]) for it in ("key", "occurrence", "note") if it in form}


def _back(form: Form, done: ops.ChangedProblems, message: str) -> web.Response:
    unchanged = "Nothing was done, because the problem has changed or ended in the meantime."
    return see_other(local_path(str(form.get("next", ""))), message if done.keys else unchanged)
