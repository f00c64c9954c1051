"""Verification of the audit log on every member."""

import asyncio
from collections.abc import Awaitable, Sequence

from croncord.clock.pacing import checkpoint
from croncord.domain.audit.verification import Anchor, ChainCheck, ChainReport
from croncord.errors import Conflict, CronCordError, NotFound
from croncord.features.audit.operations import MemberVerification, Verification
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.state.cluster.worker_orders import is_worker


class AuditVerifier:
    """Verifies this member's audit log, and asks the other members to verify theirs."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._name = services.name
        self._trail = services.audit
        self._peers = services.peers
        self._one_at_a_time = asyncio.Lock()

    async def verify(self, caller: Caller, anchors: Sequence[Anchor]) -> Verification:
        """Verify all members. Raises Forbidden, and Conflict without a hash chain."""
        caller.require("admin")
        state = await self._state_client.read()
        if state.audit_head is None:
            raise Conflict("the audit log has no hash chain yet")
        # As an anchor for the others, this head exposes a member with a consistently rewritten chain.
        head = Anchor(state.audit_head.sequence, state.audit_head.hash)
        reports: dict[str, Awaitable[ChainReport]] = {self._name: self._verify_here(anchors)}
        for node in state.nodes.values():
            if self._peers is not None and node.name != self._name and not is_worker(node):
                reports[node.name] = self._peers.verify_audit(node.http, [*anchors, head])
        members = await asyncio.gather(*(_result(name, reports[name]) for name in sorted(reports)))
        intact = all(it.report is not None and not it.report.problem_count for it in members)
        return Verification(intact=intact, anchor=str(head) if intact else None, members=members)

    async def verify_for_peer(self, anchors: Sequence[Anchor]) -> ChainReport:
        """Verify this member once it has caught up with the one that asks. Raises NoLeader."""
        await self._state_client.replica.barrier()
        return await self._verify_here(anchors)

    async def _verify_here(self, anchors: Sequence[Anchor]) -> ChainReport:
        async with self._one_at_a_time:
            head = self._state_client.state.audit_head
            if self._trail is None or head is None:
                raise NotFound("this node stores no audit log with a hash chain")
            await self._trail.flush()
            check = ChainCheck(anchors, head.started_at)
            async for entry in self._trail.scan():
                await checkpoint()
                newest = self._state_client.state.audit_head or head
                if isinstance(entry, str):
                    check.note("unreadable", entry)
                elif not entry.chain or entry.chain.sequence <= head.sequence:
                    check.add(entry)
                elif entry.chain.sequence > newest.sequence:
                    message = f"entry {entry.chain.sequence} is beyond the end of the hash chain"
                    check.note("inserted", message)
            return check.finish_database(head, self._state_client.now())


async def _result(name: str, report: Awaitable[ChainReport]) -> MemberVerification:
    try:
        return MemberVerification(node=name, report=await report, error=None)
    except CronCordError as error:
        return MemberVerification(node=name, report=None, error=error.message)
