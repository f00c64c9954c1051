"""Claims that the leader commits together with the assignment of a scheduled run that is due. Pure.

A node's own claim takes two more round trips to the leader. Between distant nodes, a job that runs every
second cannot afford them.
"""

from collections import defaultdict
from collections.abc import Iterator

from croncord.domain.model import Job
from croncord.domain.runs.deferral import is_scheduled
from croncord.scheduler.planner_input import PlannerInput
from croncord.state.command import Command
from croncord.state.runs.claims import Claim, ClaimRuns
from croncord.state.runs.scheduling import AssignRuns, DecideTicks
from croncord.state.state import ClusterState


def early_claims(state: ClusterState, command: Command, facts: PlannerInput) -> list[ClaimRuns]:
    """Return claims for the due runs that a command assigns to nodes that just responded."""
    claims: dict[str, list[Claim]] = defaultdict(list)
    for job, run_id, node in _due_assignments(state, command) if state.level >= 4 else ():
        if node in facts.answering and not _may_still_run(state, job, node):
            claims[node].append(Claim(run_id=run_id, attempt=1))
    return [
        ClaimRuns(at=command.at, by=command.by, node=node, claims=tuple(of_node))
        for node, of_node in claims.items()
    ]


def _due_assignments(state: ClusterState, command: Command) -> Iterator[tuple[Job, str, str]]:
    """Yield the job, run id and node of each first attempt of a scheduled run that is due."""
    if isinstance(command, DecideTicks):
        for batch in command.jobs:
            job = state.jobs.get(batch.job_id)
            for decision in batch.decisions:
                if job and decision.node and decision.due_at <= command.at:
                    yield job, decision.run_id, decision.node
    elif isinstance(command, AssignRuns):
        for assignment in command.assignments:
            run = state.open_runs.get(assignment.run_id)
            if run is None or not run.is_queued or run.attempt > 1 or run.due_at > command.at:
                continue
            if is_scheduled(run) and (job := state.jobs.get(run.job_id)):
                yield job, run.id, assignment.node


def _may_still_run(state: ClusterState, job: Job, node: str) -> bool:
    """Whether the node has a lost run that the new one may have to wait for. Only the node knows."""
    return any(
        run.node == node and (run.job_id == job.id or bool(run.locks and job.spec.locks))
        for run in state.lost.values()
    )
