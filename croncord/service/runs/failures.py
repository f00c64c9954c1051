"""Open failures, and their groups by cause."""

from collections.abc import Collection, Sequence
from datetime import datetime
from functools import partial
from typing import Final, NamedTuple

from croncord.clock import to_milliseconds
from croncord.clock.pacing import paced
from croncord.domain.jobs.failures import OpenFailure, describe_failures
from croncord.domain.jobs.result import RunEntry
from croncord.domain.model import Job
from croncord.domain.reasons import lost_cause, reason_words
from croncord.domain.runs.failure_cause import Cause, unknown_cause
from croncord.domain.runs.lifecycle import Reason, Trigger
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import status
from croncord.errors import NotFound
from croncord.operations import failures as ops
from croncord.protocol.ports import RunHistory
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import redact_run
from croncord.service.auth.visibility import sees_all
from croncord.service.autonomous.nodes import may_be_reported
from croncord.service.filters import values_of
from croncord.service.implements import implements
from croncord.service.lookup import find_job, job_ids_with_tags
from croncord.service.paging import page
from croncord.service.problems.masking import JobMask, mask_of_job, mask_of_run, masked_cause
from croncord.service.runs.workflows import run_record
from croncord.service.state_client import StateClient
from croncord.state.failures.giving_up import is_given_up, would_give_up
from croncord.state.failures.reading import failures_of, jobs_with_failures
from croncord.state.state import ClusterState
from croncord.text.format import plural
from croncord.text.timestamps import iso_or_none, iso_utc

_CAUSE_BYTES: Final = 400
_FAILURE_BYTES: Final = 900
_CACHED_MAX: Final = 12_000
"""More failures would displace their causes from the cache, which cost more to read."""


class CurrentFailure(NamedTuple):
    job: Job
    entry: OpenFailure
    cause: Cause
    at: datetime

    @property
    def run(self) -> RunEntry:
        return self.entry.run

    def matches(self, group: str, *, acknowledged: bool) -> bool:
        is_acknowledged = self.entry.acknowledgment is not None
        return group in ("", self.cause.id) and is_acknowledged == acknowledged

    def active_rerun(self, state: ClusterState) -> str | None:
        """Return the ID of the queued or running run that repeats this one."""
        failed = self.run
        for run in state.runs_of_job(self.job.id):
            is_same_step = (run.flow_id, run.inherited.lane) == (failed.flow, failed.lane)
            is_same_share = run.target == failed.target and self.entry.work.item in ("", run.item)
            if run.rerun_of == failed.id or (is_same_step and is_same_share):
                return run.id
        return None


def _with_stop_causes(found: Sequence[CurrentFailure]) -> list[CurrentFailure]:
    """List the runs that a stopped rollout has skipped with the newest failure of that rollout."""
    causes = {
        it.entry.group: it
        for it in sorted(found, key=lambda it: it.at)
        if it.entry.group and status(it.run).broke != "no"
    }
    return [
        it._replace(cause=first.cause, at=first.at)
        if _was_stopped(it) and (first := causes.get(it.entry.group))
        else it
        for it in found
    ]


def _was_stopped(failure: CurrentFailure) -> bool:
    return status(failure.run).group == "stopped"


