"""One sync of a source: fetch, plan, and then apply the commit or record why not.

Any member can sync at any time. Each command names the revision of the source from before the
fetch, so of two concurrent syncs one is rejected and starts again.
"""

import logging
from datetime import datetime
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from croncord.domain.source_model import Source, short_commit
from croncord.errors import (
    Conflict,
    FieldError,
    Forbidden,
    Invalid,
    NotFound,
    NotReady,
    TooLarge,
    VersionChanged,
)
from croncord.features.sources.credentials import stored_remote
from croncord.features.sources.git import Commit, CommitFiles, GitCache, GitError
from croncord.features.sources.operations import SyncBody
from croncord.features.sources.pending import is_same, pending_commit
from croncord.features.sources.planning import CommitPlanner, empty_plan, rejected_plan
from croncord.features.sources.replanning import PlannedCommits
from croncord.jobfiles.plan_text import place
from croncord.operations.job_plans import Plan
from croncord.service import Services
from croncord.service.concurrency_limit import Slots
from croncord.service.idempotency import handling_repetition
from croncord.service.plans.source_rules import SourcePlan, SyncOptions, source_caller
from croncord.service.source_status import confirmation_hint
from croncord.state.plans.batch import JobBatch
from croncord.state.sources.apply import ApplySource
from croncord.state.sources.commands import ALERT_AFTER_FAILURES, SOURCES_MAX, RecordSource
from croncord.state.sources.table import SOURCES
from croncord.state.state import ClusterState

log = logging.getLogger(__name__)

_ATTEMPTS: Final = 5
_ERRORS_SHOWN: Final = 20


def find_source(state: ClusterState, name: str) -> Source:
    source = SOURCES.of(state).get(name)
    if source is None:
        hint = "List sources with `croncord source list`."
        raise NotFound(f"source {name[:128]!r} not found", hint=hint)
    return source


