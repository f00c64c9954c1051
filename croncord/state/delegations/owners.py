# Replicated state: CONTRIBUTING.md says how to change it.
"""Begins, updates, recalls and reclaims delegations."""

from collections.abc import Collection, Iterable
from datetime import datetime
from typing import Final

from msgspec.structs import replace

from croncord.domain.delegation import Delegation, Terms, cluster_fields
from croncord.domain.jobs.eligibility import expected_nodes, may_run
from croncord.domain.model import Job, Name, join_names
from croncord.domain.node_model import Node
from croncord.domain.runs.gates import GATES, Source, stopping_pause
from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.placement import named_nodes
from croncord.domain.runs.record import Run
from croncord.state.adoptions.table import ADOPTIONS, is_adopted_on
from croncord.state.audit import job_audit
from croncord.state.cluster.awaited import BY_RECOVER
from croncord.state.command import AuditText, Command, Event
from croncord.state.delegations.expecting import RECLAIMED, expected_runs, lose, reclaimed_text
from croncord.state.delegations.returning import (
    given_to,
    keep_for_return,
    resume_former,
)
from croncord.state.deleted_jobs import job_event
from croncord.state.failures.recording import settle_silence
from croncord.state.state import ClusterState, Outcome, refuse

_STOPS_KEPT: Final = 20

_AUTONOMOUS_LEVEL = 6
"""A stored node has a lower one if it is still joining, or has not started since a conversion."""


def why_not_delegated(state: ClusterState, job: Job, node: Node) -> str:
    """Return why the node must not start the job by itself; empty if it should."""
    adoption = ADOPTIONS.of(state).get(job.id)
    name = node.name
    is_moving = adoption is not None and (adoption.is_moving or adoption.is_stopped)
    causes = (
        (not job.spec.autonomous or cluster_fields(job.spec), "the job is not autonomous"),
        (is_moving, "the job is being adopted or released"),
        (job.spec.paused, "the job is paused"),
        (state.paused, "the cluster is paused"),
        (not may_run(job, node, state.secrets), f"{name} may not run the job"),
    )
    return next((text for applies, text in causes if applies), "") or why_no_owner(state, node)


def why_no_owner(state: ClusterState, node: Node) -> str:
    """Return why the node must not start any job by itself; empty if it may."""
    name = node.name
    has_limit = any(f"{key}={value}" in state.label_limits for key, value in node.labels.items())
    causes = (
        (node.level < _AUTONOMOUS_LEVEL, f"{name} has not been upgraded"),
        (node.ephemeral_seconds, f"{name} is an ephemeral worker"),
        (node.max_runs or has_limit, f"{name} has a run limit"),
        (node.draining, f"{name} is drained"),
    )
    return next((text for applies, text in causes if applies), "")


def settle_delegations(state: ClusterState, command: Command) -> list[Run]:
    """Bring the delegations of the changed jobs and nodes up to date. Return the lost records."""
    table = state.delegations
    rows: list[Run] = []
    removed: list[Delegation] = []
    for job_id, nodes in sorted(_take_changes(state).items()):
        resume_former(state, job_id, nodes, command.at)
        for owner in filter(None, map(table.of_job(job_id).get, sorted(nodes))):
            if _is_node_gone(state, owner):
                removed.append(owner)
            rows += _review(state, owner, command)
        if (job := state.jobs.get(job_id)) and (free := nodes - table.of_job(job_id).keys()):
            _begin(state, job, free, command)
    if removed:
        keep_for_return(state, removed, command.at)
    return rows


def _take_changes(state: ClusterState) -> dict[str, set[str]]:
    """Return, by job ID, the nodes whose delegations may have to begin, change or end."""
    table = state.delegations
    names: dict[str, set[str]] = {}
    for job_id in table.changed_jobs:
        names[job_id] = set(table.of_job(job_id))
        if (job := state.jobs.get(job_id)) and job.spec.autonomous:
            names[job_id].update(it.name for it in named_nodes(job.spec.target, state.nodes))
    for name in table.changed_nodes:
        for job_id in (
            *table.of_node(name),
            *table.wanted.get(name, ()),
            *table.wanted.get("", ()),
        ):
            names.setdefault(job_id, set()).add(name)
    table.changed_jobs.clear()
    table.changed_nodes.clear()
    return names


