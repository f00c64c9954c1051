# Replicated state: CONTRIBUTING.md says how to change it.
"""Join tokens and the admission of nodes."""

from collections.abc import Iterable
from typing import Never

import msgspec

from croncord.domain.model import Name
from croncord.domain.node_model import JoinToken, JoinUse, Node, NodeRole
from croncord.domain.workers import WorkerIdentity, WorkerKey, name_matches
from croncord.state.audit import labels_text
from croncord.state.cluster.nodes import ban_disk
from croncord.state.cluster.reservations import unassign_refused
from croncord.state.cluster.workers import note_exposed_secret, note_secrets, worker_policy
from croncord.state.command import AuditText, Command, Event, node_events
from croncord.state.state import ClusterState, Outcome, refuse
from croncord.text.timestamps import iso_utc

USES_KEPT = 100


class PutJoinToken(Command[JoinToken], frozen=True, kw_only=True, tag="PutJoinToken"):
    """Store a join token and prune the expired ones."""

    token: JoinToken

    def apply(self, state: ClusterState) -> Outcome[JoinToken]:
        """Store a join token and drop those that expired."""
        for key, token in list(state.join_tokens.items()):
            if token.expires_at <= self.at:
                del state.join_tokens[key]
        state.join_tokens[self.token.id] = self.token
        return Outcome(self.token)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        token = self.token
        until = iso_utc(self.token.expires_at)
        detail = (
            f"allowed uses {'unlimited' if token.is_reusable else token.uses_left}; role {token.role}; "
            f"expires {until}"
        )
        terms = {
            "name": token.name,
            "labels": labels_text(token.labels),
            "only for": ", ".join(token.only_for),
            "ephemeral": f"{token.ephemeral_seconds} s" if token.ephemeral_seconds else "",
        }
        detail += "".join(f"; {term} {value}" for term, value in terms.items() if value)
        return AuditText("node.invite", f"join-token:{token.id}", detail)


class RevokeJoinToken(Command[JoinToken], frozen=True, kw_only=True, tag="RevokeJoinToken"):
    """Delete a join token. The nodes that it admitted stay."""

    token_id: str

    def apply(self, state: ClusterState) -> Outcome[JoinToken]:
        token = state.join_tokens.pop(self.token_id, None)
        return Outcome(token) if token else refuse("not_found", "no such join token")

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText("join-token.revoke", f"join-token:{self.token_id}")


def drop_join_tokens_of(state: ClusterState, creator: str) -> None:
    """Delete the join tokens of a user or API token that is no longer an admin."""
    for token in [it for it in state.join_tokens.values() if it.created_by == creator]:
        del state.join_tokens[token.id]


class AdmitNode(Command[NodeRole], frozen=True, kw_only=True, tag="AdmitNode"):
    """Admit a node that presented a join token or, without one, the cluster secret.

    Repeating a request changes nothing. Rejected if a node with that name is up.
    """

    name: Name
    http: str
    raft: str
    role: NodeRole = "auto"
    token_id: str = ""
    request_sha256: str
    key: WorkerKey | None = None
    """The first key of a worker."""

    def apply(self, state: ClusterState) -> Outcome[NodeRole]:
        """Consume one use of the token and admit the node; the value is the role to request."""
        role = self.role
        token = None
        if self.token_id:
            token = state.join_tokens.get(self.token_id)
            if token is None or token.expires_at <= self.at:
                return refuse("forbidden", "the join token is invalid or has expired")
            role = self.role if token.role == "auto" else token.role
            is_repeated = any(use.request_sha256 == self.request_sha256 for use in token.uses)
            if is_repeated:
                return Outcome(role)
            if refusal := _refuse_if_used_up(token):
                return refusal
        old = state.nodes.get(self.name)
        if refusal := _refuse_admission(state, self, token, old):
            return refusal
        if old is not None and old.up and not old.joining:
            return refuse(
                "conflict",
                f"a node named {self.name!r} is already in the cluster and is running",
                "name",
            )
        if token is not None:
            self._use_token(state, token)
        self._add_node(state, role, token, old)
        return Outcome(role)

    def _use_token(self, state: ClusterState, token: JoinToken) -> None:
        use = JoinUse(name=self.name, request_sha256=self.request_sha256, at=self.at)
        state.join_tokens[token.id] = msgspec.structs.replace(
            token,
            uses_left=token.uses_left if token.is_reusable else token.uses_left - 1,
            uses=(*token.uses, use)[-USES_KEPT:],
        )

    def _add_node(
        self, state: ClusterState, role: NodeRole, token: JoinToken | None, old: Node | None
    ) -> None:
        """Store the node as joining. It replaces `old`, the previous node of that name."""
        if old is not None:
            ban_disk(state, old, self, has_deregistered=bool(old.ephemeral_seconds))
        node = Node(
            name=self.name,
            http=self.http,
            raft=self.raft,
            role=role,
            up=False,
            joining=True,
            joined_at=self.at,
            changed_at=self.at,
        )
        node = _with_terms(node, token, old)
        state.nodes[node.name] = node
        _put_identity(state, self)
        unassign_refused(state, state.runs_of_node(node.name))
        for run in state.runs_of_node(node.name):  # the previous node of that name left them
            note_secrets(state, run)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText(
            "node.admit",
            f"node:{self.name}",
            f"{self.http or self.role}; by {f'token {self.token_id}' if self.token_id else 'the cluster secret'}",
        )

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return node_events(self.name)


def _refuse_admission(
    state: ClusterState, command: AdmitNode, token: JoinToken | None, old: Node | None
) -> Outcome[Never] | None:
    """Check that the node may join under its name. Replacing a node needs a token for that name."""
    if token is None:
        if command.role == "worker" and worker_policy(state).requires_keys:
            return refuse("forbidden", "this cluster admits workers only with a join token")
        return None
    if not name_matches(token.name, command.name):
        return refuse("forbidden", f"the join token is only valid for the name {token.name}")
    if old is None or token.name == command.name:
        return None
    if old.up and not old.joining:  # the caller rejects this as a conflict
        return None
    # A node may use its own token again if it has not finished joining, or is an ephemeral worker.
    if old.join_token == token.id and (old.joining or old.ephemeral_seconds):
        return None
    return refuse(
        "forbidden",
        f"a node named {command.name!r} exists, and the join token was not created for that name",
        "name",
    )


def _with_terms(node: Node, token: JoinToken | None, old: Node | None) -> Node:
    """Return a new node with what its token prescribes. A replacement keeps the reservation."""
    node = msgspec.structs.replace(node, only_for=old.only_for if old else ())
    if token is None:
        return node
    return msgspec.structs.replace(
        node,
        join_token=token.id,
        labels=token.labels,
        has_assigned_labels=bool(token.labels),
        only_for=token.only_for or node.only_for,
        ephemeral_seconds=token.ephemeral_seconds,
    )


def _put_identity(state: ClusterState, command: AdmitNode) -> None:
    state.workers.pop(command.name, None)
    if command.key is None:
        return
    state.workers[command.name] = WorkerIdentity(
        name=command.name,
        current=command.key,
        join_request=command.request_sha256,
        had_cluster_secret=not command.token_id,
    )
    if not command.token_id:
        note_exposed_secret(state, command.key.key_id)


def _refuse_if_used_up(token: JoinToken) -> Outcome[Never] | None:
    if token.uses_left > 0:
        return None
    last = token.uses[-1] if token.uses else None
    by = f" by {last.name}" if last else ""
    return refuse("forbidden", f"the join token was already used{by}")
