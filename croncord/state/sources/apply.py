# Replicated state: CONTRIBUTING.md says how to change it.
"""Applies a commit of a source: its jobs, their records and the source's status, or nothing."""

from collections.abc import Iterable
from datetime import datetime

from msgspec.structs import replace

from croncord.domain.source_model import SOURCE_ACTOR, AppliedCommit, SyncWarnings
from croncord.state.command import AuditText, Command, Event
from croncord.state.plans.batch import JobBatch, apply_batch
from croncord.state.sources.commands import (
    SOURCE_CHANGED,
    notify_warning,
    source_event,
    store_result,
)
from croncord.state.sources.managed_jobs import RecordChange, check_records, write_records
from croncord.state.sources.table import SOURCES
from croncord.state.state import ClusterState, Outcome


class ApplySource(Command[dict[str, int]], frozen=True, kw_only=True, tag="ApplySource"):
    """`by` is always the source, also if a user requested the sync."""

    is_slow = True

    name: str
    seen: str
    """`Source.stamp` from before the fetch, so that a slow fetch cannot revert a newer commit."""
    commit: str
    subject: str = ""
    committed_at: datetime | None = None
    instead_of: str = ""
    batch: JobBatch = JobBatch()
    records: tuple[RecordChange, ...] = ()
    requested_by: str = ""
    reset: bool = False
    allow_deletes: bool = False
    take_over: bool = False
    """Like `reset` and `allow_deletes`, only for the audit log."""
    skipped_content: str = ""
    warnings: SyncWarnings = SyncWarnings()
    notification: str = ""
    """Which overrides or rollback this commit undoes."""

    def apply(self, state: ClusterState) -> Outcome[dict[str, int]]:
        source = SOURCES.of(state).get(self.name)
        if source is None or source.stamp != self.seen:
            return SOURCE_CHANGED
        refused = check_records(state, self.name, self.records)
        outcome = refused or apply_batch(state, self, self.batch)
        if outcome.refusal is None:
            write_records(state, self.commit, self.records)
            applied = AppliedCommit(
                commit=self.commit,
                subject=self.subject,
                committed_at=self.committed_at,
                at=self.at,
                by=self.requested_by or self.by,
                instead_of=self.instead_of,
                skipped_content=self.skipped_content,
                warnings=self.warnings,
            )
            held = tuple(it for it in source.held_commits if it != self.commit)
            store_result(state, replace(source, applied=applied, held_commits=held), None, self.at)
            if self.notification:
                notify_warning(state, source, self.notification, self.at)
        return outcome

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText | None:
        """Skip a rejected sync, which is repeated, and a polled commit that affects no job."""
        if outcome.refusal is not None or not (self.records or self.requested_by):
            return None
        parts = (
            f"commit {self.commit}" + (self.instead_of and f" instead of {self.instead_of}"),
            ", ".join(f"{count} {change}" for change, count in outcome.value.items()),
            "overrides discarded" if self.reset else "",
            "deletions confirmed" if self.allow_deletes else "",
            "takeover allowed" if self.take_over else "",
        )
        detail = "; ".join(filter(None, parts))
        return AuditText("source.sync", SOURCE_ACTOR + self.name, detail, by=self.requested_by)

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return [source_event(self.name, "status")]
