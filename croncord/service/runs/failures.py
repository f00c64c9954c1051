"""Open failures, and their groups by cause."""

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from croncord.clock.pacing import paced
from croncord.domain.jobs.failures import OpenFailure, describe_failures
from croncord.domain.model import Job
from croncord.domain.reasons import REASONS, lost_cause, reason_words
from croncord.domain.runs.lifecycle import Reason, Trigger
from croncord.domain.runs.record import Run
from croncord.operations import failures as ops
from croncord.protocol.ports import RunHistory
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import without_hidden_runs
from croncord.service.autonomous.nodes import may_be_reported
from croncord.service.filters import values_of
from croncord.service.implements import implements
from croncord.service.lookup import find_job, job_ids_with_tags
from croncord.service.paging import page
from croncord.service.problems.failure_index import (
    OLDEST_FIRST,
    CurrentFailure,
    FailureIndex,
    may_name_upstream,
)
from croncord.service.problems.masking import (
    JobMask,
    mask_of_run,
    masked_cause,
    masked_work,
)
from croncord.service.state_client import StateClient
from croncord.state.failures.giving_up import is_given_up, would_give_up
from croncord.state.failures.reading import failing_job_set
from croncord.state.quiet.table import PAUSE_DETAILS
from croncord.text.format import plural
from croncord.text.timestamps import iso_or_none, iso_utc

_ROUTINE_BYTES: Final = 100


