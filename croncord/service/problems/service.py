"""Listing and acknowledging open problems."""

import hashlib
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from functools import partial
from heapq import nsmallest
from operator import attrgetter
from typing import Any

from msgspec.structs import replace

from croncord.clock.pacing import paced
from croncord.domain.jobs.result import Acknowledgment
from croncord.errors import Conflict, FieldError, Invalid
from croncord.operations import problems as ops
from croncord.operations.failures import FailureChange, FailureReport, FailureSelection
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import tags_of
from croncord.service.filters import values_of
from croncord.service.idempotency import handling_repetition
from croncord.service.implements import implements
from croncord.service.jobs.pauses import end_time
from croncord.service.lookup import find_job
from croncord.service.paging import Position, page_in_order
from croncord.service.problems.grouping import outages_of_problems
from croncord.service.problems.index import GROUPS, Problems
from croncord.service.problems.kinds import KINDS, OUTAGE_KINDS, label_of
from croncord.service.problems.notified import NotificationStatus
from croncord.service.problems.problem import Problem
from croncord.service.problems.rows import ProblemRows
from croncord.service.problems.summary import count
from croncord.service.runs.failure_actions import FailureActions
from croncord.service.runs.hints import hint_for_run
from croncord.state.failures.giving_up import is_given_up, would_give_up
from croncord.state.failures.reading import still_failing
from croncord.state.notifications.outbox import is_muted
from croncord.state.notifications.reports import AcknowledgeProblem
from croncord.state.state import ClusterState
from croncord.text.format import plural
from croncord.text.timestamps import iso_or_none


