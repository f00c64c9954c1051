"""Runs: queries over active runs and the run history, and killing and resolving runs."""

import asyncio
import re
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from datetime import datetime
from enum import StrEnum
from functools import partial

import msgspec

from croncord.clock.pacing import paced
from croncord.domain.auth.credentials import Scope
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.log_replicas import confirmed
from croncord.domain.runs.outcome import GroupOutcome
from croncord.domain.runs.record import Run
from croncord.domain.runs.summary import RunSummary, summary_of
from croncord.errors import Conflict, FieldError, Invalid, NotFound
from croncord.operations.runs import (
    KILL_RUN,
    LIST_RUNS,
    RESOLVE_RUN,
    RunKill,
    RunPage,
    RunResolution,
    RunsQuery,
    RunView,
    RunWithOutcome,
)
from croncord.protocol.artifacts import StoredFiles
from croncord.protocol.peers import Peers
from croncord.protocol.ports import LogKey, RunFilter, RunHistory, RunLogs
from croncord.protocol.vitals import NodeReport
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import (
    redact_run,
    redact_text,
    without_hidden_runs,
)
from croncord.service.auth.visibility import (
    job_of,
    sees_credentials,
    sees_job_id,
    tags_of,
    visible_job_ids,
)
from croncord.service.autonomous.nodes import run_warning
from croncord.service.cache import Cache, size_of
from croncord.service.filters import Values, combinations, values_of
from croncord.service.implements import implements
from croncord.service.log_copies import Holders, LogCopies, is_complete
from croncord.service.lookup import (
    is_own_test_run,
    job_ids_with_tags,
    jobs_named_like,
    open_runs_of,
)
from croncord.service.paging import check_limit
from croncord.service.problems.masking import masked_items, unmasked_credentials
from croncord.service.runs.hints import hint_for_run
from croncord.service.runs.history import (
    job_ids_of,
    list_order,
    page_in_event_order,
    run_page,
    within,
)
from croncord.service.runs.input_files import stored_files
from croncord.service.runs.job_selection import select_jobs
from croncord.service.runs.pending_reason import waits_for
from croncord.service.runs.retained import FINISHED, retention_notice
from croncord.service.runs.skipped_series import Series, Which, series_view, shorten
from croncord.service.runs.views import run_view, with_business_date, with_outcome
from croncord.service.runs.waits import wait_view
from croncord.service.state_client import StateClient
from croncord.state.groups.kills import KillGroup
from croncord.state.runs.kills import RequestKill
from croncord.state.runs.results import FinishRuns, RunResult
from croncord.state.state import ClusterState
from croncord.text.credentials import UNKNOWN, Credential

KILL_GRACE_SECONDS_MAX = 3600
_LONG_LIST = range(60, 250)
"""More runs than a page shows, and fewer than those of a large run group."""
_CURSOR = re.compile(r"[0-9a-v]{24}0?")


