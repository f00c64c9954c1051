"""Admission of new nodes that authenticate with a join token or the cluster secret."""

from collections.abc import Callable, Iterable
from typing import Final
from urllib.parse import urlsplit

import msgspec

from croncord import __version__
from croncord.domain.jobs.validation import name_errors
from croncord.domain.node_model import JoinToken, Node, NodeRole
from croncord.domain.runs.record import milliseconds
from croncord.errors import (
    ConfigError,
    Conflict,
    FieldError,
    Forbidden,
    Invalid,
    NotReady,
    Unauthenticated,
)
from croncord.net.addresses import is_loopback, is_wildcard, split_address
from croncord.protocol.join import (
    WORKER_TOKEN_ID,
    Invitations,
    JoinAnswer,
    JoinRequest,
    OpenedRequest,
    OwnKey,
)
from croncord.service.cluster.worker_keys import WorkerKeys
from croncord.service.cluster.worker_token import prepare_admission
from croncord.service.state_client import StateClient
from croncord.state.cluster.former_nodes import FormerNode, adopted_count, former_node
from croncord.state.cluster.join_tokens import AdmitNode
from croncord.state.cluster.nodes import DrainNode
from croncord.state.cluster.worker_orders import members_of
from croncord.state.cluster.workers import identity_of
from croncord.text.timestamps import iso_utc

REQUEST_WINDOW_SECONDS: Final = 300
"""Maximum clock skew of a node that joins with the cluster secret. It limits replays of a request."""
_NEW_TOKEN = "Create a new join token on a cluster member: croncord cluster join-token"  # noqa: S105 - a hint
_ADDRESS_CHARACTERS_MAX = 300


def inviting(invitations: Invitations | None) -> Invitations:
    """Return `invitations`. Raises Forbidden on a node without a cluster secret."""
    if invitations is None:
        raise Forbidden(
            "this node has no cluster secret, so other nodes cannot join it",
            hint="Start this node with --secret-file.",
        )
    return invitations


