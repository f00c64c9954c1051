"""Who belongs to the cluster: invitations, machines that come in, nodes that go."""

import asyncio
import json
import shlex
from collections.abc import Callable, Iterable
from datetime import datetime, timedelta
from typing import Annotated, Final
from urllib.parse import urlsplit

import msgspec

from croncord import __version__
from croncord.addresses import is_loopback, split_address
from croncord.domain.fields import read_fields
from croncord.domain.model import JoinToken, Node, NodeRole, Value
from croncord.domain.preview import iso_utc
from croncord.domain.run import milliseconds
from croncord.domain.validation import name_errors
from croncord.errors import (
    ConfigError,
    Conflict,
    FieldError,
    Forbidden,
    Invalid,
    NotFound,
    NotReady,
    Unauthenticated,
)
from croncord.join_messages import Invitations, JoinAnswer, JoinRequest, OpenedRequest
from croncord.service.caller import Caller
from croncord.service.state_client import StateClient
from croncord.service.views import Json
from croncord.state.commands import AdmitNode, DrainNode, PutJoinToken, PutNode, RemoveNode
from croncord.state.worker_orders import is_worker, members_of

EXPIRES_SECONDS: Final = 3600
EXPIRES_SECONDS_MAX: Final = 7 * 86400
USES_MAX: Final = 100
URLS_SHOWN: Final = 3
REQUEST_WINDOW_SECONDS: Final = 300
"""How far off the clock of a machine that joins by the cluster secret may be."""
_NEW_TOKEN = "Create a new join token on a cluster member: croncord cluster join-token"  # noqa: S105 - a hint
_REMOVE_SECONDS: Final = 10.0
_LOOK_SECONDS: Final = 0.05
_ADDRESS_CHARACTERS_MAX = 300
_ANY_ADDRESS = {"0.0.0.0", "::"}  # noqa: S104 - refused here, not listened on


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
        drawn = self._inviting().make()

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
        return any(is_loopback(_host("raft", node.raft)) for node in self._members())

    def _members(self) -> list[Node]:
        state = self._state_client.state
        return [state.nodes[name] for name in members_of(state)]

    async def admit(self, body: bytes) -> bytes:
        """Let a machine in that proves itself; the answer is for it alone.

        Raises Unauthenticated, Conflict, Invalid, NoLeader.
        """
        inviting = self._inviting()
        await self._state_client.replica.barrier()
        tokens = self._state_client.state.join_tokens

        def key_of(token_id: str) -> str | None:
            token = tokens.get(token_id)
            return token.key if token else None

        opened = inviting.open(body, key_of)
        self._check_age(opened)
        self._check_role(opened)
        self._check(opened.request)
        wanted = opened.request
        old = self._state_client.state.nodes.get(wanted.name)
        try:
            role: NodeRole = await self._state_client.propose(
                lambda at: AdmitNode(
                    at=at,
                    by=f"join:{opened.token_id or 'secret'}",
                    name=wanted.name,
                    http=wanted.http,
                    raft=wanted.raft,
                    role=wanted.role,
                    token_id=opened.token_id,
                    request_sha256=opened.sha256,
                )
            )
        except Forbidden as refusal:
            raise Forbidden(refusal.message, hint=_NEW_TOKEN) from None
        except Conflict as refusal:
            raise Conflict(
                refusal.message,
                hint="Start the new node with a different --name, or stop and remove the old "
                "node first.",
            ) from None
        if old is not None and old.draining:
            await self._state_client.propose(
                lambda at: DrainNode(at=at, by=f"node:{old.name}", name=old.name, draining=True)
            )
        state = self._state_client.state
        nodes = [state.nodes[name] for name in sorted(members_of(state))]
        others = [node for node in nodes if node.name != wanted.name and not node.joining]
        answer = JoinAnswer(
            cluster_id=self._state_client.state.cluster_id,
            role=role,
            members={node.name: node.raft for node in others},
            urls=tuple(node.http for node in others),
            certificate_authority=self._authority(),
        )
        return inviting.seal(opened, answer)

    def _check_age(self, opened: OpenedRequest) -> None:
        token = self._state_client.state.join_tokens.get(opened.token_id)
        now = self._state_client.now()
        if token is not None and token.expires_at <= now:
            raise Unauthenticated(
                f"the join token expired on {iso_utc(token.expires_at)}",
                hint=_NEW_TOKEN,
            )
        if token is None and abs(opened.at_ms - milliseconds(now)) > REQUEST_WINDOW_SECONDS * 1000:
            raise Unauthenticated(
                "the new node's clock differs from the cluster's by more than "
                f"{REQUEST_WINDOW_SECONDS} seconds",
                hint="Correct the clock on the new node, then start the node again.",
            )

    def _check_role(self, opened: OpenedRequest) -> None:
        """Refuse a worker with the token of a member, and the other way round."""
        token = self._state_client.state.join_tokens.get(opened.token_id)
        role = "auto" if token is None else token.role
        is_worker = opened.request.role == "worker"
        if role != "auto" and is_worker != (role == "worker"):
            raise Forbidden(
                f"the join token is only valid for the {role} role",
                hint="Start the node without --role."
                if is_worker
                else "Start the node with --role worker.",
            )

    def _check(self, request: JoinRequest) -> None:
        """Refuse what could not work: names and addresses that nobody could use."""
        errors = list(name_errors(request.name))
        is_worker = request.role == "worker"
        errors += () if is_worker else _address_errors(request)
        if self._authority() and not (
            request.has_certificate if is_worker else request.http.startswith("https:")
        ):
            whose = f"--name {request.name} --host {_host('http', request.http) or request.name}"
            errors.append(
                FieldError(
                    "http",
                    "this cluster requires TLS; create a certificate with `croncord cluster "
                    f"init-tls {whose}` on the host that has the CA, then start the node with "
                    "--tls-cert and --tls-key",
                )
            )
        state = self._state_client.state
        if request.level < state.level:
            raise Forbidden(
                f"{request.name} runs CronCord {request.version}, which does not support cluster "
                f"feature level {state.level}",
                hint=f"Install CronCord {__version__} on {request.name}, then start the node "
                "again.",
            )
        others = [state.nodes[name] for name in members_of(state) if name != request.name]
        if not errors and not is_worker:
            errors += _reach_errors(request, others)
        if errors:
            raise Invalid(errors)
        status = self._state_client.replica.status()
        if request.name in status.members and request.name not in state.nodes:
            raise Conflict(
                f"{request.name} is still being removed",
                hint="Start the node again in a few seconds.",
            )
        taken = next((n.name for n in others if n.raft == request.raft and not is_worker), None)
        if taken is not None:
            raise Conflict(
                f"the Raft address {request.raft} is already used by {taken}",
                hint=f"Start the new node with a different --raft address, or remove {taken} "
                "first.",
            )

    def _inviting(self) -> Invitations:
        if self._invitations is None:
            raise Forbidden(
                "this node has no cluster secret, so other nodes cannot join it",
                hint="Start this node with --secret-file.",
            )
        return self._invitations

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


