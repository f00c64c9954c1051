# Replicated state: CONTRIBUTING.md says how to change it.
"""Nodes: registration, liveness, draining and removal."""

from collections.abc import Iterable, Iterator
from typing import Literal, Never

import msgspec

from croncord.domain.capabilities import required_capabilities
from croncord.domain.jobs.eligibility import accepts
from croncord.domain.model import Instant, Job, Name
from croncord.domain.node_model import LogLevel, Node
from croncord.domain.runs.gates import gates_of, stopping_pause
from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.placement import matches
from croncord.domain.runs.record import Run, run_id
from croncord.domain.workers import as_admitted
from croncord.state.audit import labels_text
from croncord.state.cluster.awaited import awaited_node, stop_awaiting
from croncord.state.cluster.job_users import follow_first_report
from croncord.state.cluster.reservations import unassign_refused
from croncord.state.cluster.workers import removal_record
from croncord.state.command import AuditText, Command, Event, LeaderCommand, node_events
from croncord.state.failures.recording import close_for_former_nodes
from croncord.state.runs.endings import end_run
from croncord.state.runs.starting import new_run, skipped
from croncord.state.state import ClusterState, Outcome, refuse
from croncord.state.waiting.progress import with_wait
from croncord.text.timestamps import iso_utc

REMOVED_KEPT = 1000
"""Maximum number of removed disks that are remembered."""


class MarkNodes(LeaderCommand[None], frozen=True, kw_only=True, tag="MarkNodes"):
    """Mark nodes as up or down."""

    up: tuple[str, ...] = ()
    down: tuple[str, ...] = ()

    def apply(self, state: ClusterState) -> Outcome[None]:
        for names, up in ((self.up, True), (self.down, False)):
            for name in names:
                node = state.nodes.get(name)
                if node is not None and node.up is not up and not node.joining:
                    state.nodes[name] = msgspec.structs.replace(node, up=up, changed_at=self.at)
        return Outcome(None)

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return node_events(*self.up, *self.down)


class PutNode(Command[Node], frozen=True, kw_only=True, tag="PutNode"):
    """Register a node or update its details."""

    node: Node

    def apply(self, state: ClusterState) -> Outcome[Node]:
        """Add a node or update its self-reported fields, keeping those set by others.

        A node with the same name but another disk replaces the old one. Jobs with `on_join` or
        `on_boot` get a run when the node joins or its machine reboots.
        """
        old = state.nodes.get(self.node.name)
        node = self.node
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
            if refusal := _refuse_other_disk(state, old, node):
                return refusal
            node = as_admitted(old, node)
            replaces_disk = bool(old.disk) and old.disk != node.disk
            if replaces_disk:
                ban_disk(state, old, self)
            if old.role == "worker" and node.role != "worker":
                state.workers.pop(node.name, None)
        state.nodes[node.name] = node
        if old is not None:
            follow_first_report(state, old, node, self.at)
        unassign_refused(state, state.runs_of_node(node.name))
        if _may_have_left_targets(old, node):
            close_for_former_nodes(state, state.failures.of_node(node.name))
        rows: list[Run] = []
        if old is None or old.joining:
            rows = _run_on_join(state, node, self)
        elif _has_rebooted(old, node):
            rows = _run_on_boot(state, node, self)
        return Outcome(node, rows=tuple(rows))

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        node = self.node
        labels = labels_text(node.labels)
        detail = f"version {node.version}; {node.http or node.role}" + (
            f"; {labels}" if labels else ""
        )
        return AuditText("node.introduce", f"node:{node.name}", detail)

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return node_events(self.node.name)

    def created_runs(self, state: ClusterState) -> Iterable[Run]:
        return (run for run in state.open_runs.values() if run.decided_at == self.at)


