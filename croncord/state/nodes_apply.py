# Replicated state: CONTRIBUTING.md says how to change it.
"""Command handlers for nodes and join tokens: admission, liveness and removal."""

import msgspec

from croncord.domain.jobs.eligibility import accepts
from croncord.domain.model import Job, JoinToken, JoinUse, Node
from croncord.domain.runs.gates import gates_of, stopping_pause
from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.policy import matches
from croncord.domain.runs.record import Run, run_id
from croncord.domain.workers import WorkerIdentity, as_admitted, name_matches
from croncord.state.command import Command
from croncord.state.commands import (
    AdmitNode,
    DrainNode,
    FreezeNode,
    MarkNodes,
    PutJoinToken,
    PutNode,
    RemoveNode,
    RevokeJoinToken,
    SetLogLevel,
)
from croncord.state.endings import end_run
from croncord.state.reservations import unassign_refused
from croncord.state.runs_apply import refuse_stale_term
from croncord.state.starting import new_run, skipped
from croncord.state.state import ClusterState, Outcome, refuse
from croncord.state.workers_apply import (
    note_exposed_secret,
    note_secrets,
    removal_record,
    worker_policy,
)

REMOVED_KEPT = 1000
"""Maximum number of removed disks that are remembered."""
USES_KEPT = 100


def mark_nodes(state: ClusterState, command: MarkNodes) -> Outcome:
    if refusal := refuse_stale_term(state, command):
        return refusal
    for names, up in ((command.up, True), (command.down, False)):
        for name in names:
            node = state.nodes.get(name)
            if node is not None and node.up is not up and not node.joining:
                state.nodes[name] = msgspec.structs.replace(node, up=up, changed_at=command.at)
    return Outcome(None)


def put_node(state: ClusterState, command: PutNode) -> Outcome:
    """Add a node or update its self-reported fields, keeping those set by others.

    A node with the same name but another disk replaces the old one. Jobs with `on_join` or
    `on_boot` get a run when the node joins or its machine reboots.
    """
    old = state.nodes.get(command.node.name)
    node = command.node
    if node.disk in state.removed:
        return refuse("conflict", f"{node.name} was removed from the cluster", "disk")
    if old is not None:
        node = msgspec.structs.replace(
            node,
            draining=old.draining,
            joined_at=old.joined_at,
            log_level=old.log_level,
            log_level_until=old.log_level_until,
        )
        if state.level >= 4:
            if refusal := _refuse_other_disk(state, old, node):
                return refusal
            node = as_admitted(old, node)
        if old.disk not in ("", node.disk):
            _ban(state, old, command)
        if old.role == "worker" and node.role != "worker":
            state.workers.pop(node.name, None)
    state.nodes[node.name] = node
    unassign_refused(state, state.runs_of_node(node.name))
    rows: list[Run] = []
    if old is None or old.joining:
        rows = _run_on_join(state, node, command)
    elif old.boot and node.boot not in {"", old.boot}:  # not reported below feature level 2
        wanted = [job for job in state.jobs.values() if job.spec.target.on_boot]
        rows = _run_once(state, node, command, "boot", wanted)
    return Outcome(node, rows=tuple(rows))


def _refuse_other_disk(state: ClusterState, old: Node, node: Node) -> Outcome | None:
    """Keep a worker from getting another node's disk banned, or its own ban lifted."""
    if old.role != "worker" or node.role != "worker" or old.disk == node.disk:
        return None
    if old.disk or any(other.disk == node.disk for other in state.nodes.values()):
        return refuse("conflict", f"{node.name} has joined with another data directory", "disk")
    return None


def _run_on_join(state: ClusterState, node: Node, command: PutNode) -> list[Run]:
    wanted = [job for job in state.jobs.values() if job.spec.target.on_join]
    return _run_once(state, node, command, "join", wanted)


def _run_once(
    state: ClusterState, node: Node, command: PutNode, why: str, jobs: list[Job]
) -> list[Run]:
    rows: list[Run] = []
    for job in sorted(jobs, key=lambda job: job.id):
        if not matches(job.spec.target, node, exactly=state.level < 2):
            continue
        if not accepts(node, job.trusted_tags):
            continue
        row = msgspec.structs.replace(
            new_run(
                job,
                command,
                run_id=run_id(job.id, command.at, why, node.name),
                nominal_time=command.at,
                trigger=Trigger.EVERY_NODE,
            ),
            decided_by="",
            by=f"node:{node.name}",
            target=node.name,
        )
        if reason := stopping_pause(gates_of(row), job, is_cluster_paused=state.paused):
            rows += end_run(state, skipped(row, reason), command)
        elif state.run(row.id) is None:
            state.put_run(row)
    return rows


def freeze_node(state: ClusterState, command: FreezeNode) -> Outcome:
    """Only check that the node exists. The drill itself is not replicated."""
    if command.name not in state.nodes:
        return refuse("not_found", f"no node is named {command.name!r}")
    return Outcome(None)


def drain_node(state: ClusterState, command: DrainNode) -> Outcome:
    node = state.nodes.get(command.name)
    if node is None:
        return refuse("not_found", f"no node named {command.name!r}")
    node = msgspec.structs.replace(node, draining=command.draining, changed_at=command.at)
    state.nodes[node.name] = node
    return Outcome(node)


def set_log_level(state: ClusterState, command: SetLogLevel) -> Outcome:
    node = state.nodes.get(command.name)
    if node is None:
        return refuse("not_found", f"no node named {command.name!r}")
    node = msgspec.structs.replace(
        node,
        log_level=command.level,
        log_level_until=command.until if command.level else None,
    )
    state.nodes[node.name] = node
    return Outcome(node)


