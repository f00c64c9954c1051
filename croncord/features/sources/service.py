"""Permission checks, settings and views of git sources."""

import re
import secrets
from typing import Final

from msgspec.structs import replace

from croncord.clock.pacing import paced
from croncord.domain.source_model import SourceSpec
from croncord.errors import FieldError, Invalid
from croncord.features.sources import operations as ops
from croncord.features.sources.credentials import encrypted, keeps_credential, new_remote
from croncord.features.sources.git_remote import checked_commit
from croncord.features.sources.pending import stored_plan
from croncord.features.sources.sync import SourceSync
from croncord.features.sources.sync_warnings import current_warnings
from croncord.jobfiles.exclusion import check_patterns
from croncord.operations import ReadInput
from croncord.service import Caller, Services
from croncord.service.auth.visibility import sees_tags
from croncord.service.implements import implements
from croncord.service.plans.source_rules import find_plannable
from croncord.service.source_status import SourceStatus, source_statuses, without_user_name
from croncord.state.sources.commands import DeleteSource, PutSource
from croncord.state.sources.managed_jobs import records_of
from croncord.state.sources.table import SOURCES
from croncord.text.timestamps import iso_utc

_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,63}")


class SourceService:
    def __init__(self, services: Services) -> None:
        self._client = services.state_client
        self._vault = services.vault
        self._scripts = services.scripts
        self._sync = services.get(SourceSync)

    @implements(ops.LIST_SOURCES)
    async def list_sources(self, caller: Caller, query: ReadInput) -> ops.SourceList:
        caller.require_some_job("plan")
        statuses = await source_statuses(await self._client.read(stale=bool(query.stale)), caller)
        plannable = (it for it in statuses.values() if caller.may_plan_source(it.source.spec.tags))
        return ops.SourceList(items=[_summary(it, caller) for it in plannable])

    @implements(ops.GET_SOURCE)
    async def get(self, caller: Caller, query: ops.SourceQuery) -> ops.SourceView:
        caller.require_some_job("plan")
        await self._client.read(stale=bool(query.stale))
        return await self._view(caller, query.source)

    @implements(ops.PUT_SOURCE)
    async def put(self, caller: Caller, request: ops.SourceDefinition) -> ops.SourceView:
        caller.require("admin")
        name = request.source
        body = request.body
        if not _NAME.fullmatch(name):
            message = (
                "must have 1 to 64 letters, digits, dots, hyphens or underscores, and start with "
                "a letter or digit"
            )
            raise Invalid([FieldError("name", message)])
        old = SOURCES.of(await self._client.read()).get(name)
        remote = new_remote(self._vault, body, old)
        spec = SourceSpec(**{field: getattr(body, field) for field in SourceSpec.__struct_fields__})
        exclude = body.exclude
        if exclude is None:
            exclude = old.spec.exclude if old else ()
        check_patterns(exclude)
        spec = replace(
            spec,
            branch=remote.branch,
            path=remote.path,
            known_hosts=remote.known_hosts,
            exclude=exclude,
        )
        kept = old.spec.repository if old and old.credential and keeps_credential(body) else ""
        await self._client.propose(
            lambda at: PutSource(
                at=at,
                by=caller.name,
                name=name,
                new_id=secrets.token_hex(8),
                spec=spec,
                credential=None if kept else encrypted(self._vault, name, remote),
                keep_credential_of=kept,
            )
        )
        return await self._view(caller, name)

    @implements(ops.DELETE_SOURCE)
    async def delete(self, caller: Caller, request: ops.SourceRef) -> None:
        caller.require("admin")
        await self._client.propose(
            lambda at: DeleteSource(at=at, by=caller.name, name=request.source[:128])
        )

    @implements(ops.SYNC_SOURCE)
    async def sync(self, caller: Caller, request: ops.SyncRequest) -> ops.SyncResult:
        """Only an admin may choose the commit, because it need not be on the reviewed branch."""
        body = request.body
        caller.require("admin" if body.commit or body.take_over else "operator")
        body = replace(
            body,
            commit=body.commit and checked_commit(body.commit),
            expect_commit=body.expect_commit and checked_commit(body.expect_commit),
        )
        plan = await self._sync.request(
            request.source, body, caller.name, by_admin=caller.may("admin")
        )
        return ops.SyncResult(
            source=_summary(await self._status(caller, request.source), caller), plan=plan
        )

    async def _status(self, caller: Caller, name: str) -> SourceStatus:
        find_plannable(self._client.state, caller, name)
        return (await source_statuses(self._client.state, caller))[name]

    async def _view(self, caller: Caller, name: str) -> ops.SourceView:
        state = self._client.state
        records = records_of(state, name)
        status = await self._status(caller, name)
        jobs = []
        async for job_id, record in paced(records.items()):
            job = state.jobs.get(job_id)
            spec = job.spec if job else record.definition
            if spec and sees_tags(caller, spec.tags):
                jobs.append(ops.SourceJob.of(record, name=spec.name, is_deleted=job is None))
        warnings = await current_warnings(self._client, self._scripts, status.source)
        pending = status.source.current_pending
        return ops.SourceView.of(
            _summary(status, caller),
            known_hosts=status.source.spec.known_hosts,
            jobs=sorted(jobs, key=lambda it: (it.state == "synced", it.name)),
            plan=stored_plan(pending) if pending else None,
            warnings=[ops.SourceWarning.of(it) for it in warnings],
        )


def _summary(status: SourceStatus, caller: Caller) -> ops.SourceSummary:
    source = status.source
    applied = source.applied
    pending = source.current_pending
    return ops.SourceSummary.of(
        source.spec,
        name=source.name,
        repository=without_user_name(source.spec.repository, caller),
        credential=source.credential.kind if source.credential else "",
        state=status.state,
        message=status.message,
        hint=status.hint,
        commit=applied.commit if applied else "",
        commit_subject=applied.subject if applied else "",
        committed_at=iso_utc(applied.committed_at) if applied and applied.committed_at else None,
        applied_at=iso_utc(applied.at) if applied else None,
        applied_by=applied.by if applied else "",
        pending_commit=pending.commit if pending else source.skipped_commit,
        job_count=status.jobs.total(),
        drifted_count=status.jobs["drifted"],
        orphaned_count=status.jobs["orphaned"],
        updated_at=iso_utc(source.updated_at),
        updated_by=source.updated_by,
    )
