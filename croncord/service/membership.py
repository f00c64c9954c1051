"""Cluster membership: join tokens, and the removal of nodes."""

import asyncio
import json
import shlex
from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Annotated, Final
from urllib.parse import urlsplit

import msgspec

from croncord.addresses import is_loopback, split_address
from croncord.domain.fields import read_fields
from croncord.domain.model import JoinToken, Node, NodeRole, Value
from croncord.domain.preview import iso_utc
from croncord.errors import (
    Conflict,
    NotFound,
    NotReady,
)
from croncord.join_messages import Invitations
from croncord.service.admission import host_of, inviting
from croncord.service.caller import Caller
from croncord.service.state_client import StateClient
from croncord.service.views import Json
from croncord.state.commands import PutJoinToken, PutNode, RemoveNode
from croncord.state.worker_orders import is_worker, members_of

EXPIRES_SECONDS: Final = 3600
EXPIRES_SECONDS_MAX: Final = 7 * 86400
USES_MAX: Final = 100
URLS_SHOWN: Final = 3
_REMOVE_SECONDS: Final = 10.0
_LOOK_SECONDS: Final = 0.05


class NewJoinToken(Value, frozen=True, kw_only=True):
    """Request to create a join token, which lets new nodes join the cluster."""

    expires_seconds: Annotated[int, msgspec.Meta(ge=1, le=EXPIRES_SECONDS_MAX)] = EXPIRES_SECONDS
    uses: Annotated[int, msgspec.Meta(ge=1, le=USES_MAX)] = 1
    role: NodeRole = "auto"