def _refuse_other_disk(state: ClusterState, old: Node, node: Node) -> Outcome[Never] | None:
    """Keep a worker from getting another node's disk banned, or its own ban lifted."""
    if old.role != "worker" or node.role != "worker" or old.disk == node.disk:
        return None
    # A worker that was just admitted has no disk yet, and may report any that no other node has.
    if old.disk or any(other.disk == node.disk for other in state.nodes.values()):
        return refuse("conflict", f"{node.name} has joined with another data directory", "disk")
    return None


def _host_event_jobs(state: ClusterState) -> list[Job]:
    return [state.jobs[job_id] for job_id in state.host_event_jobs]


def _run_on_join(state: ClusterState, node: Node, command: PutNode) -> list[Run]:
    wanted = [job for job in _host_event_jobs(state) if job.spec.target.on_join]
    return _run_once(state, node, command, "join", wanted)


def _may_have_left_targets(old: Node | None, node: Node) -> bool:
    if old is None or old.joining:
        return True  # it may have had other labels before a restore
    return old.labels != node.labels


def _has_rebooted(old: Node, node: Node) -> bool:
    if not old.boot or not node.boot:
        return False
    return node.boot != old.boot


def _run_on_boot(state: ClusterState, node: Node, command: PutNode) -> list[Run]:
    wanted = [job for job in _host_event_jobs(state) if job.spec.target.on_boot]
    return _run_once(state, node, command, "boot", wanted)


def _run_once(
    state: ClusterState, node: Node, command: PutNode, why: str, jobs: list[Job]
) -> list[Run]:
    rows: list[Run] = []
    for job in sorted(jobs, key=lambda job: job.id):
        if not matches(job.spec.target, node):
            continue
        if not accepts(node, job.trusted_tags, required_capabilities(job.spec, state.secrets)):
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
            state.put_run(with_wait(state, job, row))
    return rows


class FreezeNode(Command[None], frozen=True, kw_only=True, tag="FreezeNode"):
    """Record that a node is about to be frozen in a drill. Does not change the state."""

    name: Name
    seconds: int

    def apply(self, state: ClusterState) -> Outcome[None]:
        """Only check that the node exists. The drill itself is not replicated."""
        if self.name not in state.nodes:
            return refuse("not_found", f"no node is named {self.name!r}")
        return Outcome(None)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText("node.freeze", f"node:{self.name}", f"{self.seconds} s")


class DrainNode(Command[Node], frozen=True, kw_only=True, tag="DrainNode"):
    """Stop or resume assigning runs to a node."""

    name: Name
    draining: bool

    def apply(self, state: ClusterState) -> Outcome[Node]:
        node = state.nodes.get(self.name)
        if node is None:
            return refuse("not_found", f"no node named {self.name!r}")
        # A node that is down keeps the time at which it went down.
        changed_at = self.at if node.up else node.changed_at
        node = msgspec.structs.replace(node, draining=self.draining, changed_at=changed_at)
        state.nodes[node.name] = node
        return Outcome(node)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText("node.drain" if self.draining else "node.undrain", f"node:{self.name}")

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return node_events(self.name)


class SetLogLevel(Command[Node], frozen=True, kw_only=True, tag="SetLogLevel"):
    """Temporarily override a node's log level. An empty level restores the configured one."""

    name: Name
    level: LogLevel | Literal[""]
    until: Instant | None = None

    def apply(self, state: ClusterState) -> Outcome[Node]:
        node = state.nodes.get(self.name)
        if node is None:
            return refuse("not_found", f"no node named {self.name!r}")
        node = msgspec.structs.replace(
            node,
            log_level=self.level,
            log_level_until=self.until if self.level else None,
        )
        state.nodes[node.name] = node
        return Outcome(node)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        until = f" until {iso_utc(self.until)}" if self.until else ""
        level = f"{self.level}{until}" if self.level else "reset to the configured log level"
        return AuditText("node.log_level", f"node:{self.name}", level)

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return node_events(self.name)


