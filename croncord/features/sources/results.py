"""Storing the result of a sync: the applied commit, the pending commit, or the failed fetch.

Each command names the revision of the source from before the fetch, so of two concurrent syncs one
is rejected with VersionChanged and starts again.
"""

import logging
from datetime import datetime

from msgspec.structs import replace

from croncord.domain.source_model import PendingCommit, Source
from croncord.errors import Conflict, Invalid, NotFound, VersionChanged
from croncord.features.sources.git import Commit, GitError
from croncord.features.sources.pending import is_same, pending_commit
from croncord.features.sources.planning import empty_plan
from croncord.features.sources.sync_warnings import with_warnings
from croncord.service import Services
from croncord.service.plans.source_rules import SourcePlan, source_caller
from croncord.state.plans.batch import JobBatch
from croncord.state.sources.apply import ApplySource
from croncord.state.sources.commands import ALERT_AFTER_FAILURES, RecordSource
from croncord.state.sources.table import SOURCES
from croncord.state.state import ClusterState

log = logging.getLogger(__name__)


def find_source(state: ClusterState, name: str) -> Source:
    source = SOURCES.of(state).get(name)
    if source is None:
        hint = "List sources with `croncord source list`."
        raise NotFound(f"source {name[:128]!r} not found", hint=hint)
    return source


def is_stored(source: Source, commit: str, instead_of: str) -> bool:
    """Whether the source already has the status that applying the commit would give it."""
    has_same_pin = source.skipped_commit == instead_of
    return source.is_at(commit) and has_same_pin and not source.fetch_failures


class SyncResults:
    def __init__(self, services: Services) -> None:
        self._services = services
        self._client = services.state_client

    def command(
        self, source: Source, commit: Commit, instead_of: str = "", skipped_content: str = ""
    ) -> ApplySource:
        """Return the command that makes a commit the applied one, without changes to jobs."""
        return ApplySource(
            at=self._client.now(),
            by=source.actor,
            name=source.name,
            seen=source.stamp,
            commit=commit.id,
            subject=commit.subject,
            committed_at=commit.at,
            instead_of=instead_of,
            skipped_content=skipped_content,
        )

    async def apply(
        self, source: Source, planned: SourcePlan, command: ApplySource, *, by_admin: bool = False
    ) -> None:
        def build(at: datetime, batch: JobBatch) -> ApplySource:
            return replace(command, at=at, batch=batch, records=tuple(planned.records))

        await self.require_unchanged(source)
        command = await with_warnings(self._client, source, planned, command)
        is_known = source.applied is not None and source.applied.warnings == command.warnings
        if (
            is_known
            and is_stored(source, command.commit, command.instead_of)
            and not planned.records
        ):
            return
        caller = source_caller(self._client.state, source, by_admin=by_admin)
        try:
            await self._services.plans.commit(caller, planned.changes, build=build)
        except (Conflict, Invalid, NotFound):
            await self.require_unchanged(source)
            raise
        log.info(
            "applied commit %s of source %s",
            command.commit,
            source.name,
            extra={"action": "source"},
        )

    async def apply_same_files(self, source: Source, commit: Commit) -> None:
        """Replace the applied commit by one that has the same job files and script files."""
        assert source.applied is not None
        command = replace(self.command(source, commit), warnings=source.applied.warnings)
        await self._client.propose(lambda at: replace(command, at=at))

    async def require_unchanged(self, source: Source) -> None:
        """Raise VersionChanged if another sync came first, which can cause errors in this one."""
        if find_source(await self._client.read(), source.name).stamp != source.stamp:
            raise VersionChanged(f"source {source.name} was changed during the sync")

    async def record_plan(
        self, source: Source, commit: str, content: str, planned: SourcePlan
    ) -> str:
        """Record an unapplied commit unless the status already says so. Return the new stamp."""
        pending = pending_commit(commit, content, planned)
        known = source.current_pending
        if known and not source.fetch_failures and is_same(known, pending):
            return source.stamp
        return await self.record_pending(source, pending)

    async def record_delay(self, source: Source, commit: str, reason: str) -> None:
        """Record a temporary reason why a new commit is not applied."""
        if not source.pending or source.pending.commit != commit:
            await self.record_pending(source, pending_commit(commit, "", empty_plan(), reason))

    async def record_pending(self, source: Source, pending: PendingCommit) -> str:
        stamp = await self._client.propose(
            lambda at: RecordSource(at=at, name=source.name, seen=source.stamp, pending=pending)
        )
        log.info("source %s: %s", source.name, pending.message, extra={"action": "source"})
        assert stamp is not None, "a pending commit has a stamp"
        return stamp

    async def record_failure(self, source: Source, error: GitError) -> None:
        """Record a failed fetch. After its notification, only another cause is recorded."""
        text = f"{error.message} (on node {self._services.name}). {error.hint}"
        if source.fetch_failures < ALERT_AFTER_FAILURES or text != source.fetch_error:
            await self._client.propose(
                lambda at: RecordSource(
                    at=at, name=source.name, seen=source.stamp, fetch_error=text
                )
            )
            log.warning("cannot fetch source %s: %s", source.name, text, extra={"action": "source"})