class SourceSync:
    """Polls and manual syncs on this node. Call `use_cache` first."""

    def __init__(self, services: Services) -> None:
        self._services = services
        self._client = services.state_client
        self._planner = CommitPlanner(services.plans, services.large_inputs)
        self._planned = PlannedCommits(services.state_client)
        self._slots = Slots("syncs", SOURCES_MAX)

    def use_cache(self, directory: Path) -> None:
        self._cache = GitCache(directory)

    async def keep_only(self, source_ids: set[str]) -> None:
        """Discard what this node has cached for other sources."""
        self._planned.keep_only(source_ids)
        await self._cache.keep_only(source_ids)

    async def poll(self, name: str) -> None:
        """Follow the branch. Raises VersionChanged if another change came first."""
        async with self._slots.hold(name):
            source = find_source(await self._client.read(), name)
            try:
                await self._poll(source)
            except GitError as error:
                await self.record_failure(source, error)

    async def request(self, name: str, body: SyncBody, by: str, *, by_admin: bool = False) -> Plan:
        """Sync for a user and return the applied plan. Raises Invalid or Conflict otherwise."""
        await self._client.replica.barrier()  # without a quorum, an outdated source may look synced
        shown = find_source(self._client.state, name)
        confirmed = body.commit or body.expect_commit or _reviewable_commit(shown)
        async with self._slots.hold(name):
            for _ in range(_ATTEMPTS):
                source = find_source(await self._client.read(), name)
                is_confirmed = body.allow_deletes and source.spec == shown.spec
                try:
                    with handling_repetition():
                        return await self._request(
                            source, body, by, confirmed if is_confirmed else "", by_admin=by_admin
                        )
                except VersionChanged:
                    continue
        raise NotReady(
            f"source {name} or its jobs kept changing during the sync, so it applied nothing",
            hint="Try again in a few seconds.",
        )

    async def record_failure(self, source: Source, error: GitError, *, again: bool = False) -> None:
        """Record a failed fetch. After its notification, only `again` updates the cause."""
        text = f"{error.message} (on node {self._services.name}). {error.hint}"
        is_reported = source.fetch_error and source.fetch_failures >= ALERT_AFTER_FAILURES
        if not is_reported or (again and text != source.fetch_error):
            await self._client.propose(
                lambda at: RecordSource(
                    at=at, name=source.name, seen=source.stamp, fetch_error=text
                )
            )
            log.warning("cannot fetch source %s: %s", source.name, text, extra={"action": "source"})

    async def _poll(self, source: Source) -> None:
        remote = stored_remote(self._services.vault, source)
        options = SyncOptions(manual=source.spec.manual)
        async with self._cache.fetch(source.id, remote) as files:
            head = files.commit.id
            commit = source.wanted_commit(head)
            command = self._command(source, commit, head)
            if _is_stored(source, command) or self._planned.is_current(source, commit):
                return
            inputs = self._planned.inputs()
            if commit == head:
                fetched, planned = files.commit, await self._plan_head(source, files, options)
        if commit != head:
            fetched, planned = await self._plan_commit(source, commit, options)
        if _can_apply(planned) and not (source.spec.manual and planned.records):
            try:
                await self._apply(source, fetched, planned, command)
            except VersionChanged:
                raise
            except (Forbidden, Invalid, NotFound, TooLarge) as error:
                planned = rejected_plan(source, error)
            except (Conflict, NotReady) as error:  # temporary, or else the next plan reports it
                await self._record_delay(source, commit, error.message)
                raise
            else:
                return
        stamp = await self._record_pending(source, commit, planned)
        self._planned.remember(source, stamp, commit, inputs)

    async def _request(
        self, source: Source, body: SyncBody, by: str, confirmed: str, *, by_admin: bool
    ) -> Plan:
        head = ""
        try:
            remote = stored_remote(self._services.vault, source)
            async with self._cache.fetch(source.id, remote) as files:
                head = files.commit.id
                commit = body.commit or head
                options = SyncOptions(
                    manual=True,
                    reset=body.reset,
                    allow_deletes=commit == confirmed,
                    take_over=body.take_over,
                    by_admin=by_admin,
                )
                if commit == head:
                    fetched, planned = (files.commit, await self._plan_head(source, files, options))
            if commit != head:
                fetched, planned = await self._plan_commit(source, commit, options)
        except GitError as error:
            if not head:
                await self.record_failure(source, error, again=True)
            message = f"node {self._services.name} cannot fetch the source: {error.message}"
            raise Conflict(message, hint=error.hint) from None
        is_expected = body.expect_commit in ("", head)
        if is_expected and _can_apply(planned):
            command = replace(
                self._command(source, commit, head),
                requested_by=by,
                reset=body.reset,
                allow_deletes=options.allow_deletes,
                take_over=body.take_over,
            )
            await self._apply(source, fetched, planned, command, by_admin=by_admin)
            return replace(planned.plan, applied=True)
        await self._require_unchanged(source)
        if commit == source.wanted_commit(head) and not source.is_at(commit):
            await self._record_pending(source, commit, planned)
        if not is_expected:
            raise Conflict(
                f"the branch has moved to commit {short_commit(head)}, so nothing was applied",
                hint="Review the plan of that commit, then sync again.",
            )
        raise _refusal(source, commit, planned)

    async def _plan_commit(
        self, source: Source, commit: str, options: SyncOptions
    ) -> tuple[Commit, SourcePlan]:
        remote = stored_remote(self._services.vault, source)
        async with self._cache.fetch(source.id, remote, commit) as files:
            return files.commit, await self._planner.plan(source, files, options)

    async def _plan_head(
        self, source: Source, files: CommitFiles, options: SyncOptions
    ) -> SourcePlan:
        """Plan the head of the branch. A source whose new commit must wait is not `synced`."""
        try:
            return await self._planner.plan(source, files, options)
        except NotReady as error:
            head = files.commit.id
            if head == source.wanted_commit(head) and not source.is_at(head):
                await self._record_delay(source, head, error.message)
            raise

    async def _record_delay(self, source: Source, commit: str, reason: str) -> None:
        if not source.pending or source.pending.commit != commit:
            await self._record_pending(source, commit, empty_plan(), reason)

    def _command(self, source: Source, commit: str, head: str) -> ApplySource:
        return ApplySource(
            at=self._client.now(),
            by=source.actor,
            name=source.name,
            seen=source.stamp,
            commit=commit,
            instead_of="" if commit == head else head,
        )

    async def _apply(
        self,
        source: Source,
        commit: Commit,
        planned: SourcePlan,
        command: ApplySource,
        *,
        by_admin: bool = False,
    ) -> None:
        def build(at: datetime, batch: JobBatch) -> ApplySource:
            return replace(
                command,
                at=at,
                subject=commit.subject,
                committed_at=commit.at,
                batch=batch,
                records=tuple(planned.records),
            )

        await self._require_unchanged(source)
        if _is_stored(source, command) and not planned.records:
            return
        try:
            await self._services.plans.commit(
                source_caller(source, by_admin=by_admin), planned.changes, build=build
            )
        except (Conflict, Invalid, NotFound):
            await self._require_unchanged(source)
            raise
        log.info(
            "applied commit %s of source %s",
            command.commit,
            source.name,
            extra={"action": "source"},
        )

    async def _require_unchanged(self, source: Source) -> None:
        """Raise VersionChanged if another sync came first, which can cause errors in this one."""
        if find_source(await self._client.read(), source.name).stamp != source.stamp:
            raise VersionChanged(f"source {source.name} was changed during the sync")

    async def _record_pending(
        self, source: Source, commit: str, planned: SourcePlan, delay: str = ""
    ) -> str:
        """Record an unapplied commit unless the status already says so. Return the new stamp."""
        pending, known = pending_commit(commit, planned, delay), source.current_pending
        if known and not source.fetch_failures and is_same(known, pending):
            return source.stamp
        stamp = await self._client.propose(
            lambda at: RecordSource(at=at, name=source.name, seen=source.stamp, pending=pending)
        )
        log.info("source %s: %s", source.name, pending.message, extra={"action": "source"})
        assert stamp is not None, "a pending commit has a stamp"
        return stamp


def _is_stored(source: Source, command: ApplySource) -> bool:
    """Whether the source already has the status that the command would give it."""
    has_same_pin = source.skipped_commit == command.instead_of
    return source.is_at(command.commit) and has_same_pin and not source.fetch_failures


def _can_apply(planned: SourcePlan) -> bool:
    return not (planned.plan.errors or planned.held)


def _reviewable_commit(source: Source) -> str:
    """Return the commit whose complete plan the source shows, if there is one."""
    pending = source.current_pending
    return pending.commit if pending and pending.state != "failed" else ""


def _refusal(source: Source, commit: str, planned: SourcePlan) -> Conflict | Invalid:
    errors = planned.plan.errors[:_ERRORS_SHOWN]
    if not errors:
        return Conflict(
            f"commit {short_commit(commit)} is held because {planned.held}",
            hint=confirmation_hint(source.name, commit),
        )
    hints = dict.fromkeys(it.hint for it in errors if it.hint)
    return Invalid(
        [
            FieldError(": ".join(filter(None, (place(it), it.job, it.field))), it.message)
            for it in errors
        ],
        hint=" ".join((f"Commit {short_commit(commit)} was not applied.", *hints)),
    )
