# Replicated state: CONTRIBUTING.md says how to change it.
"""Makes unclaimed runs wait again when their files have changed or their node is unavailable.

A run that has done nothing yet gives up its files. A retry, a rerun and the rest of a group that has
started keep their paths, because their work is that of those files.

While the node with a group's file is unavailable, the remaining items wait until `wait_until`, and an
inbox processes no later files.
"""

from collections.abc import Iterable, Sequence
from typing import Annotated

import msgspec
from msgspec.structs import replace

from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.domain.runs.wait import Condition, Wait
from croncord.state.command import Command, LeaderCommand, Part
from croncord.state.state import ClusterState, Outcome
from croncord.state.waiting.file_conditions import FINDINGS_MAX
from croncord.state.waiting.progress import with_wait_reopened
from croncord.state.waiting.used_files import return_file


class ChangedFiles(Part, frozen=True, kw_only=True):
    run_id: str
    fence: int
    """Identifies the assignment for which the node checked."""
    positions: Annotated[tuple[int, ...], msgspec.Meta(max_length=20)]
    """Those of the conditions that no longer hold."""


class ReportChangedFiles(Command[None], frozen=True, kw_only=True, tag="ReportChangedFiles"):
    """A node's answer to an assignment, in place of a claim. Outdated changes are ignored."""

    is_audited = False

    node: str
    changes: Annotated[tuple[ChangedFiles, ...], msgspec.Meta(max_length=FINDINGS_MAX)]

    def apply(self, state: ClusterState) -> Outcome[None]:
        for change in self.changes:
            run = state.open_runs.get(change.run_id)
            if run is None or run.wait is None or not run.wait.needs_launch_check:
                continue
            if (run.state, run.node, run.fence) != (RunState.PENDING, self.node, change.fence):
                continue
            if run.attempts:
                _reopen_retry(state, run, run.wait, change.positions)
            else:
                _reopen_all(state, run, run.wait, node=self.node)
        return Outcome()

    def affected_run_ids(self) -> Iterable[str]:
        return (change.run_id for change in self.changes)


class UnpinRuns(LeaderCommand[None], frozen=True, kw_only=True, tag="UnpinRuns"):
    """Let other nodes look for the files of these runs, and of the runs that share them."""

    run_ids: tuple[str, ...]

    def apply(self, state: ClusterState) -> Outcome[None]:
        for run in map(state.open_runs.get, self.run_ids):
            if run is not None and run.wait is not None:
                _reopen_all(state, run, run.wait, node="")
        return Outcome()

    def affected_run_ids(self) -> Iterable[str]:
        return self.run_ids


def _reopen_retry(state: ClusterState, run: Run, wait: Wait, positions: Sequence[int]) -> None:
    """Leave the other conditions met: the last attempt may have moved their files away."""
    conditions = tuple(
        _for_same_path(it) if it.file and position in positions else it
        for position, it in enumerate(wait.conditions)
    )
    if conditions != wait.conditions:
        state.put_run(with_wait_reopened(run, replace(wait, conditions=conditions)))


def _reopen_all(state: ClusterState, run: Run, wait: Wait, *, node: str) -> None:
    """Reopen the runs that have the same files. Those that keep their paths wait on `node`."""
    triggers: dict[str, list[Run]] = {}
    for it in state.in_order(state.waits.with_same_files(run, wait).values()):
        triggers.setdefault(it.group if it.item else it.id, []).append(it)
    for runs in triggers.values():
        first = runs[0]
        keeps_paths = bool(first.item) and len(runs) < first.shard_count
        if not keeps_paths and wait.new_file and any(it.takes_new_file for it in wait.files):
            keeps_paths = not return_file(state, first.job_id, wait.new_file)
        for it in runs:
            state.put_run(_reopened(it, node, keeps_paths=keeps_paths))


def _reopened(run: Run, node: str, *, keeps_paths: bool) -> Run:
    if run.wait is None:
        return run
    if run.wait.missing_files:  # a rerun that is still waiting
        return replace(run, wait=replace(run.wait, node=node))
    conditions = []
    for it in run.wait.conditions:
        if not it.file:
            conditions.append(it)
        elif keeps_paths or it.is_repeated:
            conditions.append(_for_same_path(it))
        else:
            conditions.append(replace(it, met_at=None, met_by="", found=None))
    wait = replace(run.wait, conditions=tuple(conditions))
    return with_wait_reopened(run, replace(wait, node=node if wait.continues_work else ""))


def _for_same_path(condition: Condition) -> Condition:
    found = condition.found if condition.is_new else None
    return replace(
        condition, file=condition.met_by, is_repeated=True, found=found, met_at=None, met_by=""
    )
