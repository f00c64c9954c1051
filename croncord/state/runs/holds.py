# Replicated state: CONTRIBUTING.md says how to change it.
"""Held runs: pending runs that a pause, a calendar or their rollout keeps from starting.

A held run has no node or lock, and its reason names the cause. Pauses hold and release runs
themselves. The leader decides about the other causes: see `croncord.scheduler.holds`.
"""

from collections.abc import Iterable
from datetime import datetime
from typing import Final

from msgspec.structs import replace

from croncord.domain.jobs.after_end import is_from_schedule
from croncord.domain.model import Job, JobSpec
from croncord.domain.runs.gates import gates_of, stopping_pause
from croncord.domain.runs.lifecycle import HOLDS, PAUSES, MaybeReason, Reason
from croncord.domain.runs.record import Run
from croncord.state.command import LeaderCommand, Part
from croncord.state.state import ClusterState, Outcome

_SHAPE: Final = (
    "wait_for",
    "target",
    "for_each",
    "rollout",
    "parameters",
    "approver",
    "approve_in_workflow",
)
"""The fields that were applied when a run was created."""
CODE: Final = ("script", "container")
EDITED: Final = "changed during the pause"
"""The end of the detail of a held run that an edit has ended."""


def pause_of(state: ClusterState, run: Run) -> Reason | None:
    """Return the pause that applies to a run."""
    job = state.jobs.get(run.job_id)
    return stopping_pause(gates_of(run), job, is_cluster_paused=state.paused) if job else None


def held(run: Run, reason: Reason, detail: str = "") -> Run:
    # A deferral would count the time of the hold as a delay of the cluster.
    return replace(run.unassigned(), reason=reason, detail=detail, is_deferred=False)


def _released(run: Run, at: datetime) -> Run:
    """Return the run as queued again. Its misfire window begins anew."""
    return replace(run, reason=None, detail="", was_held=True, due_at=max(run.due_at, at))


def follow_pauses(state: ClusterState, runs: Iterable[Run], at: datetime) -> list[Run]:
    """Hold or release runs after a pause has changed. Return those to skip instead.

    Those were created just ahead of a scheduled time that now falls into the pause.
    """
    ahead = []
    for run in state.in_order(it for it in runs if it.is_withdrawable):
        pause = pause_of(state, run)
        if pause is None:
            if run.reason in PAUSES:
                state.put_run(_released(run, at))
        elif _is_ahead(state, run, at):
            ahead.append(run)
        elif run.reason is not pause:
            state.put_run(held(run, pause))
    return ahead


def _is_ahead(state: ClusterState, run: Run, at: datetime) -> bool:
    if run.is_held or not is_from_schedule(run) or run.nominal_time <= at:
        return False
    # Members are claimed ahead too. Skipping only the others would drop a part of the group.
    members = state.group_index.members.get(run.group)
    return members is None or len(members.pending) == len(members.runs)


def follows_edits(run: Run) -> bool:
    """Whether a pause holds the run, which must then not keep a version that is being fixed."""
    return run.is_held and run.reason in PAUSES and run.approval is None


def runs_to_update(state: ClusterState, old: Job | None, spec: JobSpec) -> list[str]:
    """Return the IDs of the runs that an edit affects, because a pause holds or will hold them."""
    if old is None:
        return []
    edited = replace(old, spec=spec)
    is_same = replace(spec, paused=old.spec.paused) == old.spec
    found = []
    for run in state.in_order(state.runs_of_job(old.id)):
        if not run.is_withdrawable or run.approval is not None:
            continue
        if is_same and run.job_version != old.version:
            continue
        if follows_edits(run) or stopping_pause(gates_of(run), edited, is_cluster_paused=False):
            found.append(run.id)
    return found


def fields_in_conflict(state: ClusterState, run: Run, spec: JobSpec) -> list[str]:
    """Return the changed fields that keep a held run from continuing with a new definition."""
    # One record cannot name two scripts for its attempts.
    names = (*_SHAPE, *CODE) if run.attempts or run.claimed_at else _SHAPE
    return changed_fields(state, run, spec, names)


def changed_fields(state: ClusterState, run: Run, spec: JobSpec, names: Iterable[str]) -> list[str]:
    """Return those of the fields in which a definition differs from the run's own."""
    own = state.job_version(run.job_id, run.job_version)
    return [it for it in names if own and getattr(own.spec, it) != getattr(spec, it)]


class Hold(Part, frozen=True, kw_only=True):
    run_id: str
    reason: MaybeReason = None
    """None releases the run."""
    detail: str = ""


class HoldRuns(LeaderCommand[None], frozen=True, kw_only=True, tag="HoldRuns"):
    """Hold or release unclaimed runs. A pause takes precedence."""

    holds: tuple[Hold, ...]

    def apply(self, state: ClusterState) -> Outcome[None]:
        for hold in self.holds:
            run = state.open_runs.get(hold.run_id)
            if run is None or not run.is_withdrawable or run.reason in PAUSES:
                continue
            if hold.reason is None and run.is_held:
                state.put_run(_released(run, self.at))
            elif hold.reason is not None and hold.reason in HOLDS - PAUSES:
                state.put_run(held(run, hold.reason, hold.detail))
        return Outcome()

    def affected_run_ids(self) -> Iterable[str]:
        return (hold.run_id for hold in self.holds)
