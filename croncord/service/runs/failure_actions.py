"""Rerunning and acknowledging a selection of open failures."""

from collections.abc import Awaitable, Callable, Container
from datetime import datetime
from functools import partial
from typing import Any

from croncord.clock.pacing import paced
from croncord.domain.runs.lifecycle import OPEN_STATES, RunState
from croncord.domain.runs.record import Run
from croncord.errors import CronCordError, FieldError, Invalid, NoLeader, NotFound, OutcomeUnknown
from croncord.operations import failures as ops
from croncord.operations.runs import RunView
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.autonomous.nodes import may_be_reported
from croncord.service.idempotency import handling_repetition
from croncord.service.implements import implements
from croncord.service.lookup import find_job
from croncord.service.problems.failure_index import CurrentFailure
from croncord.service.problems.masking import masked_work
from croncord.service.runs.reruns import has_lost_its_node
from croncord.service.state_client import has_caller_left
from croncord.state.cluster.feature_level import NeedsUpgrade
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from croncord.state.failures.giving_up import is_given_up, is_routine
from croncord.state.failures.reading import is_failing, is_still_open

_Filter = Callable[[CurrentFailure], bool]
_Action = Callable[[Caller, CurrentFailure], Awaitable[ops.FailureResult]]


class FailureActions:
    """Each failure gets its own command, permission check and audit entry."""

    def __init__(self, services: Services, among: Container[str] | None = None) -> None:
        """`among` narrows every selection to the failures with these run IDs."""
        self._among = among
        self._state_client = services.state_client
        self._failures = services.failures
        self._reruns = services.reruns
        self._run_history = services.run_history

    @implements(ops.ACKNOWLEDGE_FAILURES)
    async def acknowledge(self, caller: Caller, change: ops.FailureChange) -> ops.FailureReport:
        action = partial(self._acknowledge, undo=False, note=change.body.note)
        return await self._for_each(caller, change.body, action, partial(_is_owed, change.body))

    async def acknowledge_job(
        self, caller: Caller, job_id: str, *, note: str, until: datetime | None, any_error: bool
    ) -> ops.FailureReport:
        """Set these terms for all of the job's listed failures. The report has those that change."""
        state = self._state_client.state
        now = self._state_client.now()

        def changes(failure: CurrentFailure) -> bool:
            entry = failure.entry
            known = failure.entry.acknowledgment
            if known is None:
                return True
            if not is_failing(state, entry, now):
                return False
            if note and until is None and not any_error:  # the terms stay
                return note != known.note
            if (known.until, known.any_error) != (until, any_error) or note not in ("", known.note):
                return True
            if known.only_silences:
                return False
            # The job was paused or edited since, or work that nothing repeats has failed again.
            has_changed = known.is_routine != is_routine(state, entry, now)
            return has_changed or (entry.has_recurred and is_given_up(entry))

        action = partial(self._acknowledge, undo=False, note=note, until=until, any_error=any_error)
        # A new end time changes all of them again, so a repeated request would never get further.
        return await self._for_each(
            caller, ops.FailureSelection(job=job_id), action, changes, is_limited=False
        )

    @implements(ops.UNACKNOWLEDGE_FAILURES)
    async def unacknowledge(self, caller: Caller, change: ops.FailureChange) -> ops.FailureReport:
        _reject_note(change.body)
        action = partial(self._acknowledge, undo=True)
        matches = partial(CurrentFailure.matches, group=change.body.group, acknowledged=True)
        return await self._for_each(caller, change.body, action, matches)

    @implements(ops.RERUN_FAILURES)
    async def rerun(self, caller: Caller, change: ops.FailureRerun) -> ops.FailureReport:
        body = change.body
        _reject_note(body)
        action = partial(self._rerun_once, continued={}, is_by_id=bool(body.run))
        matches = partial(CurrentFailure.matches, group=body.group, acknowledged=body.acknowledged)
        return await self._for_each(caller, body, action, matches, one_per_group=True)

    async def _for_each(
        self,
        caller: Caller,
        wanted: ops.FailureSelection,
        action: _Action,
        matches: _Filter,
        *,
        one_per_group: bool = False,
        is_limited: bool = True,
    ) -> ops.FailureReport:
        """Apply the action to the selected failures. Stop early if the client disconnects."""
        selected = await self._select(caller, wanted, matches)
        results: list[ops.FailureResult] = []
        changes: set[str] = set()
        async for failure in paced(selected):
            # One command reruns all members of a run group.
            change = (one_per_group and failure.entry.group) or failure.run.id
            is_full = is_limited and len(changes) == ops.CHANGES_MAX and change not in changes
            if is_full or has_caller_left.get()():
                break
            try:
                find_job(self._state_client.state, caller, failure.job.id, "run")
                # A repeated request selects other failures, so its commands must not reuse IDs.
                with handling_repetition():
                    results.append(await action(caller, failure))
            except CronCordError as error:
                results.append(
                    self._result(failure, error=f"{error.message}. {error.hint}".strip())
                )
                if isinstance(error, NoLeader | OutcomeUnknown | NeedsUpgrade):
                    if not changes:
                        raise
                    break
            if not results[-1].error:
                changes.add(change)
        return ops.FailureReport(results=results, remaining=len(selected) - len(results))

    async def _select(
        self, caller: Caller, wanted: ops.FailureSelection, matches: _Filter
    ) -> list[CurrentFailure]:
        """Return the failures oldest first, which puts a step before those that depend on it."""
        caller.require_some_job("run")
        if not (wanted.group or wanted.job or wanted.run or wanted.all):
            raise Invalid(
                [FieldError("group", "is required unless you specify a job, a run or `all`")]
            )
        found = await self._failures.current(caller, wanted.tags, job=wanted.job)
        if wanted.job:
            find_job(self._state_client.state, caller, wanted.job, "run")
        return [
            it
            for it in reversed(found)
            if matches(it)
            and (self._among is None or it.run.id in self._among)
            and wanted.run in ("", it.run.id)
            and (wanted.until is None or it.at <= wanted.until)
        ]

    async def _acknowledge(
        self,
        caller: Caller,
        failure: CurrentFailure,
        *,
        undo: bool,
        note: str = "",
        until: datetime | None = None,
        any_error: bool = False,
    ) -> ops.FailureResult:
        await self._state_client.propose(
            lambda at: AcknowledgeFailure(
                at=at,
                by=caller.name,
                job_id=failure.job.id,
                run_id=failure.run.id,
                undo=undo,
                note=note,
                until=until,
                any_error=any_error,
            )
        )
        state = self._state_client.state
        stored = state.failures.of_run(failure.run.id)
        return self._result(
            failure,
            is_given_up=stored is not None and is_given_up(stored),
        )

    async def _rerun_once(
        self,
        caller: Caller,
        failure: CurrentFailure,
        *,
        continued: dict[str, ops.FailureResult],
        is_by_id: bool,
    ) -> ops.FailureResult:
        """Rerun a failure, unless this request has already continued its run group."""
        group = failure.entry.group
        if (first := continued.get(group)) is not None:
            return self._result(failure, rerun=first.rerun, awaits_approval=first.awaits_approval)
        result = await self._rerun(caller, failure, is_by_id=is_by_id)
        if group and not result.error:
            continued[group] = result
        return result

    async def _rerun(
        self, caller: Caller, failure: CurrentFailure, *, is_by_id: bool
    ) -> ops.FailureResult:
        """Resume from the last try, which the cluster does only once for each run."""
        state = self._state_client.state
        if active := failure.active_rerun(state):
            error = "a rerun is already queued or running."
            if state.open_runs[active].is_waiting:
                error += f" It waits for a job or file; see `croncord run show {active}`."
            return self._result(failure, rerun=active, error=error)
        if not is_still_open(state, failure.run.id):
            return self._result(failure, error="the job has run again in the meantime.")
        if obstacle := self._failures.cannot_rerun(failure.entry, is_by_id=is_by_id):
            return self._result(failure, error=obstacle)
        last = self._reruns.last_try(failure.run.id)
        if last.variant == "nothing_after_failure":
            error = (
                "its rerun found nothing to do. Acknowledge the failure if the work is done, or "
                f"restore the input and run `croncord run rerun {last.id}`."
            )
            return self._result(failure, rerun=last.id, error=error)
        run = await self._repeat(caller, failure, last)
        if run.state not in OPEN_STATES:
            why = f": {run.reason.replace('_', ' ')}" if run.reason else ""
            error = f"the rerun has already ended as {run.state.replace('_', ' ')}{why}."
            return self._result(failure, rerun=run.id, error=error)
        queued = self._state_client.state.open_runs.get(run.id)
        awaits_approval = queued is not None and queued.awaits_approval
        is_unreported = failure.run.reason == "unreported" or may_be_reported(state, failure.entry)
        return self._result(
            failure, rerun=run.id, awaits_approval=awaits_approval, is_unreported=is_unreported
        )

    async def _repeat(self, caller: Caller, failure: CurrentFailure, last: Run) -> RunView:
        work = failure.entry.work
        state = self._state_client.state
        is_for_job = not (work.item or work.node)
        is_alone = not last.group or last.shard_count == 1
        # The job's failure outlasts the node of its last try, such as one chosen with `--node`.
        if is_for_job and is_alone and has_lost_its_node(state, failure.job, last):
            return await self._reruns.rerun(caller, last.id, on_all_nodes=True)
        has_members_left = is_for_job and bool(self._reruns.group_action(last.id))
        # A slow, superseded run has ended after its successor had succeeded.
        if last.state is RunState.SUCCEEDED and not has_members_left:
            return await self._reruns.rerun(caller, last.id)
        try:
            return await self._reruns.resume(caller, last.id)
        except NotFound:  # retention has deleted its killed retry, but keeps failures for longer
            return await self._reruns.rerun(caller, last.id)

    def _result(self, failure: CurrentFailure, **fields: Any) -> ops.FailureResult:
        run = failure.run
        return ops.FailureResult(
            run=run.id,
            job=failure.job.name,
            node=run.target,
            work=masked_work(self._state_client.state, self._run_history.get, failure.entry),
            **fields,
        )


def _is_owed(wanted: ops.FailureSelection, failure: CurrentFailure) -> bool:
    """Include an acknowledged repeat for a job or run: a workflow may wait for its work."""
    if wanted.group or not (wanted.job or wanted.run):
        return failure.matches(wanted.group, acknowledged=False)
    return not failure.entry.is_waived


def _reject_note(wanted: ops.FailureSelection) -> None:
    if wanted.note:
        raise Invalid([FieldError("note", "is allowed only when you acknowledge a failure")])