class FailureService:
    def __init__(self, state_client: StateClient, run_history: RunHistory) -> None:
        self._state_client = state_client
        self._run_history = run_history
        self.index = FailureIndex(state_client, run_history)

    @implements(ops.LIST_FAILURES)
    async def list(self, caller: Caller, query: ops.FailuresQuery) -> ops.FailurePage:
        found = await self.current(caller, query.tag, job=query.job, stale=bool(query.stale))
        entries = [
            (iso_utc(it.at), it.run.id, it)
            async for it in paced(found)
            if it.matches(query.group, acknowledged=query.acknowledged)
        ]
        shown, cursor = page(entries, descending=True, limit=query.limit, cursor=query.cursor)
        items = [self._view(caller, it) async for it in paced(shown)]
        return ops.FailurePage(items=items, next_cursor=cursor, total=len(entries))

    @implements(ops.LIST_FAILURE_GROUPS)
    async def groups(self, caller: Caller, query: ops.FailuresQuery) -> ops.FailureGroupPage:
        found = await self.current(caller, query.tag, job=query.job, stale=bool(query.stale))
        return await self.grouped(caller, found, query)

    async def current(
        self, caller: Caller, tags: Sequence[str], *, job: str = "", stale: bool = False
    ) -> Sequence[CurrentFailure]:
        """Return the failures of the visible jobs with these tags, newest first."""
        caller.require("viewer")
        state = await self._state_client.read(stale=stale)
        job_ids = job_ids_with_tags(state, caller, values_of(tags))
        wanted = {find_job(state, caller, job).id} if job else set(failing_job_set(state))
        if job_ids is not None:
            wanted &= job_ids
        await self.index.refresh()
        found: list[CurrentFailure] = []
        async for job_id in paced(wanted):
            found += await self.index.of_job(caller, job_id)
        return sorted(found, key=OLDEST_FIRST, reverse=True)

    async def gives_up(self, by_run: Mapping[str, CurrentFailure]) -> bool:
        """Whether `would_give_up` is true of any. Usually it is of none, so that is cached."""
        state = self._state_client.state
        now = self._state_client.now()
        tables = state.nodes.digest, PAUSE_DETAILS.of(state).digest
        stamp = state.level, state.definitions_stamp, tables, now.timestamp() // 60
        size = _ROUTINE_BYTES * len(state.failures)
        routine = self._state_client.cache.get(("routine failures",), stamp, set[str], size)
        async for run_id in paced(by_run.keys() - routine):
            if would_give_up(state, by_run[run_id].entry, now):
                return True
            routine.add(run_id)
        return False

    async def grouped(
        self, caller: Caller, found: Collection[CurrentFailure], query: ops.FailuresQuery
    ) -> ops.FailureGroupPage:
        """Return a page of groups from the result of `current`."""
        groups: dict[str, list[CurrentFailure]] = {}
        async for it in paced(found):
            if it.matches(query.group, acknowledged=query.acknowledged):
                groups.setdefault(it.cause_id, []).append(it)
        entries = [(iso_utc(it[0].at), key, it) async for key, it in paced(groups.items())]
        shown, cursor = page(entries, descending=True, limit=query.limit, cursor=query.cursor)
        items = [await self._group(caller, it) for it in shown]
        return ops.FailureGroupPage(items=items, next_cursor=cursor, total=len(groups))

    async def _group(self, caller: Caller, members: Sequence[CurrentFailure]) -> ops.FailureGroup:
        jobs = len({it.job.id for it in members})
        state = members[0].run.state.replace("_", " ")
        tag_sets = {it.job.spec.tags for it in members}
        return ops.FailureGroup(
            id=members[0].cause_id,
            summary=describe_failures([it.entry for it in members]) if jobs == 1 else state,
            jobs=jobs,
            runs=len(members),
            since=iso_utc(min(it.entry.since for it in members)),
            may_change=any(caller.may_job("run", tags) for tags in tag_sets),
            gives_up=await self.gives_up({it.run.id: it for it in members}),
            failures=[
                self._view(caller, it) async for it in paced(members[: ops.FAILURES_IN_GROUP])
            ],
        )

    def _view(self, caller: Caller, failure: CurrentFailure) -> ops.FailureView:
        job = failure.job
        entry = failure.entry
        message = self._message(caller, failure)
        run = entry.run
        acknowledgment = entry.acknowledgment
        state = self._state_client.state
        return ops.FailureView(
            run=run.id,
            job=job.name,
            job_id=job.id,
            node=run.target,
            state=run.state,
            group=failure.cause_id,
            message=message,
            failed_at=iso_utc(failure.at),
            rerun=failure.active_rerun(state),
            acknowledged_by=acknowledgment.by if acknowledgment else None,
            acknowledged_at=iso_utc(acknowledgment.at) if acknowledgment else None,
            reason=run.reason,
            exit_code=run.exit_code,
            detail="" if message else self._detail(caller, run.id),
            work=masked_work(self._state_client.state, self._run_history.get, entry),
            business_date=str(entry.business_date) if entry.business_date else None,
            count=entry.count,
            first_failed_at=iso_utc(entry.since),
            note=acknowledgment.note if acknowledgment else "",
            acknowledged_until=iso_or_none(acknowledgment.until if acknowledgment else None),
            any_error=acknowledgment is not None and acknowledgment.any_error,
            is_given_up=is_given_up(entry),
            cannot_rerun=self.cannot_rerun(entry),
        )

    async def error_text(self, caller: Caller, job: Job, run_id: str) -> str:
        """Return why one of a job's open failures happened; empty if that is unknown.

        Refresh the index first.
        """
        for it in await self.index.of_job(caller, job.id):
            if it.run.id == run_id:
                code = it.run.exit_code
                ending = f"exit code {code}" if code else reason_words(it.run.reason)
                return self._message(caller, it) or self._detail(caller, run_id) or ending
        return ""

    def _message(self, caller: Caller, failure: CurrentFailure) -> str:
        source = failure.error_from
        if source is None:
            return ""
        # The state is the stamp, because a late result corrects a lost run.
        cache = self._state_client.cache
        key = ("error", source.id)
        message: str | None = cache.find(key, source.state)
        if message is not None:
            return message
        if (run := self._record(source.id)) is None:
            return ""
        if may_name_upstream(run):  # not cached, because it depends on the caller
            seen = without_hidden_runs(self._state_client.state, self._run_history, caller, run)
            return masked_cause(self._mask(run), seen).message
        message = masked_cause(self._mask(run), run).message
        cache.put(key, source.state, message, len(message))
        return message

    def _detail(self, caller: Caller, run_id: str) -> str:
        state = self._state_client.state
        run = self._record(run_id)
        if run is None:
            return ""
        if not run.detail:
            return lost_cause(run)
        if run.reason is Reason.PAUSED and run.upstream:  # a step's detail names only its trigger
            return REASONS[run.reason].dropped_because
        return self._mask(run).detail(
            without_hidden_runs(state, self._run_history, caller, run).detail
        )

    def _record(self, run_id: str) -> Run | None:
        return self._state_client.state.run(run_id) or self._run_history.get(run_id)

    def _mask(self, run: Run) -> JobMask:
        return mask_of_run(self._state_client.state, self._run_history.get, run)

    def cannot_rerun(self, failure: OpenFailure, *, is_by_id: bool = False) -> str:
        """Return why a failure cannot be rerun; empty if it can."""
        if failure.is_overflow:
            return (
                f"This entry counts {plural(failure.count, 'failure')} beyond the limit of the "
                "list. Find them in the job's run history, then acknowledge it."
            )
        state = self._state_client.state
        job = state.jobs.get(failure.job_id)
        run = self._record(failure.run.id)
        ran_elsewhere = run and run.trigger is Trigger.ELSEWHERE
        if ran_elsewhere or (job and job.spec.heartbeat):
            return "The job runs outside CronCord. Rerun it there, or acknowledge this."
        if not is_by_id and may_be_reported(state, failure):
            return "Left out of bulk reruns, because its node may still report the result."
        if run:
            return ""
        return "The run record was deleted with its inputs. Start a new run, or acknowledge this."
