# Replicated state: CONTRIBUTING.md says how to change it.
"""Settings and sync status of git sources, and their notifications."""

from collections.abc import Iterable
from datetime import datetime
from typing import Final

from msgspec.structs import replace

from croncord.domain.notifications.model import Notification
from croncord.domain.source_model import (
    SOURCE_ACTOR,
    PendingCommit,
    Source,
    SourceCredential,
    SourceSpec,
    SyncWarnings,
)
from croncord.state.command import AuditText, Command, Event
from croncord.state.notifications.outbox import notify_cluster
from croncord.state.sources.managed_jobs import release_jobs
from croncord.state.sources.table import SOURCES
from croncord.state.state import ClusterState, Outcome, refuse

SOURCES_MAX: Final = 100
ALERT_AFTER_FAILURES: Final = 2
_HELD_COMMITS_KEPT: Final = 200
SOURCE_CHANGED: Final = refuse("version", "the source was changed or synced by another request")


class PutSource(Command[None], frozen=True, kw_only=True, tag="PutSource"):
    """Create a source or replace its settings."""

    name: str
    new_id: str
    """Used if the source does not exist."""
    spec: SourceSpec
    credential: SourceCredential | None = None
    keep_credential_of: str = ""
    """Keep the stored credential, which the proposer saw with this repository."""

    def apply(self, state: ClusterState) -> Outcome[None]:
        sources = SOURCES.of(state)
        old = sources.get(self.name)
        credential = self.credential
        if old is None and len(sources) >= SOURCES_MAX:
            return refuse(
                "conflict", f"the limit of {SOURCES_MAX} sources is reached; delete one first"
            )
        if self.keep_credential_of:
            if old is None or old.spec.repository != self.keep_credential_of:
                return SOURCE_CHANGED
            credential = old.credential
        if old is None:
            sources[self.name] = Source(
                id=self.new_id,
                name=self.name,
                spec=self.spec,
                credential=credential,
                updated_at=self.at,
                updated_by=self.by,
            )
        elif (old.spec, old.credential) != (self.spec, credential):
            if old.applied and old.spec.tags != self.spec.tags:
                # The warnings can name jobs that the source's new viewers cannot see.
                old = replace(old, applied=replace(old.applied, warnings=SyncWarnings()))
            sources[self.name] = replace(
                old,
                spec=self.spec,
                credential=credential,
                updated_at=self.at,
                updated_by=self.by,
                revision=old.revision + 1,
                is_checked=False,
                fetch_error="",
            )
        return Outcome()

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        spec = self.spec
        parts = (
            f"{spec.repository}, branch {spec.branch}, path {spec.path or '.'}",
            f"exclude {', '.join(spec.exclude)}" if spec.exclude else "",
            spec.grant.words(),
            "manual" if spec.manual else "",
            f"prune up to {spec.prune_limit}" if spec.prune else "",
            "new credential" if self.credential else "",
        )
        return AuditText("source.put", SOURCE_ACTOR + self.name, "; ".join(filter(None, parts)))

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return [source_event(self.name, "saved")]


class DeleteSource(Command[None], frozen=True, kw_only=True, tag="DeleteSource"):
    """Delete a source and resolve its alert. Its jobs remain, unmanaged."""

    name: str

    def apply(self, state: ClusterState) -> Outcome[None]:
        source = SOURCES.of(state).pop(self.name, None)
        if source is None:
            return refuse("not_found", f"no source is named {self.name!r}")
        release_jobs(state, self.name)
        if source.alert:
            _notify(
                state, source, Notification(kind="source_recovery", at=self.at, reason="deleted")
            )
        return Outcome()

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText("source.delete", SOURCE_ACTOR + self.name)

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return [source_event(self.name, "deleted")]


class RecordSource(Command[str | None], frozen=True, kw_only=True, tag="RecordSource"):
    """Record a sync that applied nothing: its pending commit, or else why the fetch failed."""

    is_audited = False

    name: str
    seen: str
    """`Source.stamp` from before the fetch."""
    pending: PendingCommit | None = None
    fetch_error: str = ""

    def apply(self, state: ClusterState) -> Outcome[str | None]:
        old = SOURCES.of(state).get(self.name)
        if old is None or old.stamp != self.seen:
            return SOURCE_CHANGED
        if self.pending is not None:
            store_result(state, old, self.pending, self.at)
            return Outcome(SOURCES.of(state)[self.name].stamp)
        failures = old.fetch_failures + 1
        SOURCES.of(state)[self.name] = replace(
            old,
            revision=old.revision + 1,
            fetch_failures=failures,
            fetch_error=self.fetch_error,
            alert=self.fetch_error if failures >= ALERT_AFTER_FAILURES else old.alert,
        )
        if failures == ALERT_AFTER_FAILURES:
            _notify(
                state, old, Notification(kind="source_failure", at=self.at, detail=self.fetch_error)
            )
        return Outcome()

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return [source_event(self.name, "status")]


def store_result(
    state: ClusterState, source: Source, pending: PendingCommit | None, at: datetime
) -> None:
    """Store the status after a successful fetch. Failed or held content is notified once."""
    alert = ""
    known = source.pending
    if pending is not None and pending.state != "behind":
        alert = pending.message
        if known is None or not known.is_same_problem(pending):
            _notify(state, source, Notification(kind="source_failure", at=at, detail=alert))
    elif source.alert:
        _notify(state, source, Notification(kind="source_recovery", at=at))
    SOURCES.of(state)[source.name] = replace(
        source,
        revision=source.revision + 1,
        is_checked=True,
        pending=pending,
        fetch_failures=0,
        fetch_error="",
        alert=alert,
        held_commits=_held_commits(source, pending),
    )


def _held_commits(source: Source, pending: PendingCommit | None) -> tuple[str, ...]:
    known = source.held_commits
    if pending is None or pending.state != "held":
        return known
    return tuple(dict.fromkeys((*known, pending.commit)))[-_HELD_COMMITS_KEPT:]


def notify_warning(state: ClusterState, source: Source, detail: str, at: datetime) -> None:
    notification = Notification(kind="source_warning", at=at, git_source=source.name, detail=detail)
    key = f"{source.stamp}/warning"  # a recovery has the plain stamp
    notify_cluster(state, notification, key, at)


def source_event(name: str, change: str) -> Event:
    return {"kind": "source", "name": name, "change": change}


def _notify(state: ClusterState, source: Source, notification: Notification) -> None:
    notify_cluster(
        state, replace(notification, git_source=source.name), source.stamp, notification.at
    )