class RunService:
    """Lists, reads, kills and resolves runs."""

    def __init__(
        self,
        state_client: StateClient,
        run_history: RunHistory,
        logs: RunLogs,
        peers: Peers | None,
        *,
        name: str,
        node_reports: Callable[[], Sequence[NodeReport]],
    ) -> None:
        self._state_client = state_client
        self._cache = state_client.cache
        self._run_history = run_history
        self._logs = logs
        self._copies = LogCopies(state_client, run_history, logs, peers, name)
        self._node_reports = node_reports

    # Reading

    @implements(LIST_RUNS)
    async def list(self, caller: Caller, query: RunsQuery) -> RunPage:
        skipped = query.skipped
        limit = query.limit
        cursor = query.cursor
        caller.require("viewer")
        _check_query(query)
        cluster_state = await self._state_client.read(stale=bool(query.stale))
        job, job_ids = selection = await select_jobs(cluster_state, caller, query)
        # In lifecycle order, so that a run that advances between two reads is not missed.
        states = [it for it in RunState if it in values_of(query.state)]
        filters = [
            RunFilter(state=s, reason=r, node=n, trigger=t, since=query.since, until=query.until)
            for s, r, n, t in combinations(states, query.reason, query.node, query.trigger)
        ]

        async def page(which: Which, most: int, before: str, **period: datetime) -> Sequence[Run]:
            # By id: a run can match a second filter if it changes between two reads.
            found: dict[str, Run] = {}
            for where in filters:
                wanted = msgspec.structs.replace(
                    where,
                    state=RunState.SKIPPED if which == "skipped" else where.state,
                    skipped=which != "others",
                    paused=skipped != "unpaused",
                    job_ids=job_ids,
                    **period,
                )
                runs = await self.rows(
                    cluster_state, caller, wanted, job=job, limit=most, before=before
                )
                found |= {run.id: run for run in runs}
            return sorted(found.values(), key=lambda run: run.id, reverse=True)[:most]

        series: list[Series] = []
        # A filter by state turns summaries off: `state=skipped` lists each skipped run.
        if skipped in {"series", "unpaused"} and not query.state:
            shown, series, next_cursor = await shorten(page, limit=limit, before=cursor)
        else:
            read = partial(page, "others" if skipped == "none" else "all")
            if job:
                rows = await self._page_of_job(cluster_state, read, limit + 1, cursor)
            else:  # by ID: thousands of jobs can share a time, too many to read for each page
                rows = await read(limit + 1, cursor)
            shown = list(rows[:limit])
            next_cursor = shown[-1].id if len(rows) > limit else None
        shown.sort(key=list_order, reverse=True)
        listed_states = FINISHED.intersection(states or FINISHED)
        if skipped == "none":
            listed_states -= {RunState.SKIPPED}
        # Only the last page reaches back as far as the query does.
        page_since = shown[-1].nominal_time if next_cursor and shown else query.since
        retention = await retention_notice(
            self._state_client,
            self._run_history,
            caller,
            selection,
            listed_states,
            since=page_since,
        )
        reported = self._progress()
        cache = self._cache_for(job, limit)
        return RunPage(
            items=[
                _kept_view(cache, cluster_state, _with_progress(run, reported))
                async for run in paced(shown)
            ],
            next_cursor=next_cursor,
            skipped=[series_view(each) for each in series],
            retention=retention,
        )

    async def _page_of_job(
        self,
        state: ClusterState,
        read: Callable[..., Awaitable[Sequence[Run]]],
        limit: int,
        cursor: str,
    ) -> Sequence[Run]:
        """Return one job's runs in event order, or by ID if the cursor names no retained run."""
        if not cursor:
            return await page_in_event_order(read, limit, None)
        if last := state.open_runs.get(cursor) or self._run_history.get(cursor):
            return await page_in_event_order(read, limit, last)
        return await read(limit, cursor)

    def list_item(self, state: ClusterState, run: Run) -> RunView:
        """Return the view of a redacted run."""
        return _kept_view(self._cache, state, run)

    def _cache_for(self, job: str, limit: int) -> Cache:
        """Keep a program that reads the history of many jobs from displacing what pages need."""
        return self._cache.small if job and limit in _LONG_LIST else self._cache

    async def get(self, caller: Caller, run_id: str, *, stale: bool = False) -> RunView:
        """Return a run, with the nodes that report having its logs."""
        state = await self._state_client.read(stale=stale)
        run = self._find(state, caller, run_id)
        stored = self._stored(state, run.id) or run  # with the digests of its logs
        waits = self._obstacle(state, caller, run)
        holders = self._copies.holders(run.id, run.replicas)
        held, earlier = await asyncio.gather(
            self._copies.statuses(LogKey(run.id, run.attempt), holders),
            asyncio.gather(*(self._copies.complete_holders(run.id, it) for it in stored.attempts)),
        )
        log = run.log
        if run.is_open and held:
            log = max(held.values(), key=lambda status: status.size).info
        whole = [
            name for name, status in held.items() if run.is_open or is_complete(stored.log, status)
        ]
        durable = [status.durable_bytes for status in held.values()]
        safe = confirmed(durable, len(run.replicas)) if run.replicas else 0
        reported = with_business_date(state, _with_progress(run, self._progress()))
        return run_view(
            reported,
            copies=whole,
            earlier_copies=earlier,
            absences=await self._copies.absences(stored, [*earlier, whole]),
            log=log,
            confirmed_bytes=safe,
            waits_for=waits,
            node_warning=run_warning(state, run),
            hint=hint_for_run(state, run),
            wait=wait_view(run, state, self._node_reports(), caller),
        )

    def local_view(self, state: ClusterState, caller: Caller, run: Run) -> RunView:
        """Return the view of a redacted run without asking other nodes about its logs."""
        if not run.is_open:
            return self.list_item(state, run)
        return run_view(
            with_business_date(state, _with_progress(run, self._progress())),
            waits_for=self._obstacle(state, caller, run),
            node_warning=run_warning(state, run),
        )

    def with_outcome(self, caller: Caller, run: RunView, group: GroupOutcome) -> RunWithOutcome:
        state = self._state_client.state
        if sees_credentials(caller, job_of(state, run.job_id)):
            return with_outcome(run, group, {})
        return with_outcome(run, group, masked_items(state, self._run_history.get, group.runs))

    def _obstacle(self, state: ClusterState, caller: Caller, run: Run) -> str:
        if run.state is not RunState.PENDING:
            return ""
        client = self._state_client
        reports = self._node_reports()
        step = waits_for(state, run, client.now(), client.leader(), reports, caller=caller)
        return redact_text(state, self._run_history, caller, step.text)

    async def log(
        self, caller: Caller, run_id: str, *, attempt: int | None = None, stale: bool = False
    ) -> tuple[LogKey, Holders, RunView]:
        """Return the key of an attempt's logs, the nodes that should have them, and the run."""
        run = self._find(await self._state_client.read(stale=stale), caller, run_id)
        if attempt in (None, run.attempt):
            holders = self._copies.holders(run.id, run.replicas)
            return LogKey(run.id, run.attempt), holders, run_view(run)
        for earlier in run.attempts:
            if earlier.number == attempt:
                key = LogKey(run.id, earlier.number)
                holders = self._copies.holders(run.id, earlier.replicas)
                return key, holders, run_view(run, log=earlier.log)
        message = (
            f"attempt not found: the run has {run.attempt} attempt{'s' if run.attempt > 1 else ''}"
        )
        raise NotFound(message, hint="Omit `attempt` to get the latest attempt.")

    def masked_in_logs(self, caller: Caller, run_id: str) -> tuple[Credential, ...] | None:
        """Return what to mask as the caller reads a run's logs; None to show them as stored."""
        state = self._state_client.state
        if (run := self._stored(state, run_id)) is None:  # retention has just deleted it
            return (UNKNOWN,)
        if sees_credentials(caller, job_of(state, run.job_id)):
            return None
        return unmasked_credentials(state, self._run_history.get, run)

    async def files(
        self, caller: Caller, run_id: str, *, attempt: int | None = None, stale: bool = False
    ) -> tuple[StoredFiles, RunView]:
        """Return the artifacts of an attempt (default: the last), and the run.

        Attempt 0 returns the input files.
        """
        if attempt == 0:
            run = self._find(await self._state_client.read(stale=stale), caller, run_id)
            if run.given is None:
                raise NotFound("the run has no input files")
            return stored_files(self._logs, run.given), run_view(run)
        key, holders, reported = await self.log(caller, run_id, attempt=attempt, stale=stale)
        run = self._find(self._state_client.state, caller, run_id)
        ended = next((each for each in run.attempts if each.number == key.attempt), run)
        return StoredFiles(self._logs, key, ended.files, holders), reported

    async def recent(
        self, caller: Caller, job_ids: Iterable[str], n: int = 30
    ) -> dict[str, Sequence[RunSummary]]:
        """Return summaries of each job's last `n` runs, newest first. Reads the local state."""
        return {
            job_id: self._newest(state, job_id, n)
            async for job_id in paced(job_ids)
            if sees_job_id(state := self._state_client.state, caller, job_id)
        }

    async def job_names(self, caller: Caller, text: str, tags: Values, limit: int) -> Sequence[str]:
        """Return up to `limit` job names that contain `text`, as suggestions. Reads the local state."""
        state = self._state_client.state
        names = []
        job_ids = job_ids_with_tags(state, caller, values_of(tags))
        async for job in jobs_named_like(state, job_ids, text):
            names.append(job.name)
            if len(names) == limit:
                break
        return sorted(names, key=str.casefold)

    def active_counts(self, caller: Caller, tags: Sequence[str] = ()) -> Counter[RunState]:
        """Count the queued and running runs that the caller can see. Reads the local state."""
        state = self._state_client.state
        job_ids = job_ids_with_tags(state, caller, tags)
        return Counter(run.state for run in open_runs_of(state, job_ids) if not run.is_unreported)

    def _newest(self, state: ClusterState, job_id: str, n: int) -> Sequence[RunSummary]:
        rows = {row["id"]: row for row in self._run_history.newest(job_id, n)}
        open_runs = sorted(state.runs_of_job(job_id), key=lambda run: run.id)[-n:]
        rows |= {run.id: summary_of(run) for run in open_runs}  # a lost run may be active again
        return [rows[run_id] for run_id in sorted(rows, reverse=True)[:n]]

    def require_visible(self, caller: Caller, run_id: str, job_id: str) -> None:
        """Raise NotFound if the caller has lost access to a run that was found earlier."""
        state = self._state_client.state
        if not sees_job_id(state, caller, job_id):
            run = state.run(run_id) or self._run_history.get(run_id)
            if run is None or not is_own_test_run(caller, run):
                raise _no_run(run_id)

    def may_start(self, caller: Caller, job_id: str) -> bool:
        """Whether the caller may start the job. Reads the local state."""
        job = self._state_client.state.jobs.get(job_id)
        return job is not None and caller.may_job("run", job.spec.tags)

    def may_kill(self, caller: Caller, run_id: str) -> bool:
        """Whether the run is active and the caller may kill it. Reads the local state."""
        state = self._state_client.state
        run = state.open_runs.get(run_id)
        if run is None or is_own_test_run(caller, run):
            return run is not None and caller.may_some_job("run")
        return not run.is_unreported and caller.may_job("run", tags_of(state, run.job_id))

    def may_resolve(self, caller: Caller, run_id: str) -> bool:
        """Whether the run is lost and the caller can still set its result. Reads the local state."""
        state = self._state_client.state
        run = state.lost.get(run_id)
        if run is None or run.node is None:
            return False
        return caller.may_job("run", tags_of(state, run.job_id))

    def has_ended(self, run_id: str) -> bool:
        """Whether the run has finished. Reads the local state."""
        state = self._state_client.state
        if run_id in state.open_runs:
            return False
        return (state.run(run_id) or self._run_history.get(run_id)) is not None

    def started(self, caller: Caller, value: Run | str) -> RunView:
        """Return the run from a TriggerRun result: a run record, or the ID of an older run."""
        if isinstance(value, Run):
            state = self._state_client.state
            run = with_business_date(state, redact_run(state, self._run_history, caller, value))
            return run_view(run, node_warning=run_warning(state, run))
        return run_view(self._find(self._state_client.state, caller, value))

    # Changing

    @implements(KILL_RUN)
    async def kill(self, caller: Caller, request: RunKill) -> RunView:
        """Request that a run be killed. Idempotent. Raises Conflict if it has finished."""
        caller.require_some_job("run")
        grace_seconds = request.body.grace_seconds
        if grace_seconds is not None and not 0 <= grace_seconds <= KILL_GRACE_SECONDS_MAX:
            message = f"must be an integer from 0 to {KILL_GRACE_SECONDS_MAX}"
            raise Invalid([FieldError("grace_seconds", message)])
        run = self._find(await self._state_client.read(), caller, request.run, "run")
        if request.body.group:
            await self._kill_group(caller, run, grace_seconds)
            return run_view(self._find(self._state_client.state, caller, run.id))
        if run.is_unreported and not run.is_open:
            raise Conflict(
                f"{run.delegated_to} has not reported the run, so its script may still be running",
                hint="End the script on that host, or kill the run if the node reports it later.",
            )
        changed: Run = await self._state_client.propose(
            lambda at: RequestKill(
                at=at, by=caller.name, run_id=run.id, grace_seconds=grace_seconds
            )
        )
        state = self._state_client.state
        return run_view(
            redact_run(state, self._run_history, caller, changed),
            node_warning=run_warning(state, changed),
        )

    async def _kill_group(self, caller: Caller, run: Run, grace_seconds: int | None) -> None:
        if not run.group:
            raise Conflict(
                "the run is not in a group: only jobs with for_each or rollout have groups",
                hint="Kill the run by itself, or use `croncord run kill JOB --all`.",
            )
        await self._state_client.propose(
            lambda at: KillGroup(
                at=at,
                by=caller.name,
                job_id=run.job_id,
                group=run.group,
                grace_seconds=grace_seconds,
            )
        )

    @implements(RESOLVE_RUN)
    async def resolve(self, caller: Caller, request: RunResolution) -> RunView:
        """Manually set the result of a lost run."""
        run = self._find(await self._state_client.read(), caller, request.run, "run")
        original = self._state_client.original_outcome(FinishRuns)
        if original and run.id in original.value:
            return run_view(self._find(self._state_client.state, caller, run.id))
        if run.is_unreported:
            raise Conflict(
                f"only {run.delegated_to} can report the result of this run",
                hint="Reconnect the node, or acknowledge the failure with `croncord problem ack JOB`.",
            )
        if run.state is not RunState.LOST or run.node is None:
            raise Conflict(
                f"the run's state is {run.state}, not lost", hint="Only lost runs can be resolved."
            )
        node = run.node
        note = request.body.note
        finished: tuple[str, ...] = await self._state_client.propose(
            lambda at: FinishRuns(
                at=at,
                by=caller.name,
                node=node,
                results=(
                    RunResult(
                        run_id=run.id,
                        attempt=run.attempt,
                        state=RunState(request.body.state),
                        started_at=run.started_at,
                        finished_at=run.finished_at or at,
                        log=run.log,
                        files=run.files,
                        excerpt=run.excerpt,
                        detail=f"Resolved by {caller.name}" + (f": {note}" if note else ""),
                    ),
                ),
            )
        )
        if run.id not in finished:
            raise Conflict(
                "cannot resolve the run: it is too old, or its result has already been recorded"
            )
        return run_view(self._find(self._state_client.state, caller, run.id))

    # Lookup

    def _progress(self) -> dict[str, float]:
        """Return the last reported `::progress` of each running script."""
        reported: dict[str, float] = {}
        for report in self._node_reports():
            reported |= report.vitals.progress
        return reported

    async def rows(
        self,
        state: ClusterState,
        caller: Caller,
        where: RunFilter,
        *,
        job: str = "",
        limit: int,
        before: str = "",
    ) -> Sequence[Run]:
        """Return the active and finished runs that the caller can see, newest first.

        `job` is an ID or a name. A name that no job has selects the deleted jobs that had it.
        """
        if job:
            job_ids = [it for it in job_ids_of(state, job) if sees_job_id(state, caller, it)]
        else:
            job_ids, where = [""], within(where, visible_job_ids(state, caller))
        found: list[Run] = []
        cache = self._cache_for(job, limit)
        for job_id in job_ids:
            of_job = msgspec.structs.replace(where, job_id=job_id)
            found += await run_page(
                state, self._run_history, of_job, limit=limit, before=before, cache=cache
            )
        shown = sorted(found, key=lambda run: run.id, reverse=True)[:limit]
        if sees_credentials(caller, None):
            return shown
        return [redact_run(state, self._run_history, caller, run) async for run in paced(shown)]

    def row(self, state: ClusterState, caller: Caller, run_id: str, act: Scope = "read") -> Run:
        """Return a run if the caller may perform `act` on it. Raises NotFound, Forbidden.

        Only for `read` are its credentials masked: a rerun, for example, needs the real values.
        """
        return self._find(state, caller, run_id, act)

    def _stored(self, state: ClusterState, run_id: str) -> Run | None:
        return state.open_runs.get(run_id) or self._run_history.get(run_id) or state.run(run_id)

    def _find(self, state: ClusterState, caller: Caller, wanted: str, act: Scope = "read") -> Run:
        caller.require_some_job(act)
        run = self._stored(state, wanted)
        if run is not None and is_own_test_run(caller, run):
            return run
        if run is None or not sees_job_id(state, caller, run.job_id):
            raise _no_run(wanted)
        if act == "read":
            return redact_run(state, self._run_history, caller, run)
        if caller.grants:
            caller.require_job(act, tags_of(state, run.job_id))
        return without_hidden_runs(state, self._run_history, caller, run)


