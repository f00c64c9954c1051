# Replicated state: CONTRIBUTING.md says how to change it.
"""Node identities: worker keys, labels, reservations, the live process and received secrets."""

from collections.abc import Iterable
from datetime import datetime, timedelta
from typing import Final, Never

import msgspec

from croncord.domain.model import Label, Name, join_names
from croncord.domain.node_model import Node, RemovedNode
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.domain.workers import WorkerIdentity, WorkerKey, WorkerPolicy
from croncord.state.audit import labels_text
from croncord.state.cluster.former_nodes import with_inheritance
from croncord.state.cluster.reservations import unassign_refused
from croncord.state.command import AuditText, Command, Event, node_events
from croncord.state.state import ClusterState, Outcome, refuse
from croncord.state.workflows.upstream_runs import upstream_ids

SETTLE_TIME: Final = timedelta(seconds=10)
"""How long a process that took a worker's identity keeps it before the leader has heard from it."""
_POLICY: Final = "cluster"


def worker_policy(state: ClusterState) -> WorkerPolicy:
    return state.worker_policies.get(_POLICY) or WorkerPolicy()


def workers_without_key(state: ClusterState) -> list[str]:
    """Return the names of the workers that still authenticate with the cluster secret."""
    return sorted(
        node.name
        for node in state.nodes.values()
        if node.role == "worker" and identity_of(state, node.name).current is None
    )


def identity_of(state: ClusterState, name: str) -> WorkerIdentity:
    """Return a worker's identity. One that has no entry has the cluster secret and no key."""
    return state.workers.get(name) or WorkerIdentity(name=name, had_cluster_secret=True)


def removal_record(state: ClusterState, node: Node, at: datetime, by: str) -> RemovedNode:
    """Return what the cluster remembers about a node after its removal."""
    record = RemovedNode(name=node.name, at=at, by=by, join_token=node.join_token)
    record = with_inheritance(state, record, node)
    if node.role != "worker":
        return record
    identity = identity_of(state, node.name)
    has_key = identity.current is not None
    return msgspec.structs.replace(
        record,
        revocations={key.id: key.revocation for key in identity.all_keys().values()},
        secrets=identity.secrets if has_key else None,
        had_cluster_secret=has_key and identity.had_cluster_secret,
    )


def note_exposed_secret(state: ClusterState, key_id: str) -> None:
    """Record that a worker knows the cluster secret with that key id."""
    policy = msgspec.structs.replace(worker_policy(state), exposed_secret=key_id)
    state.worker_policies[_POLICY] = policy


class IssueWorkerKey(Command[WorkerKey], frozen=True, kw_only=True, tag="IssueWorkerKey"):
    """Store a worker's next key, unless it has one already. The value is its next key."""

    name: Name
    key: WorkerKey
    replaces: str = ""
    """Id of the current key; empty for a node that has the cluster secret instead."""

    def apply(self, state: ClusterState) -> Outcome[WorkerKey]:
        """Store the next key. A repeated request gets the same key, which the worker may have stored."""
        if self.name not in state.nodes:
            return _unknown(self.name)
        identity = identity_of(state, self.name)
        if self.replaces != (identity.current.id if identity.current else ""):
            return refuse("conflict", f"the key of {self.name} has changed")
        key = identity.pending or self.key
        state.workers[self.name] = msgspec.structs.replace(identity, pending=key)
        if identity.current is None:
            note_exposed_secret(state, self.key.key_id)
        return Outcome(key)


class ConfirmWorkerKey(Command[bool], frozen=True, kw_only=True, tag="ConfirmWorkerKey"):
    """The worker has used its next key, so its previous credential is no longer accepted."""

    name: Name
    key: str

    def apply(self, state: ClusterState) -> Outcome[bool]:
        """Make the next key the current one. The value says whether that changed anything."""
        identity = identity_of(state, self.name)
        if identity.current is not None and identity.current.id == self.key:
            return Outcome(False)
        if identity.pending is None or identity.pending.id != self.key:
            return refuse("forbidden", f"the key is not valid for {self.name}")
        state.workers[self.name] = msgspec.structs.replace(
            identity,
            current=identity.pending,
            pending=None,
            retired=identity.current,
            join_request="",
        )
        return Outcome(True)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText | None:
        if outcome.value is False:
            return None
        return AuditText("node.rotate-key", f"node:{self.name}")

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return node_events(self.name)


class ReportRetiredKey(Command[bool], frozen=True, kw_only=True, tag="ReportRetiredKey"):
    """Record in the audit log that a retired key was used, and forget that key."""

    name: Name
    key: str

    def apply(self, state: ClusterState) -> Outcome[bool]:
        """Forget the retired key, so that it is reported once. The value says whether it was known."""
        identity = identity_of(state, self.name)
        if identity.retired is None or identity.retired.id != self.key:
            return Outcome(False)
        state.workers[self.name] = msgspec.structs.replace(identity, retired=None)
        return Outcome(True)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText | None:
        if outcome.value is False:
            return None
        return AuditText(
            "node.retired-key", f"node:{self.name}", "a copy of its disk tried to connect"
        )