class RemoveNode(Command[Node | None], frozen=True, kw_only=True, tag="RemoveNode"):
    """Remove a node and permanently reject its disk. Rejected while it has active runs.

    The leader then removes it from the voters.
    """

    name: Name
    force: bool = False
    """Remove it despite active runs. They are marked lost or restarted elsewhere, per their
    jobs."""
    deregisters: bool = False
    """Whether an ephemeral worker leaves by itself, because it shuts down or has been down too long."""
    revokes_token: bool = False
    """Also delete the join token that admitted the node, so that it has no time to join again."""

    def apply(self, state: ClusterState) -> Outcome[Node | None]:
        """Remove a node that is down or idle, or one that has not returned, which has no value."""
        node = state.nodes.get(self.name)
        if node is None:
            return self._remove_awaited(state)
        if self.deregisters and not node.ephemeral_seconds:
            return refuse("forbidden", f"{node.name} is not an ephemeral worker")
        if self.deregisters and node.up and self.by != f"node:{node.name}":
            return refuse("conflict", f"{node.name} is up again")
        runs = state.runs_of_node(node.name)
        if self.deregisters:  # the leader gives unclaimed runs to other nodes
            runs = [run for run in runs if run.state is not RunState.PENDING]
        if node.up and runs and not self.force:
            return refuse(
                "conflict",
                f"node {node.name} has active runs; drain it and wait for them to finish, or use --force",
            )
        stop_awaiting(state, node.name, self)  # the host that it has replaced may still be running
        del state.nodes[self.name]
        # The record comes first: a node that it marks as awaited keeps its failures.
        ban_disk(state, node, self, has_deregistered=self.deregisters)
        close_for_former_nodes(state, state.failures.of_node(node.name))
        state.workers.pop(node.name, None)
        if self.revokes_token:
            state.join_tokens.pop(node.join_token, None)
        return Outcome(node)

    def _remove_awaited(self, state: ClusterState) -> Outcome[None]:
        record = awaited_node(state, self.name)
        if record is None or self.deregisters:
            return refuse("not_found", f"no node named {self.name!r}")
        stop_awaiting(state, self.name, self)
        close_for_former_nodes(state, state.failures.of_node(self.name))
        if self.revokes_token:
            state.join_tokens.pop(record.join_token, None)
        return Outcome(None)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        details = []
        if self.force and not self.deregisters:
            details.append("forced")
        if outcome.refusal is None:
            details += _removal_details(state, self)
        action = "node.deregister" if self.deregisters else "node.remove"
        return AuditText(action, f"node:{self.name}", "; ".join(details))

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return node_events(self.name)


def ban_disk(
    state: ClusterState, node: Node, command: Command, *, has_deregistered: bool = False
) -> None:
    record = removal_record(state, node, command.at, command.by)
    # A worker that has not reported a disk is remembered under the id of its key.
    entry = node.disk or min(record.revocations, default="")
    if not entry:
        return
    if has_deregistered:
        record = msgspec.structs.replace(record, labels=node.labels)
    state.removed[entry] = msgspec.structs.replace(record, has_deregistered=has_deregistered)
    while len(state.removed) > REMOVED_KEPT:
        # Evict workers with keys first: they stay locked out without an entry, unlike members.
        with_keys = (disk for disk, it in state.removed.items() if it.revocations)
        others = (disk for disk in with_keys if disk != entry)
        del state.removed[next(others, next(iter(state.removed)))]


def _removal_details(state: ClusterState, command: RemoveNode) -> Iterator[str]:
    """Yield what an admin needs after the state has forgotten the removed node."""
    for record in state.removed.values():
        if (record.name, record.at) != (command.name, command.at):
            continue
        if record.join_token:
            yield f"join token {record.join_token}" + (" revoked" if command.revokes_token else "")
        if record.secrets is None or record.had_cluster_secret:
            yield "had the cluster secret"
        if record.secrets:
            yield f"received secrets ({len(record.secrets)}): {', '.join(record.secrets)}"