def _address_errors(request: JoinRequest) -> Iterable[FieldError]:
    for field, text in (("http", request.http), ("raft", request.raft)):
        host = _host(field, text)
        if len(text) > _ADDRESS_CHARACTERS_MAX or not host:
            yield FieldError(field, f"{text[:80]!r} is not a valid address")
        elif host in _ANY_ADDRESS:
            yield FieldError(
                field,
                f"other nodes cannot connect to the wildcard address {text}; set "
                f"--advertise-{field}",
            )


def _host(field: str, text: str) -> str:
    try:
        if field == "http":
            return urlsplit(text).hostname or ""
        return split_address(text, field)[0]
    except (ValueError, ConfigError):
        return ""


def _reach_errors(request: JoinRequest, others: list[Node]) -> Iterable[FieldError]:
    """Refuse to mix nodes that only their own machine can reach with others."""
    for field in ("http", "raft"):
        mine = is_loopback(_host(field, getattr(request, field)))
        for node in others:
            theirs = is_loopback(_host(field, getattr(node, field)))
            if mine and not theirs:
                yield FieldError(
                    field,
                    f"{getattr(request, field)} is not reachable from {node.name}; start the new "
                    f"node with --{field} set to an address that other hosts can reach",
                )
                break
            if theirs and not mine:
                yield FieldError(
                    field,
                    f"{node.name} listens on the loopback address {getattr(node, field)}; restart "
                    f"{node.name} with --{field} set to an address that other hosts can reach",
                )
                break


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