class NoteClusterSecret(Command[None], frozen=True, kw_only=True, tag="NoteClusterSecret"):
    """Record that a worker with a key has also proved the cluster secret with that key id."""

    name: Name
    key_id: str

    def apply(self, state: ClusterState) -> Outcome[None]:
        """Remember that a worker has had the cluster secret, also for after its removal."""
        identity = state.workers.get(self.name)
        if identity is None:
            return _unknown(self.name)
        state.workers[self.name] = msgspec.structs.replace(identity, had_cluster_secret=True)
        note_exposed_secret(state, self.key_id)
        return Outcome(None)


class RequireWorkerKeys(Command[WorkerPolicy], frozen=True, kw_only=True, tag="RequireWorkerKeys"):
    """Stop accepting the cluster secret from workers, or accept it again."""

    is_required: bool

    def apply(self, state: ClusterState) -> Outcome[WorkerPolicy]:
        """Change the policy, unless that would lock out a worker."""
        if self.is_required and (names := workers_without_key(state)):
            return refuse("conflict", f"these workers have no key yet: {join_names(names)}")
        policy = msgspec.structs.replace(worker_policy(state), requires_keys=self.is_required)
        state.worker_policies[_POLICY] = policy
        return Outcome(policy)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText(
            "cluster.require-node-keys", "cluster", "on" if self.is_required else "off"
        )


class AcceptLabels(Command[Node], frozen=True, kw_only=True, tag="AcceptLabels"):
    """Give a worker the labels that it has requested, if they are still these."""

    name: Name
    labels: dict[Label, Label]

    def apply(self, state: ClusterState) -> Outcome[Node]:
        """Replace a worker's labels with those that it requested."""
        node = state.nodes.get(self.name)
        if node is None:
            return _unknown(self.name)
        if node.requested_labels is None:
            return refuse("conflict", f"{node.name} has not requested other labels")
        if node.requested_labels != self.labels:
            return refuse("conflict", f"{node.name} now requests different labels")
        node = msgspec.structs.replace(
            node, labels=self.labels, requested_labels=None, has_assigned_labels=False
        )
        state.nodes[node.name] = node
        return Outcome(node)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText(
            "node.accept", f"node:{self.name}", labels_text(self.labels) or "no labels"
        )

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return node_events(self.name)


class ReserveNode(Command[Node], frozen=True, kw_only=True, tag="ReserveNode"):
    """Reserve a node for jobs with one of these tags; no tags end the reservation."""

    name: Name
    only_for: tuple[Label, ...]

    def apply(self, state: ClusterState) -> Outcome[Node]:
        node = state.nodes.get(self.name)
        if node is None:
            return _unknown(self.name)
        node = msgspec.structs.replace(node, only_for=self.only_for)
        state.nodes[node.name] = node
        unassign_refused(state, state.runs_of_node(node.name))
        return Outcome(node)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText(
            "node.reserve", f"node:{self.name}", f"for {', '.join(self.only_for) or 'all jobs'}"
        )

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return node_events(self.name)


def is_held_by_other(node: Node, instance: str, now: datetime) -> bool:
    """Whether another process has a worker's identity and appears to be alive."""
    if node.instance in ("", instance):
        return False
    is_new = node.instance_at is not None and abs(now - node.instance_at) < SETTLE_TIME
    return node.up or is_new


class TakeIdentity(Command[Node], frozen=True, kw_only=True, tag="TakeIdentity"):
    """Make a process the only one that may start runs under a node's name."""

    name: Name
    instance: str

    def apply(self, state: ClusterState) -> Outcome[Node]:
        """Transfer a node's identity to a process. Claimed attempts stay with the previous one.

        A member always gets its identity, because after a full cluster restart no leader has marked it
        down.
        """
        node = state.nodes.get(self.name)
        if node is None:
            return _unknown(self.name)
        if node.instance == self.instance:
            return Outcome(node)
        if node.role == "worker" and is_held_by_other(node, self.instance, self.at):
            return refuse("conflict", f"another process is running as {node.name}")
        for run in state.in_order(state.runs_of_node(node.name)):
            if run.state is not RunState.PENDING and not run.claimed_by:
                state.put_run(msgspec.structs.replace(run, claimed_by=node.instance))
        node = msgspec.structs.replace(node, instance=self.instance, instance_at=self.at)
        state.nodes[node.name] = node
        return Outcome(node)

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return node_events(self.name)


def note_secrets(state: ClusterState, run: Run) -> None:
    """Record the secrets of a run that was just assigned, if its node is a worker."""
    node = state.nodes.get(run.node or "")
    if node is None or node.role != "worker":
        return
    job = state.job_version(run.job_id, run.job_version) or state.jobs.get(run.job_id)
    secrets = set(job.spec.secrets if job else ())
    if not (secrets or run.secrets or upstream_ids(run)):
        return
    secrets |= {f"parameter {it.name} of job {run.job}" for it in run.secrets}
    for upstream in map(state.run, upstream_ids(run)):
        if _may_pass_secrets(upstream):
            secrets.add(f"secrets in the upstream outputs of job {run.job}")
    identity = identity_of(state, node.name)
    if not secrets.issubset(identity.secrets):
        names = tuple(sorted(secrets.union(identity.secrets)))
        state.workers[node.name] = msgspec.structs.replace(identity, secrets=names)


def _may_pass_secrets(upstream: Run | None) -> bool:
    if upstream is None or upstream.messages.sealed_outputs:
        return True
    return upstream.is_open or upstream.state is RunState.LOST


def _unknown(name: str) -> Outcome[Never]:
    return refuse("not_found", f"no node named {name!r}")