class MembershipService:
    """Lets machines in and out."""

    def __init__(
        self,
        state_client: StateClient,
        name: str,
        invitations: Invitations | None,
        authority: Callable[[], str] = str,
    ) -> None:
        """Take what seals the secret; None on a node that has none, which lets nobody in.

        `authority` is told to those who are let in.
        """
        self._authority = authority
        self._state_client = state_client
        self._name = name
        self._invitations = invitations

    # Coming in

    async def create_join_token(self, caller: Caller, fields: Json) -> Json:
        """Make a join token; it is in this answer and nowhere else, with the command to use it."""
        caller.require("admin")
        wanted = read_fields(NewJoinToken, fields)
        drawn = inviting(self._invitations).make()

        def command(at: datetime) -> PutJoinToken:
            token = JoinToken(
                id=drawn.id,
                key=drawn.key,
                role=wanted.role,
                uses_left=wanted.uses,
                expires_at=at + timedelta(seconds=wanted.expires_seconds),
                created_at=at,
                created_by=caller.name,
            )
            return PutJoinToken(at=at, by=caller.name, token=token)

        token: JoinToken = await self._state_client.propose(command, draws_secret=True)
        return {
            "token": drawn.token,
            "role": token.role,
            "uses": token.uses_left,
            "expires_at": iso_utc(token.expires_at),
            "command": self._command(drawn.token, token.role),
            "settings": self._settings(drawn.token, token.role),
        }

    def _command(self, token: str, role: NodeRole) -> str:
        """Return the whole command line for the new machine."""
        joins = [f"--join {shlex.quote(url)}" for url in self._urls()]
        words = [f"CRONCORD_JOIN_TOKEN={token}", "croncord", "serve", *joins]
        if self._authority():
            words.append("--tls-cert cert.pem --tls-key key.pem")
        if role == "worker":
            words.append("--role worker")
        if self._is_on_one_machine():
            names = {*self._state_client.state.nodes}
            words += _beside(self._members(), names, has_address=role != "worker")
        return " ".join(words)

    def _settings(self, token: str, role: NodeRole) -> str:
        """Return what the settings of the new machine's package need; nothing where it reaches no node."""
        if self._is_on_one_machine():
            return ""
        lines = [f"join = {json.dumps(self._urls())}", f'join_token = "{token}"']
        if self._authority():
            lines += [f'tls_{name} = "/etc/croncord/{name}.pem"' for name in ("cert", "key")]
        if role == "worker":
            lines.append('role = "worker"')
        return "\n".join(lines)

    def _urls(self) -> list[str]:
        """Return some members that a new machine can ask, this one first."""
        first = sorted(
            self._members(), key=lambda node: (node.name != self._name, not node.up, node.name)
        )
        return [node.http for node in first[:URLS_SHOWN]]

    def _is_on_one_machine(self) -> bool:
        return any(is_loopback(host_of("raft", node.raft)) for node in self._members())

    def _members(self) -> list[Node]:
        state = self._state_client.state
        return [state.nodes[name] for name in members_of(state)]

    # Going

    async def remove(self, caller: Caller, name: str, *, force: bool = False) -> None:
        """Take a node out of the cluster for good; returns when it counts nowhere any more.

        Raises NotFound, Conflict when it has runs in hand or the others would be no majority, and
        NotReady when it is agreed and not in effect yet.
        """
        caller.require("admin")
        agreed = await self._state_client.read()
        replica = self._state_client.replica
        if name not in agreed.nodes and name not in replica.status().members:
            raise NotFound(
                f"node {name[:128]!r} not found", hint="List nodes with `croncord node list`."
            )
        self._check_majority_without(name)
        if name in agreed.nodes:
            await self._state_client.propose(
                lambda at: RemoveNode(at=at, by=caller.name, name=name, force=force)
            )
        clock = self._state_client.clock
        give_up_at = clock.monotonic() + _REMOVE_SECONDS
        while name in replica.status().members and not replica.status().is_expelled:
            if clock.monotonic() > give_up_at:
                raise NotReady(
                    f"the removal of {name} is not complete: the node still counts as a voter",
                    hint="The removal completes as soon as a quorum of the remaining voters is "
                    "reachable.",
                )
            await asyncio.sleep(_LOOK_SECONDS)

    def check_may_leave(self) -> None:
        """Raise Conflict when the others would be no majority without this node."""
        self._check_majority_without(self._name)

    async def become_worker(self, disk: str) -> None:
        """Have this node's name be that of a worker whose directory has the name `disk`.

        Its runs stay its own. The voters let go of this node, which learns that like one that is removed.
        Raises Conflict when the others would be no majority.
        """
        node = (await self._state_client.read()).nodes[self._name]
        if is_worker(node):
            return
        self.check_may_leave()

        def command(at: datetime) -> PutNode:
            worker = msgspec.structs.replace(
                node, role="worker", disk=disk, http="", raft="", changed_at=at
            )
            return PutNode(at=at, by=f"node:{self._name}", node=worker)

        await self._state_client.propose(command)

    def _check_majority_without(self, name: str) -> None:
        status, nodes = self._state_client.replica.status(), self._state_client.state.nodes
        rest = [member for member in status.members if member != name]
        if name not in status.members:
            return
        if not rest:
            raise Conflict(
                f"{name} is the only voter in the cluster",
                hint="Add another node first: croncord cluster join-token",
            )
        answering = [member for member in rest if member not in nodes or nodes[member].up]
        if 2 * len(answering) <= len(rest):
            silent = ", ".join(sorted(set(rest) - set(answering)))
            raise Conflict(
                f"removing {name} would lose quorum: only {len(answering)} of the {len(rest)} "
                "remaining voters would be reachable",
                hint=f"First restart or remove the unreachable voters: {silent}.",
            )


def _beside(nodes: list[Node], names: set[str], *, has_address: bool) -> list[str]:
    """Return what a further node on the same machine needs of its own."""
    used = {split_address(node.raft, "raft")[1] for node in nodes}
    used |= {urlsplit(node.http).port or 0 for node in nodes}
    port = max(used) + 1
    number = len(names) + 1
    while f"node-{number}" in names:
        number += 1
    name = f"node-{number}"
    own = [f"--name {name} --data-dir {name}"]
    return [*own, f"--http 127.0.0.1:{port} --raft 127.0.0.1:{port + 1}"] if has_address else own