class ProblemService:
    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._failures = services.failures
        self._history = services.run_history
        self._actions = services.get(FailureActions)
        self._rows = services.get(ProblemRows)

    @implements(ops.LIST_PROBLEMS)
    async def list(self, caller: Caller, query: ops.ProblemsQuery) -> ops.OpenProblemPage:
        found = await self.find(caller, query)
        page = await self.page(caller, found, query.limit, query.cursor)
        if all(it.kind not in OUTAGE_KINDS for it in found):
            return page
        rows = await self._rows.of(caller, values_of(query.tag))
        causes = outages_of_problems((*rows.open, *rows.acknowledged))
        items = [replace(it, caused_by=causes.get(it.key, "")) for it in page.items]
        return replace(page, items=items)

    async def find(self, caller: Caller, query: ops.ProblemsQuery) -> Problems:
        caller.require("viewer")
        kinds = values_of(query.kind)
        index = self._state_client.problem_index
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
        await self._failures.index.refresh()
        status = NotificationStatus(self._state_client.state, caller)
        items = [await self._view(caller, it, status) async for it in paced(shown)]
        return ops.OpenProblemPage(items=items, next_cursor=following, total=count(found))

    async def _view(
        self, caller: Caller, problem: Problem, status: NotificationStatus
    ) -> ops.OpenProblem:
        state = self._state_client.state
        known = problem.acknowledgment
        job = state.jobs.get(problem.job_id)
        notified = status.of(problem)
        view = ops.OpenProblem.of(
            problem,
            label=label_of(problem),
            occurrence=occurrence_of(problem),
            muted=job is not None and is_muted(state, job),
            may_acknowledge=may_acknowledge(state, caller, problem),
            acknowledged_by=known.by if known else None,
            acknowledged_at=iso_or_none(known.at if known else None),
            acknowledged_until=iso_or_none(known.until if known else None),
            any_error=isinstance(known, Acknowledgment) and known.any_error,
            note=known.note if known else "",
            is_given_up=False,
            gives_up=False,
            may_rerun=False,
            is_notified=notified.is_notified,
            notification=notified.text,
            caused_by="",
            hint="",
        )
        if job is None or problem.kind != "failure":
            return view
        now = self._state_client.now()
        failures = still_failing(state, job, now)
        kept = [it for it in failures if not is_given_up(it)]
        return replace(
            view,
            is_given_up=bool(failures) and not kept,
            gives_up=any(would_give_up(state, it, now) for it in kept),
            may_rerun=caller.may_job("run", job.spec.tags) and not job.spec.heartbeat,
            detail=await self._failures.error_text(caller, job, problem.run_id),
            hint=hint_for_run(
                state, state.run(problem.run_id) or self._history.get(problem.run_id)
            ),
        )

    @implements(ops.ACKNOWLEDGE_PROBLEMS)
    async def acknowledge(
        self, caller: Caller, given: ops.AcknowledgeProblems
    ) -> ops.ChangedProblems:
        body = given.body
        now = self._state_client.now()
        changed = []
        for it in await self._select(caller, body):
            job = self._state_client.state.jobs.get(it.job_id)
            until = end_time(body.quiet, job.spec.timezone if job else "UTC", now)
            change = self._acknowledge_failures if it.kind == "failure" else self._acknowledge_other
            changed.append(await change(caller, it, body, until))
        return _changed(changed)

    async def _acknowledge_failures(
        self,
        caller: Caller,
        it: Problem,
        body: ops.ProblemAcknowledgmentBody,
        until: datetime | None,
    ) -> ops.ChangedProblem | None:
        report = await self._actions.acknowledge_job(
            caller, it.job_id, note=body.note, until=until, any_error=body.any_error
        )
        _require_complete(report, it.name)
        if not report.results:
            return None
        known = it.acknowledgment
        kept = known if body.is_only_note and isinstance(known, Acknowledgment) else None
        return ops.ChangedProblem(
            key=it.key,
            name=it.name,
            until=iso_or_none(kept.until if kept else until),
            any_error=kept.any_error if kept else body.any_error,
            failures=len(report.results),
            given_up=ops.given_up_work(report.results),
        )

    async def _acknowledge_other(
        self,
        caller: Caller,
        it: Problem,
        body: ops.ProblemAcknowledgmentBody,
        until: datetime | None,
    ) -> ops.ChangedProblem | None:
        known = it.acknowledgment
        note = body.note or (known.note if known else "")
        if known and body.is_only_note:
            until = known.until
        if known and (known.until, known.note) == (until, note):
            return None
        await self._propose(caller, it, note=note, until=until)
        return ops.ChangedProblem(key=it.key, name=it.name, until=iso_or_none(until))

    @implements(ops.UNACKNOWLEDGE_PROBLEMS)
    async def unacknowledge(
        self, caller: Caller, given: ops.UnacknowledgeProblems
    ) -> ops.ChangedProblems:
        selected = await self._select(caller, given.body)
        changed = []
        jobs = {it.job_id: it.name for it in selected if it.kind == "failure"}
        for job_id, name in (jobs or self._job_with_given_up_work(caller, given.body)).items():
            change = FailureChange(body=FailureSelection(job=job_id))
            report = await self._actions.unacknowledge(caller, change)
            _require_complete(report, name)
            if report.results:
                changed.append(ops.ChangedProblem(key=f"failure/{job_id}", name=name))
        for it in selected:
            if it.kind != "failure" and it.acknowledgment:
                await self._propose(caller, it, undo=True)
                changed.append(ops.ChangedProblem(key=it.key, name=it.name))
        return _changed(changed)

    def _job_with_given_up_work(
        self, caller: Caller, wanted: ops.ProblemSelection
    ) -> dict[str, str]:
        """Return the name by ID of a selected job, whose failures may have left the list."""
        ref = wanted.job or wanted.key.removeprefix("failure/")
        job = find_job(self._state_client.state, caller, ref, missing_ok=True)
        if job is None or wanted.occurrence or wanted.key not in ("", f"failure/{job.id}"):
            return {}
        return {job.id: job.name}

    async def _select(self, caller: Caller, wanted: ops.ProblemSelection) -> Sequence[Problem]:
        """Return the listed problems. Raises Forbidden unless the caller may change them all."""
        caller.require_some_job("run")
        if not (wanted.key or wanted.job):
            raise Invalid([FieldError("key", "is required unless you specify a job")])
        found = await self.find(caller, ops.ProblemsQuery(job=wanted.job))
        if wanted.job:
            find_job(self._state_client.state, caller, wanted.job, "run")
        selected = [
            it
            for problems in found.values()
            for it in problems
            if wanted.key in ("", it.key) and wanted.occurrence in ("", occurrence_of(it))
        ]
        for it in selected:
            if it.job_id:
                caller.require_job("run", tags_of(self._state_client.state, it.job_id))
            else:
                caller.require("operator")
        return selected

    async def _propose(self, caller: Caller, it: Problem, **terms: Any) -> None:
        # A repeated request selects other problems, so its commands must not reuse IDs.
        with handling_repetition():
            await self._state_client.propose(
                lambda at: AcknowledgeProblem(
                    at=at,
                    by=caller.name,
                    key=it.key,
                    occurrence=it.occurrence,
                    job_id=it.job_id,
                    **terms,
                )
            )


def _changed(problems: Iterable[ops.ChangedProblem | None]) -> ops.ChangedProblems:
    changed = [it for it in problems if it]
    return ops.ChangedProblems(keys=[it.key for it in changed], problems=changed)


def _require_complete(report: FailureReport, name: str) -> None:
    errors = [result.error for result in report.results if result.error]
    if left := report.remaining + len(errors):
        given_up = ops.given_up_work(report.results)
        effect = f"{ops.failures_effect(given_up, 0)} " if given_up else ""
        raise Conflict(
            ": ".join((f"could not change {plural(left, 'failure')} of {name}", *errors[:1])),
            hint=f"{effect}Repeat the request.",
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


def occurrence_of(*problems: Problem) -> str:
    """Hash it, because the cause can be hidden from the caller."""
    text = "\n".join(sorted(f"{it.occurrence}/{it.worsened_at}" for it in problems))
    return hashlib.sha256(text.encode()).hexdigest()[:8]


def may_acknowledge(state: ClusterState, caller: Caller, problem: Problem) -> bool:
    if problem.job_id:
        return caller.may_job("run", tags_of(state, problem.job_id))
    return caller.may("operator")
