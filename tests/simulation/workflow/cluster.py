"""A simulated cluster whose nodes also run the real services and the real notifier."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any

from croncord.errors import OutcomeUnknown
from croncord.features.notifications.channels.webhook import Receipt
from croncord.features.notifications.notifier import Notifier
from croncord.node.vault import SecretVault
from croncord.service import Services
from tests.simulation.cluster.descriptions import seconds
from tests.simulation.cluster.world import SimulatedNode, World
from tests.simulation.workflow.history import Notification

CALL_SECONDS = 15.0


class NoLogs:
    """Port `RunLogs` for scripts without logs."""

    def status(self, _key) -> None:
        return None


class ServiceNode(SimulatedNode):
    """A node that answers users and, as the leader, delivers notifications."""

    def boot(self) -> None:
        super().boot()
        self.services = Services(
            name=self.name,
            replica=self.member,
            clock=self.clock,
            run_history=self.run_history,
            logs=NoLogs(),
            peers=None,
            node_reports=tuple,
            admin_token_sha256="",
            vault=SecretVault(b"the cluster secret"),
        )

    async def _serve(self, *parts) -> None:
        await super()._serve(*parts)
        notifier = Notifier(name=self.name, replica=self.member, clock=self.clock, send=self._send)
        await notifier.run()

    async def _send(self, _state, _channel, delivery, _on_sent) -> Receipt:
        await asyncio.sleep(self.world.network.delay())
        notification = delivery.notice
        self.world.notifications[delivery.id] = Notification(
            kind=notification.kind,
            job=notification.job,
            run_id=notification.run_id,
            more=notification.more,
            raised=seconds(notification.at),
            delivered=self.world.time,
        )
        return Receipt()


@dataclass
class ServiceWorld(World):
    """A `World` of `ServiceNode`s."""

    notifications: dict[str, Notification] = field(default_factory=dict)
    """By delivery ID: a new leader may deliver a notification again."""

    def add_node(self, name: str) -> ServiceNode:
        self.nodes[name] = ServiceNode(self, name, {}, self.max_runs)
        return self.nodes[name]

    async def call(self, operation: Callable[[Services], Awaitable[Any]]) -> Any:
        """Call the services of a random node. Raises OutcomeUnknown if the node does not answer."""
        node = self.rng.choice(list(self.nodes.values()))
        if node.life is None:
            raise OutcomeUnknown(f"{node.name} is down")

        async def answer() -> tuple[Any, Exception | None]:
            # A task whose caller has given up must not fail: that would stop the simulation.
            try:
                return await operation(node.services), None
            except Exception as error:  # noqa: BLE001 - raised in the caller's task
                return None, error

        task = node.life.spawn(answer())
        await asyncio.wait([task], timeout=CALL_SECONDS)
        if not task.done():
            raise OutcomeUnknown(f"{node.name} did not answer")
        value, error = task.result()
        if error is not None:
            raise error
        return value
