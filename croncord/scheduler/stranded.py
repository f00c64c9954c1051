"""Stranded runs: unclaimed runs without a usable node, whose job was edited to need others. Pure.

Such a run gets the job's current version. If it cannot, it ends, so that it blocks no newer run.

A run is also stranded if its node fails after the edit. One whose nodes are only full keeps waiting.
"""

from collections.abc import Iterator
from itertools import islice

from croncord.domain.model import Job, join_names
from croncord.domain.runs import start_window
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.placement import is_in_target
from croncord.domain.runs.record import Run
from croncord.scheduler.placement import Placer
from croncord.scheduler.planner_input import PlannerInput
from croncord.state.command import Command
from croncord.state.runs.delayed import lost_variables
from croncord.state.runs.holds import CODE, changed_fields, fields_in_conflict
from croncord.state.runs.requeue import Requeue, RequeueRuns
from croncord.state.runs.results import ConcludeRuns, Conclusion
from croncord.state.state import ClusterState


class StrandedRuns:
    """Moves or ends the stranded runs, for one plan."""

    def __init__(self, state: ClusterState, facts: PlannerInput, placer: Placer) -> None:
        self._state = state
        self._facts = facts
        self._placer = placer

    def commands(self, limit: int) -> list[Command]:
        decisions = list(islice(self._decisions(), limit))
        at = self._facts.now
        by = self._facts.by
        term = self._facts.term
        commands: list[Command] = []
        if moves := tuple(it for it in decisions if isinstance(it, Requeue)):
            commands.append(RequeueRuns(at=at, by=by, term=term, runs=moves))
        if ends := tuple(it for it in decisions if isinstance(it, Conclusion)):
            commands.append(ConcludeRuns(at=at, by=by, term=term, conclusions=ends))
        return commands

    def _decisions(self) -> Iterator[Requeue | Conclusion]:
        for old, job in self._state.queues.outdated_versions(self._state):
            if self._placer.needs_same_nodes(old, job):
                continue
            for run in self._state.in_order(self._stranded(old, job)):
                if decision := self._decide(run, old, job):
                    yield decision

    def _stranded(self, old: Job, job: Job) -> Iterator[Run]:
        """Yield the stranded runs of a version, without reading a queue that has its nodes."""
        state = self._state
        if state.count_runs(job.id) < len(state.nodes):
            targets = {it.target for it in state.runs_of_job(job.id)}
        else:
            targets = {"", *state.nodes, *state.queued_by_target(), *state.nodes_with_runs()}
        for target in targets:
            if state.count_runs(job.id, target) and self._is_left_behind(old, job, target):
                runs = state.runs_of_job(job.id, target)
                yield from (
                    it for it in runs if (it.job_version, it.target) == (old.version, target)
                )

    def _is_left_behind(self, old: Job, job: Job, node: str) -> bool:
        """Whether the old version's runs for that node, or for any, wait in vain since the edit."""
        if not self._placer.obstacle_for(old, node):
            return False
        if not self._placer.obstacle_for(job, node):
            return True
        if not self._placer.lacks_node(old, node):  # its nodes are only busy
            return False
        before = old.spec.target
        now = job.spec.target
        if before.every_node != now.every_node:
            return True
        if node:
            return not is_in_target(now, self._state.nodes, node)
        return (before.nodes, before.labels) != (now.nodes, now.labels)

    def _decide(self, run: Run, old: Job, job: Job) -> Requeue | Conclusion | None:
        # A delayed or unapproved run blocks nothing, and is decided when it is queued.
        if not run.is_withdrawable or run.is_later or run.awaits_approval:
            return None
        if run.node and start_window.has_passed(run, old.spec.misfire, self._facts.now):
            return None  # it is missed, as without the edit
        obstacle = self._placer.obstacle_of(run)
        if obstacle is None:  # it was assigned before its node was drained or full
            return None
        conflict = self._conflict(run, old, job)
        if not conflict:
            return Requeue(run_id=run.id, attempt=run.attempt, job_version=job.version)
        if obstacle.reason is Reason.NO_CAPACITY or run.is_held or run.lacks_turn:
            return None  # its node may be usable by the time that it can start
        return Conclusion(
            run_id=run.id,
            attempt=run.attempt,
            state=RunState.MISSED,
            reason=obstacle.reason,
            detail=f"{obstacle.text}; the run cannot use the edited job, because {conflict}",
            is_outdated=True,
        )

    def _conflict(self, run: Run, old: Job, job: Job) -> str:
        """Return why the run cannot get the current version; empty if it can.

        A change of `target.every_node`, `for_each`, `rollout`, `wait_for`, `parameters` or the approval
        settings is always a conflict. A new script or container is one for a retry, and for a rollout
        with canaries. New `tags` are one for a run that a user or webhook requested.

        It is also a conflict if the run's one node has left the target, if the run was approved for the
        old version, or if its requester may no longer set its variables.
        """
        node = run.required_node
        if node and not is_in_target(job.spec.target, self._state.nodes, node):
            return f"it must run on {node}, which is no longer in the target"
        if run.approval is not None:
            return f"it was approved for version {old.version}"
        if names := self._changed_fields(run, old, job):
            return f"{join_names(names)} changed"
        return lost_variables(self._state, job, run)

    def _changed_fields(self, run: Run, old: Job, job: Job) -> set[str]:
        state = self._state
        names = set(fields_in_conflict(state, run, job.spec)) - {"target"}
        if old.spec.target.every_node != job.spec.target.every_node:
            names.add("target.every_node")
        if job.spec.heartbeat:
            names.add("heartbeat")
        if run.group and old.spec.rollout.first:  # its canaries have not tried the new script
            names.update(changed_fields(state, run, job.spec, CODE))
        if run.inherited.request is not None:  # the requester's permissions were for these tags
            names.update(changed_fields(state, run, job.spec, ["tags"]))
        return names