def _kept_view(cache: Cache, state: ClusterState, run: Run) -> RunView:
    """Return the view of a redacted run, which is its own stamp."""
    versions = None if run.business_date else state.versions.stamp(run.job_id)
    return cache.get(
        ("run", run.id),
        (run, versions, run.job_id in state.jobs),
        lambda: run_view(with_business_date(state, run)),
        size_of,
    )


def _no_run(run_id: str) -> NotFound:
    hint = "The run may be older than the run history retention period."
    if len(run_id) != 24:  # probably a job name
        hint = (
            "A run ID has 24 characters. List the runs of a job with `croncord job history NAME` "
            "(API: `GET /api/v1/runs?job=NAME`)."
        )
    return NotFound(f"run {run_id[:64]!r} not found", hint=hint)


def _with_progress(run: Run, reported: Mapping[str, float]) -> Run:
    """Add the current progress to a running run. Its other messages arrive when it finishes."""
    if run.state is not RunState.RUNNING or run.id not in reported:
        return run
    messages = msgspec.structs.replace(run.messages, progress=reported[run.id])
    return msgspec.structs.replace(run, messages=messages)


def _check_query(query: RunsQuery) -> None:
    check_limit(query.limit)
    _check_choice("state", query.state, RunState)
    _check_choice("reason", query.reason, Reason)
    _check_choice("trigger", query.trigger, Trigger)
    if query.cursor and not _CURSOR.fullmatch(query.cursor):
        raise Invalid([FieldError("cursor", "is not a valid cursor for this list")])


def _check_choice(field: str, values: Values, choices: type[StrEnum]) -> None:
    if unknown := [it for it in values_of(values) if it not in list(choices)]:
        message = f"{unknown[0][:64]!r} is not one of {', '.join(choices)}"
        raise Invalid([FieldError(field, message)])
