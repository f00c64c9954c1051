"""Listing and acknowledging open problems."""

import hashlib
from collections.abc import Iterator
from functools import partial
from heapq import nsmallest
from operator import attrgetter

from croncord.clock.pacing import paced
from croncord.domain.feature_level import Rule
from croncord.errors import Conflict, FieldError, Invalid
from croncord.operations import problems as ops
from croncord.operations.failures import FailureChange, FailureSelection
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import tags_of
from croncord.service.filters import values_of
from croncord.service.idempotency import handling_repetition
from croncord.service.implements import implements
from croncord.service.lookup import find_job
from croncord.service.paging import Position, page_in_order
from croncord.service.problems.index import GROUPS, Problems
from croncord.service.problems.kinds import KINDS, label_of
from croncord.service.problems.problem import Problem
from croncord.service.problems.summary import count
from croncord.service.runs.failure_actions import FailureActions
from croncord.state.notifications.outbox import is_muted
from croncord.state.notifications.reports import AcknowledgeProblem
from croncord.text.format import plural
from croncord.text.timestamps import iso_or_none


class ProblemService:
    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._failures = services.failures
        self._actions = services.get(FailureActions)

    @implements(ops.LIST_PROBLEMS)
    async def list(self, caller: Caller, query: ops.ProblemsQuery) -> ops.OpenProblemPage:
        return await self.page(caller, await self.find(caller, query), query.limit, query.cursor)

    async def find(self, caller: Caller, query: ops.ProblemsQuery) -> Problems:
        caller.require("viewer")
        kinds, index = values_of(query.kind), self._state_client.problem_index
        if any(it not in KINDS for it in kinds):
            raise Invalid([FieldError("kind", f"must be one of {', '.join(KINDS)}")])
        state = await self._state_client.read(stale=bool(query.stale))
        job_id = find_job(state, caller, query.job).id if query.job else ""
        await index.refresh()
        return {
            group: chosen
            for group, found in index.visible(caller, values_of(query.tag)).items()
            if group.kind in (kinds or KINDS)
            and query.acknowledged in (None, group.is_acknowledged)
            and (chosen := [it for it in found if it.job_id == job_id] if job_id else found)
        }

    async def page(
        self, caller: Caller, found: Problems, limit: int, cursor: str = ""
    ) -> ops.OpenProblemPage:
        shown, following = page_in_order(partial(_after, found, limit), limit=limit, cursor=cursor)
        items = [await self._view(caller, it) async for it in paced(shown)]
        return ops.OpenProblemPage(items=items, next_cursor=following, total=count(found))

    async def _view(self, caller: Caller, problem: Problem) -> ops.OpenProblem:
        state, known = self._state_client.state, problem.acknowledgment
        job, tags = state.jobs.get(problem.job_id), tags_of(state, problem.job_id)
        is_allowed = caller.may_job("run", tags) if problem.job_id else caller.may("operator")
        rule = Rule.JOB_RESULTS if problem.kind == "failure" else Rule.PROBLEM_REPORTS
        detail = problem.detail
        if job is not None and problem.kind == "failure":
            detail = await self._failures.error_text(caller, job, problem.run_id)
        return ops.OpenProblem.of(
            problem,
            detail=detail,
            label=label_of(problem),
            occurrence=_occurrence(problem),
            muted=job is not None and is_muted(state, job),
            may_acknowledge=is_allowed and state.has(rule),
            acknowledged_by=known.by if known else None,
            acknowledged_at=iso_or_none(known.at if known else None),
            note=known.note if known else "",
        )

    @implements(ops.ACKNOWLEDGE_PROBLEMS)
    async def acknowledge(
        self, caller: Caller, given: ops.AcknowledgeProblems
    ) -> ops.ChangedProblems:
        return await self._change(caller, given.body, given.body.note, undo=False)

    @implements(ops.UNACKNOWLEDGE_PROBLEMS)
    async def unacknowledge(
        self, caller: Caller, given: ops.UnacknowledgeProblems
    ) -> ops.ChangedProblems:
        return await self._change(caller, given.body, "", undo=True)

    async def _change(
        self, caller: Caller, wanted: ops.ProblemSelection, note: str, *, undo: bool
    ) -> ops.ChangedProblems:
        caller.require_some_job("run")
        if not (wanted.key or wanted.job):
            raise Invalid([FieldError("key", "is required unless you specify a job")])
        found = await self.find(caller, ops.ProblemsQuery(job=wanted.job, acknowledged=undo))
        if wanted.job:
            find_job(self._state_client.state, caller, wanted.job, "run")
        selected = [
            it
            for problems in found.values()
            for it in problems
            if wanted.key in ("", it.key) and wanted.occurrence in ("", _occurrence(it))
        ]
        for it in selected:
            if it.job_id:
                caller.require_job("run", tags_of(self._state_client.state, it.job_id))
            else:
                caller.require("operator")
            change = self._change_failures if it.kind == "failure" else self._change_other
            await change(caller, it, note, undo=undo)
        return ops.ChangedProblems(keys=[it.key for it in selected])

    async def _change_other(self, caller: Caller, it: Problem, note: str, *, undo: bool) -> None:
        # A repeated request selects other problems, so its commands must not reuse IDs.
        with handling_repetition():
            await self._state_client.propose(
                lambda at: AcknowledgeProblem(
                    at=at,
                    by=caller.name,
                    key=it.key,
                    occurrence=it.occurrence,
                    job_id=it.job_id,
                    note=note,
                    undo=undo,
                )
            )

    async def _change_failures(self, caller: Caller, it: Problem, note: str, *, undo: bool) -> None:
        change = self._actions.unacknowledge if undo else self._actions.acknowledge
        report = await change(
            caller, FailureChange(body=FailureSelection(job=it.job_id, note=note))
        )
        errors = [result.error for result in report.results if result.error]
        if left := report.remaining + len(errors):
            raise Conflict(
                ": ".join(
                    (f"could not change {plural(left, 'failure')} of {it.name}", *errors[:1])
                ),
                hint="Repeat the request.",
            )


def _after(
    found: Problems, limit: int, seen: Position | None
) -> Iterator[tuple[str, str, Problem]]:
    start = (str(seen.key), seen.id) if seen else ("", "")
    for group, problems in found.items():
        rank = f"{GROUPS.index(group):03}"
        rest = [it for it in problems if (rank + it.name, it.key) > start] if seen else problems
        for it in nsmallest(limit + 1, rest, key=attrgetter("name", "key")):
            yield rank + it.name, it.key, it


def _occurrence(problem: Problem) -> str:
    """Hash it, because the cause can be hidden from the caller."""
    return hashlib.sha256(f"{problem.occurrence}/{problem.worsened_at}".encode()).hexdigest()[:8]
