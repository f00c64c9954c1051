"""The list of all open problems, and the forms that acknowledge one by its key."""

from functools import partial
from typing import Any

import msgspec
from aiohttp import web

from croncord.domain.fields import read_fields
from croncord.errors import Invalid
from croncord.operations import problems as ops
from croncord.service.problems.index import Problems
from croncord.service.problems.service import ProblemService
from croncord.web import auth
from croncord.web.format import stamp
from croncord.web.forms import Form, form_of
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.jobs.quiet import read_quiet
from croncord.web.pages.problems.acknowledging import (
    UNDO_GIVING_UP,
    Given,
    Subject,
    acknowledgment_page,
    is_about_terms,
    no_longer_listed,
)
from croncord.web.pages.problems.listing import list_page
from croncord.web.query import local_path


class OpenProblemPages:
    """Handlers for `/problems` and its actions."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._problems = frame.services.get(ProblemService)

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/problems", self.show),
            web.get("/problems/acknowledge", self.show_form),
            web.post("/problems/acknowledge", self.acknowledge),
            web.post("/problems/unacknowledge", self.unacknowledge),
        ]

    async def show(self, request: web.Request) -> web.Response:
        return await list_page(self._frame, request)

    async def show_form(self, request: web.Request) -> web.Response:
        return await self._form(request, request.query)

    async def _form(
        self, request: web.Request, given: Given, error: Invalid | None = None
    ) -> web.Response:
        caller = auth.caller(request)
        caller.require_some_job("run")
        found = await self._with_key(request, str(given.get("key", "")))
        if not found:
            return no_longer_listed(given)
        (problem,) = (await self._problems.page(caller, found, 1)).items
        subject = Subject(problem.name, problem.gives_up, problem.kind == "failure")
        return await acknowledgment_page(self._frame, request, subject, given, error)

    async def _with_key(self, request: web.Request, key: str) -> Problems:
        found = await self._problems.find(auth.caller(request), ops.ProblemsQuery())
        return {
            group: [it] for group, problems in found.items() for it in problems if it.key == key
        }

    async def acknowledge(self, request: web.Request) -> web.Response:
        form = await form_of(request)
        zone = self._frame.choices(request).zone
        try:
            terms = {**msgspec.structs.asdict(read_quiet(form)), "any_error": "any_error" in form}
        except Invalid as error:
            if not is_about_terms(error):
                raise
            return await self._form(request, form, error)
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
        found = await self._with_key(request, wanted.key)
        if not found:
            return "the problem is no longer listed"
        ((it,),) = found.values()
        known = "is acknowledged" if it.acknowledgment else "needs attention"
        return f"the page was out of date. Now {it.name} {it.summary}, and {known}"


def _fields(form: Form) -> dict[str, Any]:
    return {it: str(form[it]) for it in ("key", "occurrence") if it in form}
