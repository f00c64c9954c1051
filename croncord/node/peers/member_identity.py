"""Binds a member's name to one process, and reports the processes that it has rejected."""

import logging
import os
from collections.abc import Callable, Iterator
from typing import Final

from croncord.clock import Clock, to_milliseconds
from croncord.clock.changes import next_change
from croncord.domain.divergence import foreign_check, unproven_check
from croncord.domain.health import HealthCheck
from croncord.domain.node_model import Node
from croncord.errors import DuplicateMember, NoLeader, OutcomeUnknown
from croncord.state.cluster.workers import TakeIdentity
from croncord.state.envelope import REQUEST_ID_BYTES
from croncord.state.port import Replica

log = logging.getLogger(__name__)

PERIOD_SECONDS: Final = 0.5
VERDICT_SECONDS: Final = 15.0
"""The other members need about six seconds to tell a copy from a host that has rebooted."""
REPORTED_SECONDS: Final = 3600.0
"""How long a rejected duplicate is reported. It exits within seconds, before an admin looks."""


class MemberIdentity:
    """Claims the node's identity once per process, and never reclaims it."""

    def __init__(self, *, name: str, instance: str, replica: Replica, clock: Clock) -> None:
        """`instance` identifies this process; see `croncord.node.host.instance`."""
        self._name = name
        self._instance = instance
        self._replica = replica
        self._clock = clock
        self._verdict_by = clock.monotonic() + VERDICT_SECONDS

    def may_be_refused(self) -> bool:
        """Whether this is a new instance, which the other members may be about to refuse."""
        if self._clock.monotonic() >= self._verdict_by:
            return False
        me = self._own_record()
        return me is None or me.instance != self._instance

    async def run(
        self,
        on_superseded: Callable[[DuplicateMember], None],
        on_accepted: Callable[[], None] = lambda: None,
    ) -> None:
        """Claim the identity, then watch it until another process takes over."""
        await self._take()
        on_accepted()
        while True:
            me = self._own_record()
            if me is not None and me.instance not in ("", self._instance):
                on_superseded(DuplicateMember.of(self._name, me.raft))
                return
            await next_change(self._replica)
            await self._clock.sleep(PERIOD_SECONDS)  # one look for a burst of changes

    async def _take(self) -> None:
        # Use one request ID for all attempts: a retry must not undo a takeover by another process.
        request_id = os.urandom(REQUEST_ID_BYTES)
        while True:
            try:
                if await self._try_to_take(request_id):
                    return
            except (NoLeader, OutcomeUnknown) as error:
                log.debug("cannot register this process with the cluster yet: %s", error)
            else:
                await self._clock.sleep(PERIOD_SECONDS)

    async def _try_to_take(self, request_id: bytes) -> bool:
        """Return False if this node is not registered."""
        await self._replica.barrier()
        me = self._own_record()
        if me is None:
            return False
        if me.instance != self._instance:
            command = TakeIdentity(
                at=to_milliseconds(self._clock.now()),
                by=f"node:{self._name}",
                name=self._name,
                instance=self._instance,
            )
            await self._replica.propose(command, request_id=request_id)
        return True

    def _own_record(self) -> Node | None:
        """Return this member's record, unless the name belongs to another disk or to a worker."""
        me = self._replica.state.nodes.get(self._name)
        if me is None or me.role == "worker" or me.disk != self._replica.status().disk:
            return None
        return me

    def checks(self) -> Iterator[HealthCheck]:
        """Yield a check for the duplicates and nodes of other clusters that were recently rejected."""
        status = self._replica.status()
        if status.foreign_nodes and status.role == "leader":  # the followers would repeat it
            yield foreign_check(status.foreign_nodes)
        if status.unproven_host:
            yield unproven_check(status.unproven_host)
        for name, copy in sorted(status.refused_copies.items()):
            if copy.seconds <= REPORTED_SECONDS:
                yield HealthCheck(
                    "duplicate-node",
                    "warning",
                    f"refused a second process running as {name} from {copy.origin}",
                    f"That host has a copy of the data directory of {name}. Stop CronCord there, empty the data "
                    "directory and join with a new name. This warning ends an hour after the last refusal.",
                )
