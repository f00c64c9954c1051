"""Join tokens, and the commands and settings that use them."""

import json
import shlex
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from itertools import count
from typing import Final
from urllib.parse import urlsplit

import msgspec

from croncord.domain.jobs.validation import name_errors
from croncord.domain.node_model import JoinToken, Node, NodeRole
from croncord.errors import FieldError, Invalid, NotFound
from croncord.net.addresses import is_loopback, split_address
from croncord.operations import Input
from croncord.operations.join_tokens import (
    CREATE_JOIN_TOKEN,
    LIST_JOIN_TOKENS,
    REVOKE_JOIN_TOKEN,
    JoinTokenAnswer,
    JoinTokenCreation,
    JoinTokenList,
    JoinTokenRef,
    JoinTokenView,
    NewJoinToken,
    ReplacedNodeView,
)
from croncord.protocol.join import WORKER_TOKEN_ID, Invitations, ca_fingerprint
from croncord.service.auth.rbac import Caller
from croncord.service.cluster.admission import host_of, inviting
from croncord.service.cluster.worker_token import cannot_revoke
from croncord.service.implements import implements
from croncord.service.state_client import StateClient
from croncord.state.cluster.former_nodes import FormerNode, former_node
from croncord.state.cluster.join_tokens import PutJoinToken, RevokeJoinToken
from croncord.state.cluster.worker_orders import members_of
from croncord.text.timestamps import iso_utc

EXPIRES_SECONDS_MAX: Final = 7 * 86400
"""For a token that is not reusable."""
URLS_SHOWN: Final = 3


def token_view(token: JoinToken) -> JoinTokenView:
    return JoinTokenView(
        id=token.id,
        role=token.role,
        name=token.name or None,
        labels=token.labels,
        only_for=token.only_for,
        reusable=token.is_reusable,
        ephemeral_seconds=token.ephemeral_seconds,
        uses_left=None if token.is_reusable else token.uses_left,
        used_by=[use.name for use in token.uses],
        created_by=token.created_by,
        created_at=iso_utc(token.created_at),
        expires_at=iso_utc(token.expires_at),
    )