class AdmissionService:
    """Handles join requests."""

    def __init__(
        self,
        state_client: StateClient,
        invitations: Invitations | None,
        keys: WorkerKeys | None,
        authority: Callable[[], str],
        ca_with_key: Callable[[], str],
        *,
        abandoned: Callable[[], Iterable[str]],
    ) -> None:
        """Store the dependencies. `authority` returns the CA certificate if TLS is required.

        `ca_with_key` returns an empty string unless this node has automatic TLS. `abandoned`
        returns the members that this node has yet to remove after `cluster recover`.
        """
        self._abandoned = abandoned
        self._ca_with_key = ca_with_key
        self._state_client = state_client
        self._invitations = invitations
        self._keys = keys
        self._authority = authority

    async def admit(self, body: bytes) -> bytes:
        """Authenticate and admit a node. Only that node can decrypt the response.

        Raises Unauthenticated, Forbidden, Conflict, Invalid, NoLeader, NotReady.
        """
        invitations = inviting(self._invitations)
        await self._state_client.replica.barrier()
        # A new or restored node leads before it has registered, so the response would name no member.
        if all(it.joining for it in self._state_client.state.nodes.values()):
            raise NotReady("this node is still starting")
        tokens = self._state_client.state.join_tokens

        def key_of(token_id: str) -> str | None:
            token = tokens.get(token_id)
            return token.key if token else None

        opened = invitations.open(body, key_of)
        former = self._replaced_by(opened)
        opened = self._with_role(opened, former)
        if opened.token_id == WORKER_TOKEN_ID:
            await prepare_admission(self._state_client, opened.request)
        self._check_age(opened)
        self._check_role(opened)
        self._check_request(opened.request)
        request = opened.request
        keys = None
        if request.role == "worker":
            keys = self._keys
            assert keys, "a node with a cluster secret has a vault"
        role = await self._add_node(opened, keys)

        state = self._state_client.state
        nodes = [state.nodes[name] for name in sorted(members_of(state))]
        others = [node for node in nodes if node.name != request.name and not node.joining]
        token = tokens.get(opened.token_id)
        answer = JoinAnswer(
            cluster_id=state.cluster_id,
            role=role,
            members={node.name: node.raft for node in others},
            urls=tuple(node.http for node in others),
            certificate_authority=self._authority(),
            worker_key=self._first_key(keys, opened) if keys else None,
            ca_with_key=self._ca_with_key() if request.tls_auto and role != "worker" else "",
            is_ephemeral=token is not None and token.ephemeral_seconds > 0,
            adopted_entries=adopted_count(state, request.name),
        )
        return invitations.seal(opened, answer)

    async def _add_node(self, opened: OpenedRequest, keys: WorkerKeys | None) -> NodeRole:
        """Commit the admission, and return the node's role. Raises Forbidden, Conflict.

        A node that replaces a drained one of the same name is drained too.
        """
        request = opened.request
        old = self._state_client.state.nodes.get(request.name)
        try:
            role: NodeRole = await self._state_client.propose(
                lambda at: AdmitNode(
                    at=at,
                    by=f"join:{opened.token_id or 'secret'}",
                    name=request.name,
                    http=request.http,
                    raft=request.raft,
                    role=request.role,
                    token_id=opened.token_id,
                    request_sha256=opened.sha256,
                    key=keys.generate(request.name) if keys else None,
                )
            )
        except Forbidden as refusal:
            hint = _hint_after_refusal(opened, is_name_taken=old is not None)
            raise Forbidden(refusal.message, hint=hint) from None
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
        return role

    def _replaced_by(self, opened: OpenedRequest) -> FormerNode | None:
        """Return the node that a request replaces. The workers of a pool replace none."""
        state = self._state_client.state
        token = state.join_tokens.get(opened.token_id)
        is_for_pool = token is not None and (token.is_reusable or token.ephemeral_seconds > 0)
        if is_for_pool or opened.token_id == WORKER_TOKEN_ID:
            return None
        return former_node(state, opened.request.name)

    def _with_role(self, opened: OpenedRequest, former: FormerNode | None) -> OpenedRequest:
        token = self._state_client.state.join_tokens.get(opened.token_id)
        if token is None:
            return opened
        role = _requested_role(opened.request, token, former)
        request = msgspec.structs.replace(opened.request, role=role)
        if role == "worker":
            request = msgspec.structs.replace(request, http="", raft="")
        return msgspec.structs.replace(opened, request=request)

    def _first_key(self, keys: WorkerKeys, opened: OpenedRequest) -> OwnKey:
        """Return the key that was issued for this request, which may be a retry."""
        name = opened.request.name
        identity = identity_of(self._state_client.state, name)
        if identity.current is None or identity.join_request != opened.sha256:
            raise Forbidden("the join request was already used", hint=_NEW_TOKEN)
        return keys.decrypt(name, identity.current)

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
        """Reject a worker with a member's token, and vice versa."""
        token = self._state_client.state.join_tokens.get(opened.token_id)
        role = "auto" if token is None else token.role
        is_worker = opened.request.role == "worker"
        if role != "auto" and is_worker != (role == "worker"):
            if is_worker:
                hint = "Start the node without --role."
            else:
                hint = (
                    "Start the node with --role worker, or create a join token for a member "
                    "with --role auto."
                )
            raise Forbidden(f"the join token is only valid for the {role} role", hint=hint)

    def _check_request(self, request: JoinRequest) -> None:
        """Reject an unusable name, address, TLS setup or feature level.

        `AdmitNode` checks what can change until the commit, such as whether the name is taken.
        """
        is_member = request.role != "worker"
        errors = list(name_errors(request.name))
        if is_member:
            errors += _address_errors(request)
        errors += self._tls_errors(request)
        state = self._state_client.state
        if request.level < state.level:  # reported first, because no setting can fix it
            raise Forbidden(
                f"{request.name} runs CronCord {request.version}, which does not support cluster "
                f"feature level {state.level}",
                hint=f"Install CronCord {__version__} on {request.name}, then start the node "
                "again.",
            )
        others = [state.nodes[name] for name in members_of(state) if name != request.name]
        if is_member and not errors:
            errors += _loopback_errors(request, others)
        if errors:
            raise Invalid(errors)
        if self._is_being_removed(request.name):
            raise Conflict(
                f"{request.name} is still being removed",
                hint="Start the node again in a few seconds.",
            )
        if is_member:
            _check_raft_address_is_free(request, others)

    def _tls_errors(self, request: JoinRequest) -> Iterable[FieldError]:
        is_member = request.role != "worker"
        if is_member and request.tls_auto and not self._ca_with_key():
            yield FieldError(
                "tls_auto",
                "this cluster does not issue certificates automatically; join without "
                "--tls-auto, and pass --tls-cert and --tls-key if the cluster uses TLS, or else --no-tls",
            )
        # A worker gets a key instead of a certificate.
        if not self._authority() or not is_member or request.http.startswith("https:"):
            return
        options = f"--name {request.name} --host {host_of('http', request.http) or request.name}"
        if self._ca_with_key():
            remedy = "join with the whole token, and add --tls-auto if you use `croncord serve`"
        else:
            remedy = (
                f"create a certificate with `croncord cluster init-tls {options}` on the host "
                "that has the CA, then start the node with --tls-cert and --tls-key"
            )
        yield FieldError("http", f"this cluster requires TLS; {remedy}")

    def _is_being_removed(self, name: str) -> bool:
        """Whether Raft still lists a removed node, or `cluster recover` has yet to remove it."""
        voters = self._state_client.replica.status().members
        if name in voters and name not in self._state_client.state.nodes:
            return True
        return name in self._abandoned()


