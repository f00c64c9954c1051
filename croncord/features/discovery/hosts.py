"""Sends requests to hosts: this member's own, its workers', and those of other members."""

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from typing import Final, Literal, NamedTuple, TypeVar

import msgspec

from croncord.clock.pacing import checkpoint
from croncord.domain.node_model import Node
from croncord.errors import CronCordError, Unreachable
from croncord.features.discovery.host_process import CHANGE_SECONDS, HostProcess
from croncord.features.discovery.messages import Inventory, Move, Order, Result, Results, Scan
from croncord.protocol.host_requests import NODES_MAX, READ_SECONDS, HostReply, HostRequest
from croncord.service import Services

T = TypeVar("T")
_TRANSIT_SECONDS: Final = 1.0


class NoReply(NamedTuple):
    status: Literal["down", "unreachable"]
    reason: str


class Hosts:
    def __init__(self, services: Services) -> None:
        self._services = services
        self.own: HostProcess | None = None
        """Set when the daemon starts its tasks."""

    def nearby(self) -> set[str]:
        """Return this member and its workers. Only this member changes their entries."""
        workers = self._services.workers
        return {self._services.name, *(workers.reporting if workers else ())}

    async def move(self, node: str, orders: Sequence[Order]) -> Sequence[Result]:
        """Send orders to a nearby node. Raises CronCordError; they may still take effect."""
        data = self._encoded(Move(orders=tuple(orders)))
        results = _decoded(await self._ask_nearby(node, data, is_change=True), Results).results
        if len(results) != len(orders):
            raise Unreachable("the node's reply is incomplete")
        return results

    async def scan(self, nodes: Sequence[Node], scan: Scan) -> dict[str, Inventory | NoReply]:
        """Ask all of these nodes at once."""
        await checkpoint()
        member_of = self._members_of(nodes)
        found: dict[str, Inventory | NoReply] = {}
        by_member = defaultdict(list)
        for node in nodes:
            if node.up:
                by_member[member_of.get(node.name, node.name)].append(node.name)
            else:
                found[node.name] = NoReply("down", "the node is down")
        data = self._encoded(scan)

        async def ask(member: str, names: Sequence[str]) -> None:
            replies = await self._through(member, HostRequest(nodes=tuple(names), data=data))
            for name, reply in zip(names, replies, strict=True):
                await checkpoint()
                found[name] = _inventory(reply)

        async with asyncio.TaskGroup() as tasks:
            for member, names in by_member.items():
                for start in range(0, len(names), NODES_MAX):
                    tasks.create_task(ask(member, names[start : start + NODES_MAX]))
        return found

    def _members_of(self, nodes: Sequence[Node]) -> dict[str, str]:
        """Skip the node table if all nodes are nearby, as in each node's periodic check."""
        nearby = dict.fromkeys(self.nearby() & {it.name for it in nodes}, self._services.name)
        reports = self._services.state_client.node_reports() if len(nearby) < len(nodes) else ()
        return {it.vitals.name: it.vitals.member or it.vitals.name for it in reports} | nearby

    def _encoded(self, request: Scan | Move) -> bytes:
        level = self._services.replica.state.level
        return msgspec.msgpack.encode(msgspec.structs.replace(request, level=level))

    async def _through(self, member: str, request: HostRequest) -> list[HostReply]:
        services = self._services
        if member == services.name:
            return await self.read_nearby(request)
        peer = services.replica.state.nodes.get(member)
        failure = HostReply(error="no connection to the node is known yet")
        if peer is not None and peer.http and services.peers is not None:
            try:
                return await services.peers.read_hosts(peer.http, request)
            except CronCordError as error:
                failure = HostReply(error=error.message)
        return [failure] * len(request.nodes)

    async def read_nearby(self, request: HostRequest) -> list[HostReply]:
        """Serve a `Scan`, also for other members."""

        async def read(node: str) -> HostReply:
            try:
                return HostReply(data=await self._ask_nearby(node, request.data, is_change=False))
            except CronCordError as error:
                return HostReply(error=error.message)

        return await asyncio.gather(*map(read, request.nodes))

    async def _ask_nearby(self, node: str, data: bytes, *, is_change: bool) -> bytes:
        services = self._services
        if node == services.name and self.own is not None:
            return await self.own.answer(data, is_change)
        if services.workers is None:
            raise Unreachable(f"{node} is not connected to {services.name}")
        seconds = (CHANGE_SECONDS if is_change else READ_SECONDS) + _TRANSIT_SECONDS
        worker = services.workers.connection_of(node)
        return await worker.ask_host(data, is_change=is_change, seconds=seconds)


def _inventory(reply: HostReply) -> Inventory | NoReply:
    if reply.error:
        return NoReply("unreachable", reply.error)
    try:
        return _decoded(reply.data, Inventory)
    except Unreachable as error:
        return NoReply("unreachable", error.message)


def _decoded(data: bytes, kind: type[T]) -> T:
    try:
        return msgspec.msgpack.decode(data, type=kind)
    except (ValueError, OverflowError, RecursionError) as error:
        raise Unreachable(f"the node's reply is invalid: {str(error)[:200]}") from None