class JoinTokenService:
    """Manages join tokens."""

    def __init__(
        self,
        state_client: StateClient,
        name: str,
        invitations: Invitations | None,
        authority: Callable[[], str],
        *,
        tls_auto: bool,
        no_tls: bool,
    ) -> None:
        """`invitations` is None on a node without a cluster secret. `authority` returns the CA."""
        self._state_client = state_client
        self._name = name
        self._invitations = invitations
        self._authority = authority
        self._tls_auto = tls_auto
        self._no_tls = no_tls

    @implements(CREATE_JOIN_TOKEN)
    async def create(self, caller: Caller, given: JoinTokenCreation) -> JoinTokenAnswer:
        """Create a join token. Only this response contains its value. Raises Invalid."""
        caller.require("admin")
        wanted = given.body
        if errors := list(_errors(wanted)):
            raise Invalid(errors)
        drawn = inviting(self._invitations).make()
        state = await self._state_client.read()
        former = former_node(state, wanted.name) if wanted.name and not wanted.is_for_pool else None
        if former:
            wanted = _with_defaults_of(former, wanted)

        def command(at: datetime) -> PutJoinToken:
            token = JoinToken(
                id=drawn.id,
                key=drawn.key,
                role="worker" if wanted.is_for_workers else wanted.role,
                uses_left=wanted.uses,
                is_reusable=wanted.reusable,
                name=wanted.name or "",
                labels=wanted.labels,
                only_for=tuple(dict.fromkeys(wanted.only_for)),
                ephemeral_seconds=wanted.ephemeral_seconds,
                expires_at=at + timedelta(seconds=wanted.expires_seconds),
                created_at=at,
                created_by=caller.name,
            )
            return PutJoinToken(at=at, by=caller.name, token=token)

        token: JoinToken = await self._state_client.propose(command, draws_secret=True)
        pins_ca = self._tls_auto and bool(self._authority())
        value = f"{drawn.token}.{ca_fingerprint(self._authority())}" if pins_ca else drawn.token
        replaced = _replaced_view(former, state.nodes.get(token.name)) if former else None
        role = _role_option(token, wanted, former)
        return JoinTokenAnswer(
            **msgspec.structs.asdict(token_view(token)),
            token=value,
            pins_ca=pins_ca,
            uses=token.uses_left,
            join_command=self._join_command(value, token, role, replaced),
            command=self._command(value, token, role),
            settings=self._settings(value, token, role),
            replaces=replaced,
        )

    @implements(LIST_JOIN_TOKENS)
    async def unexpired(self, caller: Caller, _given: Input) -> JoinTokenList:
        """Return the tokens that have not expired, newest first."""
        caller.require("admin")
        state = await self._state_client.read()
        now = self._state_client.now()
        tokens = [token for token in state.join_tokens.values() if token.expires_at > now]
        tokens.sort(key=lambda token: (token.created_at, token.id), reverse=True)
        return JoinTokenList(items=[token_view(token) for token in tokens])

    @implements(REVOKE_JOIN_TOKEN)
    async def revoke(self, caller: Caller, given: JoinTokenRef) -> None:
        """Delete a token. The nodes that it admitted stay. Raises NotFound, Conflict."""
        caller.require("admin")
        state = await self._state_client.read()
        if self._state_client.original_outcome(RevokeJoinToken):
            return
        if given.id == WORKER_TOKEN_ID and inviting(self._invitations).has_worker_token():
            raise cannot_revoke()
        if given.id not in state.join_tokens:
            # The id is not repeated: it could be a whole token that was pasted by mistake.
            raise NotFound(
                "no such join token", hint="List their IDs with `croncord cluster join-tokens`."
            )
        await self._state_client.propose(
            lambda at: RevokeJoinToken(at=at, by=caller.name, token_id=given.id)
        )

    def _join_command(
        self, value: str, token: JoinToken, role: NodeRole | None, replaced: ReplacedNodeView | None
    ) -> str:
        if self._is_on_one_machine():
            return ""
        arguments = ["croncord", "join", *self._urls(), "--token", value]
        if self._needs_certificate(token):
            arguments += ["--tls-cert", "cert.pem", "--tls-key", "key.pem"]
        if self._no_tls and token.role != "worker":
            arguments.append("--no-tls")
        if role:
            arguments += ["--role", role]
        if name := _exact_name(token):
            arguments += ["--name", name]
        if replaced and replaced.service_user:
            arguments += ["--run-as", replaced.service_user]
        # On the host of a running node, the command must remain safe to repeat.
        if replaced and not replaced.is_up:
            arguments.append("--replace-data")
        return shlex.join(arguments)

    def _command(self, value: str, token: JoinToken, role: NodeRole | None) -> str:
        arguments = ["croncord", "serve"]
        for url in self._urls():
            arguments += ["--join", url]
        if self._needs_certificate(token):
            arguments += ["--tls-cert", "cert.pem", "--tls-key", "key.pem"]
        if role := _role_setting(token, role):
            arguments += ["--role", role]
        if self._tls_auto and token.role != "worker":
            arguments.append("--tls-auto")
        if self._no_tls and token.role != "worker":
            arguments.append("--no-tls")
        if self._is_on_one_machine():
            arguments += self._options_beside_members(token)
        elif name := _exact_name(token):
            arguments += ["--name", name]
        return f"CRONCORD_JOIN_TOKEN={value} {shlex.join(arguments)}"

    def _settings(self, value: str, token: JoinToken, role: NodeRole | None) -> str:
        if self._is_on_one_machine():
            return ""
        lines = [f"join = {json.dumps(self._urls())}", f'join_token = "{value}"']
        if self._needs_certificate(token):
            lines += [f'tls_{name} = "/etc/croncord/{name}.pem"' for name in ("cert", "key")]
        if role := _role_setting(token, role):
            lines.append(f'role = "{role}"')
        if self._tls_auto and token.role != "worker":
            lines.append("tls_auto = true")
        if self._no_tls and token.role != "worker":
            lines.append("no_tls = true")
        if name := _exact_name(token):
            lines.append(f"name = {json.dumps(name, ensure_ascii=False)}")
        return "\n".join(lines)

    def _needs_certificate(self, token: JoinToken) -> bool:
        is_provided = token.role == "worker" or self._tls_auto
        return bool(self._authority()) and not is_provided

    def _options_beside_members(self, token: JoinToken) -> list[str]:
        """Return a free name, data directory and ports for another node on the members' machine."""
        nodes = self._state_client.state.nodes
        names = ((token.name or "node-*").replace("*", str(n)) for n in count(len(nodes) + 1))
        name = _exact_name(token) or next(name for name in names if name not in nodes)
        options = ["--name", name, "--data-dir", name]
        if token.role == "worker":
            return options
        used = {split_address(node.raft, "raft")[1] for node in self._members()}
        used |= {urlsplit(node.http).port or 0 for node in self._members()}
        port = max(used) + 1
        return [*options, "--http", f"127.0.0.1:{port}", "--raft", f"127.0.0.1:{port + 1}"]

    def _urls(self) -> list[str]:
        """Return the URLs of some members, this one first."""
        members = sorted(
            self._members(), key=lambda node: (node.name != self._name, not node.up, node.name)
        )
        return [node.http for node in members[:URLS_SHOWN]]

    def _is_on_one_machine(self) -> bool:
        return any(is_loopback(host_of("raft", node.raft)) for node in self._members())

    def _members(self) -> list[Node]:
        state = self._state_client.state
        return [state.nodes[name] for name in members_of(state)]