def _requested_role(request: JoinRequest, token: JoinToken, former: FormerNode | None) -> NodeRole:
    """Return the role of a request, which may leave it to the token and to the replaced node."""
    if token.role == "worker" and request.accepts_worker_role:
        return "worker"
    if token.role != "auto" or not request.inherits_role:
        return request.role
    if request.was_worker:
        return "worker"
    # A token for this name was created with the former role, or with one that the user chose.
    if former is None or token.name == request.name:
        return request.role
    return former.role


def _hint_after_refusal(opened: OpenedRequest, *, is_name_taken: bool) -> str:
    """Say how to get a credential that admits the node."""
    name = opened.request.name
    if is_name_taken and opened.token_id == WORKER_TOKEN_ID:
        return f"Start the worker with a different --name, or remove {name} first."
    hint = _NEW_TOKEN
    if opened.request.role == "worker":
        hint += " --role worker"
    if is_name_taken:
        hint += f" --name {name}"
    if not opened.token_id:  # it has used the cluster secret
        hint += ". Start the worker without --secret-file, which takes precedence over a token."
    return hint


def _check_raft_address_is_free(request: JoinRequest, others: list[Node]) -> None:
    for node in others:
        if node.raft == request.raft:
            raise Conflict(
                f"the Raft address {request.raft} is already used by {node.name}",
                hint=f"Start the new node with a different --raft address, or remove {node.name} "
                "first.",
            )


def _address_errors(request: JoinRequest) -> Iterable[FieldError]:
    for field, text in (("http", request.http), ("raft", request.raft)):
        host = host_of(field, text)
        if len(text) > _ADDRESS_CHARACTERS_MAX or not host:
            yield FieldError(field, f"{text[:80]!r} is not a valid address")
        elif is_wildcard(host):
            yield FieldError(
                field,
                f"other nodes cannot connect to the wildcard address {text}; set "
                f"--advertise-{field}",
            )


def host_of(field: str, text: str) -> str:
    """Return the host of an `http` or `raft` address; empty if it is invalid."""
    try:
        if field == "http":
            return urlsplit(text).hostname or ""
        return split_address(text, field)[0]
    except (ValueError, ConfigError):
        return ""


def _loopback_errors(request: JoinRequest, others: list[Node]) -> Iterable[FieldError]:
    """Yield errors for a mix of loopback and non-loopback addresses in the cluster."""
    for field in ("http", "raft"):
        mine = is_loopback(host_of(field, getattr(request, field)))
        for node in others:
            theirs = is_loopback(host_of(field, getattr(node, field)))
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