def _begin(state: ClusterState, job: Job, names: Collection[str], command: Command) -> None:
    # The leader decides overdue times first: a node cannot know that they have not started.
    if job.next_due is None or job.next_due <= command.at:
        return
    nodes = filter(None, map(state.nodes.get, sorted(names)))
    ready = [it for it in nodes if _is_ready(state, job, it)]
    every_node = job.spec.target.every_node
    shards = _shards(state, job) if ready and every_node else {}
    for node in ready:
        state.fence += 1
        terms = Terms(
            id=state.fence,
            job_version=job.version,
            anchor=job.anchor,
            set_back_at=job.set_back.at if job.set_back else None,
            first_due=job.next_due,
            target=node.name if every_node else "",
            is_adopted=is_adopted_on(state, node.name, job.id),
            first_version=job.version,
        )
        owner = Delegation(
            job_id=job.id,
            node=node.name,
            disk=node.disk,
            terms=terms,
            reported_until=max(command.at, job.decided_until or command.at),
            undecided_from=job.next_due,
            shard=shards.get(node.name, (0, 1)),
        )
        state.delegations.put(owner)


def _shards(state: ClusterState, job: Job) -> dict[str, tuple[int, int]]:
    """Return the shards by node. The key suffices only if some node may run the job."""
    known = state.nodes.index.shards
    key = repr((job.spec.target, job.trusted_tags))
    if key not in known:
        nodes = expected_nodes(job, state)
        known[key] = {it.name: (index, len(nodes)) for index, it in enumerate(nodes)}
    return known[key]


def _is_ready(state: ClusterState, job: Job, node: Node) -> bool:
    if not node.up or node.joining or why_not_delegated(state, job, node):
        return False
    if job.spec.target.every_node:
        return True
    if state.delegations.of_job(job.id):
        return False
    return job.spec.overlap == "allow" or not _has_run_elsewhere(state, job, node.name)


def _has_run_elsewhere(state: ClusterState, job: Job, name: str) -> bool:
    """Whether a run is on another node or may go there. An owner sees only its own scripts.

    Unless `overlap` is `allow`, the leader therefore schedules a moved job until such runs have
    ended, and its concurrency policy counts them. Queued runs and retries count, but delayed runs
    do not.
    """
    if any(it.node != name for it in state.runs_with_node(job.id)):
        return True
    return state.has_run(job.id, lambda it: may_go_elsewhere(state, job, it, name))


def may_go_elsewhere(state: ClusterState, job: Job, run: Run, name: str) -> bool:
    """Whether a queued run or a retry, which keeps the target of its version, can miss that node."""
    # A delayed run gets the job's newest version when it is due.
    if run.node or run.backfill or run.is_later:
        return False
    version = state.job_version(job.id, run.job_version) or job
    nodes = (run.target,) if run.target else version.spec.target.nodes
    return nodes != (name,)


def _review(state: ClusterState, owner: Delegation, command: Command) -> list[Run]:
    """Update, recall or reclaim a delegation whose job or node has changed. Return lost records."""
    job = state.jobs.get(owner.job_id)
    node = state.nodes.get(owner.node)
    if _is_node_gone(state, owner) or state.job_or_deleted(owner.job_id) is None:
        return _reclaim(state, owner, command)
    if node and _has_joined_again(owner, node):
        owner = given_to(node, owner, command.at)
    terms = owner.terms if job is None else _with_current_schedule(owner.terms, job)
    if job is None or node is None or terms.is_recalled or _is_unwanted(state, job, node, terms):
        terms = replace(terms, is_recalled=True)
        owner = _with_stop(state, owner, job, command.at)
    else:
        is_adopted = is_adopted_on(state, node.name, job.id)
        terms = replace(terms, job_version=job.version, is_adopted=is_adopted)
    if terms.set_back_at and terms.set_back_at != owner.terms.set_back_at:
        # The clock was set back, so the node has to report the later times again.
        owner = replace(owner, reported_until=min(owner.reported_until, terms.set_back_at))
    state.delegations.put(replace(owner, terms=terms, undecided_from=job.next_due if job else None))
    return []