def _with_defaults_of(former: FormerNode, wanted: NewJoinToken) -> NewJoinToken:
    """Return the request with the terms of the node that it replaces, where it has none.

    A member's role is not fixed by the token, so that `join --role` can still choose another.
    """
    wanted = msgspec.structs.replace(wanted, only_for=wanted.only_for or former.only_for)
    stays_worker = wanted.role == "worker" or (wanted.role == "auto" and wanted.keeps_role)
    if former.role != "worker" or not stays_worker:
        return wanted
    labels = wanted.labels or former.assigned_labels
    return msgspec.structs.replace(wanted, role="worker", labels=labels)


def _replaced_view(former: FormerNode, listed: Node | None) -> ReplacedNodeView:
    return ReplacedNodeView(
        role=former.role,
        service_user=former.service_user or None,
        is_up=listed is not None and listed.up,
    )


def _role_option(
    token: JoinToken, wanted: NewJoinToken, former: FormerNode | None
) -> NodeRole | None:
    """Return the `--role` of the join command, if it needs one."""
    if token.role != "auto":
        return token.role
    if wanted.keeps_role is False:  # otherwise the host of a worker would join as one again
        return "auto"
    return former.role if wanted.keeps_role and former and former.role != "auto" else None


def _role_setting(token: JoinToken, option: NodeRole | None) -> NodeRole | None:
    """Return the `role` that `serve` needs. A voter or observer gets that of its token anyway."""
    return option if token.role in ("auto", "worker") else None


def _exact_name(token: JoinToken) -> str:
    return "" if "*" in token.name else token.name


def _errors(wanted: NewJoinToken) -> Iterator[FieldError]:
    if wanted.name is not None:
        yield from name_errors(wanted.name)
        if wanted.name.count("*") > 1:
            yield FieldError("name", "must be a node name, or a pattern with one `*`")
    if wanted.is_for_workers and wanted.role not in ("auto", "worker"):
        yield FieldError(
            "role",
            f"must be worker, not {wanted.role}, for a token that is reusable, is ephemeral or "
            "assigns labels",
        )
    if wanted.reusable and wanted.uses != 1:
        yield FieldError("uses", "cannot be set for a reusable token, which has no limit")
    if not wanted.reusable and wanted.expires_seconds > EXPIRES_SECONDS_MAX:
        yield FieldError(
            "expires_seconds",
            f"must be at most {EXPIRES_SECONDS_MAX} (7 days), unless the token is reusable",
        )
