"""Backfills: runs of a job for past scheduled times."""

import hashlib
import secrets
from datetime import datetime
from itertools import islice

from msgspec.structs import replace

from croncord.domain.fields import utc_milliseconds
from croncord.domain.jobs.after_end import after_end_delay
from croncord.domain.jobs.eligibility import expected_nodes
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.jobs.wait_rules import past_date_problem
from croncord.domain.model import Job
from croncord.domain.runs.business_date import date_for_command
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import backfill_key
from croncord.errors import FieldError, Invalid, NotFound
from croncord.features.backfills import operations as ops
from croncord.features.backfills.operations import BackfillView
from croncord.features.backfills.results import BackfillResults
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import tags_of
from croncord.service.idempotency import canonical, handling_repetition, key_reused
from croncord.service.implements import implements
from croncord.service.lookup import find_job
from croncord.service.state_client import require_startable
from croncord.state.failures.backfill_results import BACKFILLS
from croncord.state.runs.backfills import TICKS_MAX, Backfill, CancelBackfill, runs_of_backfill
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_utc

PARALLEL_MAX = 100
_FINISHED_SHOWN = 20


class BackfillService:
    """Starts, lists and cancels backfills."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._results = BackfillResults(services)

    async def start(
        self,
        caller: Caller,
        ref: str,
        *,
        since: datetime,
        until: datetime,
        max_parallel: int = 1,
        fire_dependents: bool = False,
        idempotency_key: str = "",
    ) -> BackfillView:
        """Create a run for each time of the current schedule in [`since`, `until`).

        They run oldest first, `max_parallel` at a time, alongside scheduled runs. The concurrency
        policy, misfire policy and calendars do not apply. Raises Invalid if the range has no times
        or too many.
        """
        job = find_job(await self._state_client.read(), caller, ref, "run")
        since, until = utc_milliseconds(since), utc_milliseconds(until)
        found = self._times(job, since, until, max_parallel)
        values = tuple(map(self._timetable(job).parameter_values, found))
        dates = [date_for_command(job.spec, it) for it in found]
        token = secrets.token_hex(8)
        if idempotency_key:
            request = [since, until, max_parallel, fire_dependents]
            token = _id_for(self._state_client.state, job.id, idempotency_key, request)
        with handling_repetition(enabled=bool(idempotency_key)):
            await self._state_client.propose(
                lambda at: Backfill(
                    at=at,
                    by=caller.name,
                    job_id=job.id,
                    backfill_id=token,
                    ticks=found,
                    environments=values if any(values) else (),
                    business_dates=tuple(filter(None, dates)),
                    max_parallel=max_parallel,
                    fire_dependents=fire_dependents,
                )
            )
        return await self._view(job, token)

    @implements(ops.PREVIEW_BACKFILL)
    async def preview(self, caller: Caller, request: ops.BackfillStart) -> ops.BackfillPreview:
        state = await self._state_client.read()
        body = request.body
        job = find_job(state, caller, request.job, "run")
        since = utc_milliseconds(body.since)
        until = utc_milliseconds(body.until)
        times = self._times(job, since, until, body.max_parallel)
        each = len(job.spec.for_each.items) or 1
        if job.spec.target.every_node:
            each = len(expected_nodes(job, state))
        return ops.BackfillPreview(
            times=len(times),
            runs=len(times) * each,
            first=iso_utc(times[0]),
            last=iso_utc(times[-1]),
        )

    @implements(ops.LIST_BACKFILLS)
    async def list_active(self, caller: Caller, query: ops.BackfillQuery) -> ops.BackfillList:
        state = await self._state_client.read(stale=bool(query.stale))
        job = find_job(state, caller, query.job)
        names = {run.backfill for run in state.runs_of_job(job.id)}
        keys = (run.inherited.backfill.partition("/") for run in state.open_runs.values())
        names |= {name for job_id, _, name in keys if job_id == job.id}
        views = [await self._view(job, name) for name in sorted(names - {""})]
        known = (key.partition("/") for key in reversed(list(BACKFILLS.of(state))))
        finished = (name for job_id, _, name in known if job_id == job.id and name not in names)
        results = [await self._view(job, name) for name in islice(finished, _FINISHED_SHOWN)]
        return ops.BackfillList(items=[it for it in views if it.since], finished=tuple(results))

    @implements(ops.CANCEL_BACKFILL)
    async def cancel(self, caller: Caller, request: ops.BackfillCancel) -> BackfillView:
        """Cancel a backfill. Raises NotFound if it has finished."""
        job = find_job(await self._state_client.read(), caller, request.job, "run")
        if self._state_client.original_outcome(CancelBackfill):
            return await self._view(job, request.backfill)
        if not (await self._view(job, request.backfill)).since:
            raise NotFound(
                f"no active backfill has the ID {request.backfill[:64]!r}",
                hint="The backfill may have finished already.",
            )
        await self._state_client.propose(
            lambda at: CancelBackfill(
                at=at,
                by=caller.name,
                job_id=job.id,
                backfill_id=request.backfill,
                kill=request.kill,
                spared_jobs=self._spared_jobs(caller, job, request),
            )
        )
        return await self._view(job, request.backfill)

    def _spared_jobs(
        self, caller: Caller, job: Job, request: ops.BackfillCancel
    ) -> tuple[str, ...]:
        """Return the IDs of the backfill's steps whose runs the caller could not kill directly."""
        if not request.kill:
            return ()
        state = self._state_client.state
        # A queued run that has a node can start before the command is applied.
        job_ids = {it.job_id for it in runs_of_backfill(state, job.id, request.backfill) if it.node}
        return tuple(sorted(it for it in job_ids if not caller.may_job("run", tags_of(state, it))))

    def _timetable(self, job: Job) -> Timetable:
        return Timetable(job, self._state_client.state.calendars).without_moves()

    def _times(
        self, job: Job, since: datetime, until: datetime, max_parallel: int
    ) -> tuple[datetime, ...]:
        """Validate a request and return its scheduled times."""
        require_startable(job.spec)
        errors = []
        if until > self._state_client.now():
            errors.append(
                FieldError("until", "must not be in the future; future runs start on schedule")
            )
        if since >= until:
            errors.append(FieldError("since", "must be earlier than `until`"))
        if not 1 <= max_parallel <= PARALLEL_MAX:
            message = f"must be an integer from 1 to {PARALLEL_MAX}"
            errors.append(FieldError("max_parallel", message))
        if errors:
            raise Invalid(errors)
        if after_end_delay(job.spec):
            message = "an @after-end job has no fixed times to backfill; start each run manually"
            raise Invalid([FieldError("schedule", message)])
        if problem := past_date_problem(job.spec):
            raise Invalid([FieldError("wait_for", f"cannot backfill: {problem}")])
        found = tuple(islice(self._timetable(job).between(since, until), TICKS_MAX + 1))
        if not found:
            raise Invalid([FieldError("since", "the job has no scheduled times in this range")])
        if len(found) > TICKS_MAX:
            message = (
                f"the range contains more than {TICKS_MAX} scheduled times; split it into smaller "
                "backfills"
            )
            raise Invalid([FieldError("until", message)])
        return found

    async def _view(self, job: Job, backfill_id: str) -> BackfillView:
        """Return the backfill's progress; `since` is None if it has no unfinished runs."""
        state = self._state_client.state
        runs = runs_of_backfill(state, job.id, backfill_id) if job.id in state.jobs else []
        times = sorted(run.nominal_time for run in runs)
        running = sum(run.state is RunState.RUNNING for run in runs)
        view = BackfillView(
            id=backfill_id,
            job=state.jobs[job.id].name if runs else job.name,
            waiting=len(runs) - running,
            running=running,
            since=iso_utc(times[0]) if runs else None,
            until=iso_utc(times[-1]) if runs else None,
        )
        key = backfill_key(job.id, backfill_id)
        result = BACKFILLS.of(state).get(key)
        if result is None:
            return view
        if not runs:
            result = await self._results.of(key, result)
        return replace(
            view,
            state="running" if runs else result.state,
            succeeded=result.succeeded,
            failed=result.failed,
            canceled=result.canceled,
            first=iso_utc(result.first),
            last=iso_utc(result.last),
        )


def _id_for(state: ClusterState, job_id: str, key: str, request: object) -> str:
    """Return the backfill ID for an idempotency key. Raises Invalid if the request differs.

    The ID begins with a digest of the key and ends with one of the request. A stored ID can
    also depend on the key alone.
    """
    of_key = hashlib.blake2b(key.encode(), digest_size=8).hexdigest()
    stem = of_key[:10]
    of_both = stem + hashlib.blake2b(canonical(request), digest_size=3).hexdigest()
    prefix = f"{job_id}/backfill:{stem}"
    known = next((it for name, it in state.keys.items() if name.startswith(prefix)), None)
    if known is None:
        return of_both
    if known not in (of_key, of_both):
        raise key_reused(f"backfill {known}")
    return known