def remove_node(state: ClusterState, command: RemoveNode) -> Outcome:
    """Remove a node that is down or idle, and record its disk as removed."""
    node = state.nodes.get(command.name)
    if node is None:
        return refuse("not_found", f"no node named {command.name!r}")
    if command.deregisters and not node.ephemeral_seconds:
        return refuse("forbidden", f"{node.name} is not an ephemeral worker")
    if command.deregisters and node.up and command.by != f"node:{node.name}":
        return refuse("conflict", f"{node.name} is up again")
    runs = state.runs_of_node(node.name)
    if command.deregisters:  # the leader gives unclaimed runs to other nodes
        runs = [run for run in runs if run.state is not RunState.PENDING]
    if node.up and runs and not command.force:
        return refuse(
            "conflict",
            f"node {node.name} has active runs; drain it and wait for them to finish, or use --force",
            before="the node has runs in hand; drain it and wait for them, or force it",
        )
    del state.nodes[command.name]
    _ban(state, node, command, has_deregistered=command.deregisters)
    state.workers.pop(node.name, None)
    if command.revokes_token:
        state.join_tokens.pop(node.join_token, None)
    return Outcome(node)


def _ban(
    state: ClusterState, node: Node, command: Command, *, has_deregistered: bool = False
) -> None:
    record = removal_record(state, node, command.at, command.by)
    # A worker that has not reported a disk is remembered under the id of its key.
    entry = node.disk or min(record.revocations, default="")
    if not entry:
        return
    state.removed[entry] = msgspec.structs.replace(record, has_deregistered=has_deregistered)
    while len(state.removed) > REMOVED_KEPT:
        # Evict workers with keys first: they stay locked out without an entry, unlike members.
        with_keys = (disk for disk, it in state.removed.items() if it.revocations)
        others = (disk for disk in with_keys if disk != entry)
        del state.removed[next(others, next(iter(state.removed)))]


def put_join_token(state: ClusterState, command: PutJoinToken) -> Outcome:
    """Store a join token and drop those that expired."""
    for key, token in list(state.join_tokens.items()):
        if token.expires_at <= command.at:
            del state.join_tokens[key]
    state.join_tokens[command.token.id] = command.token
    return Outcome(command.token)


def revoke_join_token(state: ClusterState, command: RevokeJoinToken) -> Outcome:
    token = state.join_tokens.pop(command.token_id, None)
    return Outcome(token) if token else refuse("not_found", "no such join token")


def drop_join_tokens_of(state: ClusterState, creator: str) -> None:
    """Delete the join tokens of a user or API token that is no longer an admin."""
    if state.level >= 4:
        for token in [it for it in state.join_tokens.values() if it.created_by == creator]:
            del state.join_tokens[token.id]


def admit_node(state: ClusterState, command: AdmitNode) -> Outcome:
    """Consume one use of the token and admit the node; the value is the role to request."""
    role = command.role
    token = state.join_tokens.get(command.token_id) if command.token_id else None
    if command.token_id:
        if token is None or token.expires_at <= command.at:
            return refuse(
                "forbidden",
                "the join token is invalid or has expired",
                before="the join token has expired or is not known",
            )
        role = command.role if token.role == "auto" else token.role
        if any(use.request_sha256 == command.request_sha256 for use in token.uses):
            return Outcome(role)
        if refusal := _refuse_if_used_up(token):
            return refusal
    old = state.nodes.get(command.name)
    if state.level >= 4 and (refusal := _refuse_admission(state, command, token, old)):
        return refusal
    if old is not None and old.up and not old.joining:
        return refuse(
            "conflict",
            f"a node named {command.name!r} is already in the cluster and is running",
            "name",
            before=f"a node named {command.name!r} is a member and answers",
        )
    if token is not None:
        use = JoinUse(name=command.name, request_sha256=command.request_sha256, at=command.at)
        state.join_tokens[token.id] = msgspec.structs.replace(
            token,
            uses_left=token.uses_left - (not token.is_reusable),
            uses=(*token.uses, use)[-USES_KEPT:],
        )
    if old is not None:
        _ban(state, old, command, has_deregistered=bool(old.ephemeral_seconds))
    node = Node(
        name=command.name,
        http=command.http,
        raft=command.raft,
        role=role,
        up=False,
        joining=True,
        joined_at=command.at,
        changed_at=command.at,
    )
    state.nodes[node.name] = _with_terms(node, token, old) if state.level >= 4 else node
    _put_identity(state, command)
    unassign_refused(state, state.runs_of_node(node.name))
    for run in state.runs_of_node(node.name):  # the previous node of that name left them
        note_secrets(state, run)
    return Outcome(role)


def _refuse_admission(
    state: ClusterState, command: AdmitNode, token: JoinToken | None, old: Node | None
) -> Outcome | None:
    if token is None:
        if command.role == "worker" and worker_policy(state).requires_keys:
            return refuse("forbidden", "this cluster admits workers only with a join token")
        return None
    if not name_matches(token.name, command.name):
        return refuse("forbidden", f"the join token is only valid for the name {token.name}")
    if old is None or token.name == command.name or (old.up and not old.joining):
        return None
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


def _refuse_if_used_up(token: JoinToken) -> Outcome | None:
    if token.uses_left > 0:
        return None
    last = token.uses[-1] if token.uses else None
    by = f" by {last.name}" if last else ""
    return refuse(
        "forbidden",
        f"the join token was already used{by}",
        before=f"the join token was used already{by}",
    )