class FailureService:
    """Lists failures. Their causes are cached, so that a refresh reads only new run records."""

    def __init__(self, state_client: StateClient, run_history: RunHistory) -> None:
        self._state_client = state_client
        self._run_history = run_history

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
        wanted = [find_job(state, caller, job).id] if job else list(jobs_with_failures(state))
        found: list[CurrentFailure] = []
        async for job_id in paced(wanted):
            if (job_ids is None or job_id in job_ids) and (failing := state.jobs.get(job_id)):
                found += await self._of_job(state, caller, failing)
        return sorted(found, key=lambda it: (it.at, not _was_stopped(it), it.run.id), reverse=True)

    async def _of_job(
        self, state: ClusterState, caller: Caller, job: Job
    ) -> Sequence[CurrentFailure]:
        # What a limited caller may know of a cause also depends on other jobs.
        is_cached = sees_all(caller) and len(state.failures) <= _CACHED_MAX
        changes = state.failures.job_stamps.get(job.id) if is_cached else None
        cache, key, stamp = self._state_client.cache, ("failures", job.id), (changes, job)
        found: Sequence[CurrentFailure] | None = cache.find(key, stamp)
        if found is None:
            found = _with_stop_causes(
                [
                    CurrentFailure(job, it, self._cause(caller, it), to_milliseconds(it.failed_at))
                    async for it in paced(failures_of(state, job))
                ]
            )
            # A missing run record may still arrive.
            if changes and all(cache.find(("cause", it.run.id), it.run.state) for it in found):
                cache.put(key, stamp, found, _FAILURE_BYTES * len(found))
        return found

    async def grouped(
        self, caller: Caller, found: Collection[CurrentFailure], query: ops.FailuresQuery
    ) -> ops.FailureGroupPage:
        """Return a page of groups from the result of `current`."""
        groups: dict[str, list[CurrentFailure]] = {}
        async for it in paced(found):
            if it.matches(query.group, acknowledged=query.acknowledged):
                groups.setdefault(it.cause.id, []).append(it)
        entries = [(iso_utc(it[0].at), key, it) async for key, it in paced(groups.items())]
        shown, cursor = page(entries, descending=True, limit=query.limit, cursor=query.cursor)
        items = [await self._group(caller, it) for it in shown]
        return ops.FailureGroupPage(items=items, next_cursor=cursor, total=len(groups))

    async def _group(self, caller: Caller, members: Sequence[CurrentFailure]) -> ops.FailureGroup:
        jobs = len({it.job.id for it in members})
        state = members[0].run.state.replace("_", " ")
        tag_sets = {it.job.spec.tags for it in members}
        now = self._state_client.now()
        return ops.FailureGroup(
            id=members[0].cause.id,
            summary=describe_failures([it.entry for it in members]) if jobs == 1 else state,
            jobs=jobs,
            runs=len(members),
            since=iso_utc(min(it.entry.since for it in members)),
            may_change=any(caller.may_job("run", tags) for tags in tag_sets),
            gives_up=any(would_give_up(self._state_client.state, it.entry, now) for it in members),
            failures=[
                self._view(caller, it) async for it in paced(members[: ops.FAILURES_IN_GROUP])
            ],
        )

    def _view(self, caller: Caller, failure: CurrentFailure) -> ops.FailureView:
        job, entry, cause, _ = failure
        run, acknowledgment = entry.run, entry.acknowledgment
        state = self._state_client.state
        return ops.FailureView(
            run=run.id,
            job=job.name,
            job_id=job.id,
            node=run.target,
            state=run.state,
            group=cause.id,
            message=cause.message,
            failed_at=iso_utc(failure.at),
            rerun=failure.active_rerun(state),
            acknowledged_by=acknowledgment.by if acknowledgment else None,
            acknowledged_at=iso_utc(acknowledgment.at) if acknowledgment else None,
            reason=run.reason,
            exit_code=run.exit_code,
            detail="" if cause.message else self._detail(caller, run.id),
            work=self._work(entry),
            business_date=str(entry.business_date) if entry.business_date else None,
            count=entry.count,
            first_failed_at=iso_utc(entry.since),
            note=acknowledgment.note if acknowledgment else "",
            acknowledged_until=iso_or_none(acknowledgment.until if acknowledgment else None),
            any_error=acknowledgment is not None and acknowledgment.any_error,
            is_given_up=is_given_up(state, entry),
            cannot_rerun=self.cannot_rerun(entry),
        )

    async def error_text(self, caller: Caller, job: Job, run_id: str) -> str:
        """Return why one of a job's open failures happened; empty if that is unknown."""
        for it in await self._of_job(self._state_client.state, caller, job):
            if it.run.id == run_id:
                code = it.run.exit_code
                ending = f"exit code {code}" if code else reason_words(it.run.reason)
                return it.cause.message or self._detail(caller, run_id) or ending
        return ""

    def _detail(self, caller: Caller, run_id: str) -> str:
        state = self._state_client.state
        run = self._record(run_id)
        if run is None:
            return ""
        if not run.detail:
            return lost_cause(run)
        return self._mask(run).detail(redact_run(state, self._run_history, caller, run).detail)

    def _work(self, failure: OpenFailure) -> str:
        text, run_id = failure.work.text, failure.run.id
        if not text:
            return ""
        run = self._record(run_id)
        mask = self._mask(run) if run else mask_of_job(self._state_client.state, failure.job_id)
        return mask.work(text)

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
        if (job and job.spec.heartbeat) or (run and run.trigger is Trigger.ELSEWHERE):
            return "The job runs outside CronCord. Rerun it there, or acknowledge this."
        if not is_by_id and may_be_reported(state, failure):
            return "Left out of bulk reruns, because its node may still report the result."
        if run:
            return ""
        return "The run record was deleted with its inputs. Start a new run, or acknowledge this."

    def _cause(self, caller: Caller, failure: OpenFailure) -> Cause:
        state, entry = self._state_client.state, failure.run
        if failure.is_overflow:  # its runs can have any cause
            return unknown_cause(failure.key, entry.state)
        try:
            # The state is the stamp, because a late result corrects a lost run.
            cause, may_name_upstream = self._state_client.cache.get(
                ("cause", entry.id), entry.state, partial(self._read_cause, entry.id), _CAUSE_BYTES
            )
            if may_name_upstream and not sees_all(caller):
                run = run_record(state, self._run_history, entry.id)
                cause = masked_cause(
                    self._mask(run), redact_run(state, self._run_history, caller, run)
                )
        except NotFound:
            return unknown_cause(failure.job_id, entry.state)
        return cause

    def _read_cause(self, run_id: str) -> tuple[Cause, bool]:
        state = self._state_client.state
        run = run_record(state, self._run_history, run_id)
        cause = masked_cause(self._mask(run), run)
        return cause, run.reason is Reason.START_FAILED and bool(run.upstream)
