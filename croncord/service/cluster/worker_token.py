"""The worker token: a reusable join token for ephemeral workers, from the members' `worker_token_file`.

Each member verifies the token with its own file. The replicated state has only a record with the
terms of admission, which has no key and therefore admits no node by itself.

The token never crosses the network. From its first use, the audit log and the list of join tokens show
the record as `worker-token-file`, with an expiry in the year 2200. A worker cannot take another node's
name, except that of an unreserved worker of this token that is down.
"""

from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from typing import Final

import msgspec

from croncord.domain.node_model import JoinToken, Node
from croncord.errors import Conflict, Forbidden
from croncord.protocol.join import EPHEMERAL_SECONDS, WORKER_TOKEN_ID, JoinRequest
from croncord.service.state_client import StateClient
from croncord.state.cluster.join_tokens import PutJoinToken
from croncord.state.state import ClusterState

_NEVER: Final = datetime(2200, 1, 1, tzinfo=UTC)


async def prepare_admission(state_client: StateClient, request: JoinRequest) -> None:
    """Check a request with a valid worker token, and store the token's record if there is none.

    Raises Forbidden, Conflict, NotReady.
    """
    state = state_client.state
    if request.role != "worker":
        raise Forbidden(
            "the token of worker_token_file is only valid for the worker role",
            hint="Start the node with --role worker, or create a join token for a member.",
        )
    old = state.nodes.get(request.name)
    if old is not None and old.only_for and old.join_token == WORKER_TOKEN_ID:
        raise Conflict(
            f"{old.name} is reserved, so the token of worker_token_file cannot replace it",
            hint=f"Use a different --name, or run `croncord node remove {old.name}` first.",
        )
    if WORKER_TOKEN_ID not in state.join_tokens:
        by = f"node:{state_client.replica.status().name}"
        await state_client.propose(lambda at: PutJoinToken(at=at, by=by, token=_record(at, by)))


def _record(at: datetime, by: str) -> JoinToken:
    return JoinToken(
        id=WORKER_TOKEN_ID,
        key="",
        role="worker",
        is_reusable=True,
        ephemeral_seconds=EPHEMERAL_SECONDS,
        expires_at=_NEVER,
        created_at=at,
        created_by=by,
    )


def cannot_revoke() -> Conflict:
    return Conflict(
        "the token of worker_token_file cannot be revoked through the cluster; nothing was changed",
        hint="Change or delete that file on every member instead.",
    )


def without_reserved_labels(state: ClusterState, reported: Node) -> Node:
    """Remove the labels that only reserved nodes have from the first report of a worker token's worker.

    The worker reports them again, and they then wait for an admin's acceptance.
    """
    known = state.nodes.get(reported.name)
    if known is None or not known.joining or known.join_token != WORKER_TOKEN_ID:
        return reported
    reserved = set(_reserved_labels(state, _pairs(reported.labels)))
    labels = {
        key: value for key, value in reported.labels.items() if not _pairs({key: value}) & reserved
    }
    return msgspec.structs.replace(reported, labels=labels)


def _reserved_labels(
    state: ClusterState, claimed: set[tuple[str, str]]
) -> Iterator[tuple[str, str]]:
    """Join tokens count too, because an autoscaling group can be without nodes."""
    nodes = state.nodes.values()
    unreserved = [_pairs(it.labels) for it in nodes if it.runs_jobs and not it.only_for]
    holders: list[Node | JoinToken] = [*nodes, *state.join_tokens.values()]
    for shared in {frozenset(claimed & _pairs(it.labels)) for it in holders if it.only_for}:
        if not any(shared <= labels for labels in unreserved):
            yield from shared


def _pairs(labels: Mapping[str, str]) -> set[tuple[str, str]]:
    """Targets ignore whitespace around labels."""
    return {(key.strip(), value.strip()) for key, value in labels.items()}