def _is_node_gone(state: ClusterState, owner: Delegation) -> bool:
    """Whether no node can report the delegation's times any more."""
    if owner.node in state.nodes:
        return False
    # After a restore or a recovery, it may still be running.
    return not (owner.outlasts_node or _outlasts_recovery(state, owner))


def _outlasts_recovery(state: ClusterState, owner: Delegation) -> bool:
    """Whether `cluster recover` has abandoned the node, and no user has moved the job since."""
    removal = state.removed.get(owner.disk)
    job = state.jobs.get(owner.job_id)
    if not (removal and removal.by == BY_RECOVER and job):
        return False
    target = job.spec.target
    return job.spec.autonomous and (target.every_node or owner.node in target.nodes)


def _has_joined_again(owner: Delegation, node: Node) -> bool:
    # A restore or a join token lists a node before it has joined.
    return not node.joining and (owner.outlasts_node or node.disk != owner.disk)


def _with_stop(state: ClusterState, owner: Delegation, job: Job | None, at: datetime) -> Delegation:
    """Note that the job was paused, deleted or resumed, for the times that the node reports later."""
    gates = GATES[Source.SCHEDULE]
    stop = stopping_pause(gates, job, is_cluster_paused=state.paused) if job else Reason.DELETED
    if stop == (owner.stops[-1][1] if owner.stops else None):
        return owner
    return replace(owner, stops=(*owner.stops, (at, stop))[-_STOPS_KEPT:])


def _is_unwanted(state: ClusterState, job: Job, node: Node, terms: Terms) -> bool:
    # The ID of an every-node run depends on its node, so switching `every_node` changes the IDs.
    has_other_ids = job.spec.target.every_node != bool(terms.target)
    return has_other_ids or bool(why_not_delegated(state, job, node))


def _with_current_schedule(terms: Terms, job: Job) -> Terms:
    """Return the terms with the job's new first time, if its schedule or the clock has changed."""
    set_back_at = job.set_back.at if job.set_back else None
    if (job.anchor, set_back_at) == (terms.anchor, terms.set_back_at):
        return terms
    return replace(
        terms,
        anchor=job.anchor,
        set_back_at=set_back_at,
        first_due=job.next_due,
        former_until=job.decided_until,
    )


def _reclaim(state: ClusterState, owner: Delegation, command: Command) -> list[Run]:
    """End a delegation without its node, which may have started any time up to now."""
    job = state.jobs.get(owner.job_id)
    if job and job.next_due and job.next_due <= command.at:
        former = RECLAIMED.of(state).get(job.id, ())
        RECLAIMED.of(state)[job.id] = (*former, replace(owner, reported_until=command.at))
    end_delegation(state, owner, command.at)
    return lose(state, expected_runs(state, owner), command, reclaimed_text(owner.node))


def end_delegation(state: ClusterState, owner: Delegation, at: datetime) -> None:
    del state.delegations[owner.key]
    state.waits.mark(owner.job_id)
    settle_silence(state, owner.job_id, owner.terms.target, (), at)
    if owner.terms.target:
        state.delegations.changed_nodes.add(owner.node)
    if not state.delegations.of_job(owner.job_id) or not owner.terms.target:
        state.delegations.changed_jobs.add(owner.job_id)
        state.prune_versions(owner.job_id)


class ReclaimJob(Command[Job], frozen=True, kw_only=True, tag="ReclaimJob"):
    """Take a job, which may have been deleted, back from nodes that are down."""

    job_id: str
    nodes: tuple[Name, ...]

    def apply(self, state: ClusterState) -> Outcome[Job]:
        job = state.job_or_deleted(self.job_id)
        owners = state.delegations.of_job(self.job_id)
        if job is None:
            return refuse("not_found", "no such job")
        names = sorted(owners.keys() & self.nodes)
        if up := [it.name for it in map(state.nodes.get, names) if it and it.up]:
            return refuse("conflict", f"cannot reclaim from nodes that are up: {join_names(up)}")
        rows = [row for name in names for row in _reclaim(state, owners[name], self)]
        return Outcome(job, rows=tuple(rows))

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return job_audit(state, self.job_id, "job.reclaim", f"from {join_names(self.nodes)}")

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return [job_event(outcome.value, "saved")]
