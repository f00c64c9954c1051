"""Audit log queries, filtered by the caller's permissions.

Admins see everything. Other callers see the entries for jobs and runs that they can access, without
IP addresses. Callers limited to some jobs also do not see rejection reasons, which may name other
jobs.
"""

import re
from collections.abc import AsyncGenerator

import msgspec

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.audit.entry import AuditEntry, AuditFilter
from croncord.domain.audit.json_format import DONE, entry_json
from croncord.domain.jobs.credentials import DefinitionMask, credentials_in_job
from croncord.features.audit.operations import AuditPage, AuditView
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import (
    job_of,
    sees_all,
    sees_credentials,
    sees_job_id,
)
from croncord.service.paging import LIMIT_MAX, check_limit
from croncord.state.state import ClusterState
from croncord.text.credential_masking import MASK

_DIGEST = re.compile(r"\b[0-9a-f]{12}\b")
_PAGES_MAX = 100
"""Maximum disk reads per request. After that, a short page is returned with a cursor."""


class AuditService:
    """Reads the audit log."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._trail = services.audit

    async def page(
        self, caller: Caller, where: AuditFilter, *, limit: int = 100, cursor: str = ""
    ) -> AuditPage:
        """Return a page of entries, newest first.

        A page may be short although more follow. Raises Invalid.
        """
        caller.require("viewer")
        check_limit(limit)
        state = await self._state_client.read()
        items: list[AuditView] = []
        for _ in range(_PAGES_MAX):
            entries, cursor = self._stored(where, limit - len(items), cursor)
            items += [
                _view(state, caller, entry)
                async for entry in paced(entries)
                if _sees(state, caller, entry)
            ]
            if not cursor or len(items) == limit:
                break
            await checkpoint()
        return AuditPage(items=items, next_cursor=cursor or None)

    async def all(self, caller: Caller, where: AuditFilter) -> AsyncGenerator[AuditView, None]:
        """Yield all entries, newest first."""
        cursor = ""
        while True:
            page = await self.page(caller, where, limit=LIMIT_MAX, cursor=cursor)
            for item in page.items:
                yield item
            cursor = page.next_cursor or ""
            if not cursor:
                return

    def _stored(self, where: AuditFilter, limit: int, before: str) -> tuple[list[AuditEntry], str]:
        if self._trail is None:
            return [], ""
        return self._trail.page(where, limit=limit, before=before)


def _sees(state: ClusterState, caller: Caller, entry: AuditEntry) -> bool:
    return caller.may("admin") or bool(entry.job_id and sees_job_id(state, caller, entry.job_id))


def _view(state: ClusterState, caller: Caller, entry: AuditEntry) -> AuditView:
    fields = entry_json(entry)
    if not caller.may("admin"):
        # With the hash, the hidden fields could be guessed.
        fields |= {"from": "", "outcome": _outcome(caller, entry), "chain": None}
    if not sees_credentials(caller, job_of(state, entry.job_id)):
        fields |= {"detail": _masked_detail(state, entry)}
    return msgspec.convert(fields, AuditView)


def _masked_detail(state: ClusterState, entry: AuditEntry) -> str:
    """Mask the values of parameters, and the digests with which a password could be guessed."""
    deleted = state.deleted_jobs.get(entry.job_id)
    versions = state.versions.get(entry.job_id) or ([deleted.job] if deleted else [])
    known = [it for job in versions for it in credentials_in_job(job.spec)]
    detail = DefinitionMask(known, MASK).command(entry.detail)
    return _DIGEST.sub(MASK, detail) if known else detail


def _outcome(caller: Caller, entry: AuditEntry) -> str:
    if not entry.outcome:
        return DONE
    if not sees_all(caller):
        return "reason hidden because it may name jobs that you cannot access"
    return entry.outcome
