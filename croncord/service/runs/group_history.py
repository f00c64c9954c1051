"""Selects the members of a run group that a resume or a rerun repeats."""

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from croncord.domain.runs.group_verdict import has_changed_node, member_result, tally_of
from croncord.domain.runs.record import FanOutData, Run
from croncord.domain.runs.status import counted_runs, status
from croncord.domain.runs.superseding import current_runs
from croncord.errors import Conflict
from croncord.state.groups.fan_out_data import combined, fan_out_data_of, member_fan_out_data
from croncord.state.groups.repeating import STILL_ACTIVE, GroupRepetition, RepeatedMember
from croncord.state.groups.results import with_group_results
from croncord.state.state import ClusterState


class GroupHistory:
    """The records of one group."""

    def __init__(self, group: str, rows: Iterable[Run]) -> None:
        members = (it for it in rows if it.group == group)
        self._rows = sorted(members, key=lambda it: (it.inherited.generation, it.shard_index))
        self._newest = {it.shard_index: it for it in self._rows}
        self._undone = [it for it in self._newest.values() if _is_undone(it)]
        self._repetitions = {it.rerun_of: it for it in reversed(self._rows)}
        self._has_ended = not any(it.is_open for it in self._rows)

    def can_resume(self, run: Run) -> bool:
        return self.repetition(run) is None and bool(self._undone)

    def repetition(self, run: Run) -> Run | None:
        """Return the run that has repeated this one, unless only others are left to continue."""
        known = self._repetitions.get(run.id)
        if known and self._has_ended and not _is_undone(known) and self._undone:
            return None
        return known

    def to_resume(self, run: Run) -> tuple[Run, GroupRepetition]:
        """Select all members whose work is not done. Raises Conflict."""
        current = self._current(run)
        undone = self._undone
        if not undone:
            raise Conflict(
                "there is nothing left to rerun: all runs of the group succeeded",
                hint="Start a new run of the job instead.",
            )
        first = next((it for it in undone if it.id == run.id), undone[0])
        first = replace(first, fire_dependents=self._rows[0].fire_dependents)
        repetition = _repetition(current, first, undone)
        changed = {it.target for it in self._rows if has_changed_node(it)}
        repetition = replace(repetition, changed_nodes=tuple(sorted(changed)))
        return first, repetition

    def to_rerun(self, run: Run) -> tuple[Run, GroupRepetition]:
        """Select only this member. Raises Conflict."""
        current = self._current(run)
        run = replace(run, fire_dependents=self._rows[0].fire_dependents)
        return run, _repetition(current, run, [run])

    def _current(self, run: Run) -> list[Run]:
        if not self._has_ended:
            raise Conflict(
                STILL_ACTIVE,
                hint=f"Wait for it to finish, or end it with `croncord run kill {run.id} --group`.",
            )
        newest = self._newest
        if len(newest) < run.shard_count:
            raise Conflict(
                f"the run history has only {len(newest)} of the group's {run.shard_count} runs",
                hint="If retention has deleted the others, start a new run of the job instead.",
            )
        return [it for it in self._rows if newest[it.shard_index] is it]


def _is_undone(run: Run) -> bool:
    return member_result(run) not in ("succeeded", "nothing", "left")


def _has_failed(run: Run) -> bool:
    return _is_undone(run) and (run.claimed_at is not None or run.repeats_failure)


def _repetition(current: list[Run], first: Run, repeated: list[Run]) -> GroupRepetition:
    positions = {it.shard_index for it in repeated}
    return GroupRepetition(
        id=first.group,
        item=first.item,
        others=tuple(
            RepeatedMember(run_id=it.id, shard_index=it.shard_index, target=it.target, item=it.item)
            for it in repeated
            if it.id != first.id
        ),
        failed=tuple(it.shard_index for it in repeated if _has_failed(it)),
        kept=tally_of(it for it in current if it.shard_index not in positions),
        handovers=tuple(
            (it.shard_index, found)
            for it in current
            if it.shard_index not in positions and (found := member_fan_out_data(it))
        ),
    )


def upstream_members(run: Run, rows: Collection[Run]) -> tuple[str, ...]:
    """Return the upstream group members whose outputs and artifacts a repeated step gets.

    `rows` are the records of its workflow run. A member that retention has deleted stays listed,
    so that the node reports it as missing instead of starting the script with fewer inputs.
    """
    known = {it.id for it in rows}
    deleted = [it for it in run.upstream_members if it not in known]
    upstream = _with_their_groups(_direct_upstream(run), rows)
    return (*deleted, *combined(map(fan_out_data_of, _results(upstream))).members)


def upstream_item_list(state: ClusterState, run: Run, rows: Collection[Run]) -> FanOutData | None:
    """Return the items over which a repeated step fans out, from the job that lists them."""
    job = state.jobs.get(run.job_id)
    source = state.job_named(job.spec.for_each.from_job) if job else None
    if source is None:
        return None
    if run.group:
        return None  # the step has fanned out before, so its members are repeated
    direct = _direct_upstream(run)
    if not direct <= {it.id for it in rows}:
        return None  # retention has deleted a record, and a partial list would omit work
    source_runs = [it for it in _with_their_groups(direct, rows) if it.job_id == source.id]
    results = _results(source_runs)
    if not results or _lacks_members(source_runs) or not _all_succeeded(results):
        return None
    return combined(map(fan_out_data_of, results))


def _direct_upstream(run: Run) -> set[str]:
    return set(run.joined or (run.upstream,))


def _results(runs: Collection[Run]) -> list[Run]:
    """Return the runs by slot, with one record for each whole group."""
    return sorted(with_group_results(runs), key=lambda it: it.slot)


def _with_their_groups(run_ids: Collection[str], rows: Collection[Run]) -> list[Run]:
    """Return the current runs among those with these IDs and the other members of their groups."""
    groups = {it.group for it in rows if it.id in run_ids and it.group}
    return [it for it in current_runs(rows) if it.id in run_ids or it.group in groups]


def _lacks_members(runs: Collection[Run]) -> bool:
    """Whether a group has fewer records than members, as after retention has deleted some."""
    return any(it.shard_count > len(runs) for it in runs if it.group)


def _all_succeeded(runs: list[Run]) -> bool:
    """Whether all runs have ended, and none counts as failed or skipped for downstream jobs."""
    return not any(
        it.is_open or status(it).dependents in ("failure", "skipped") for it in counted_runs(runs)
    )
