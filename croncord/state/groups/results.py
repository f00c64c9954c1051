# Replicated state: CONTRIBUTING.md says how to change it.
"""Turns the results of a group's members into one result.

That result is a copy of one member's record with the group's verdict. Dependent
jobs, alerts, the failure count and the job's result get it in place of the members, so they need no
rules for groups.
"""

from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta
from functools import reduce
from typing import NamedTuple

from msgspec.structs import replace

from croncord.domain.feature_level import Rule
from croncord.domain.runs.group_verdict import counts_as_failure, has_changed_node, member_result
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import FanOutData, Run
from croncord.domain.runs.status import MEMBER_RESULTS_WORST_FIRST
from croncord.state.groups.fan_out_data import (
    drop_fan_out_data,
    member_fan_out_data,
    member_fan_out_data_at_level_7,
    store_fan_out_data,
    stored_fan_out_data,
    with_fan_out_data,
)
from croncord.state.groups.group import GROUPS, Group, group_of, retract_loss
from croncord.state.state import ClusterState
from croncord.text.format import plural


class Ending(NamedTuple):
    """The consequences of a finished run."""

    result: Run | None = None
    """None for a member, until its group ends."""
    notified: Run | None = None
    """The result for alerts. A group has it early if its rollout stops."""
    is_correction: bool = False
    is_tolerated: bool = False


def close_member(state: ClusterState, run: Run, at: datetime, *, is_correction: bool) -> Ending:
    """Store the final record of a member, and count it."""
    groups = GROUPS.of(state)
    retract_loss(state, run.id)
    before = group_of(state, run)
    # A lost member that reports late has already given up its place in the batch.
    had_place = run.id in state.open_runs and run.turn is not None
    state.close_run(run)
    if is_correction and (run.group not in groups or before.generation != run.inherited.generation):
        return Ending()  # a late result for a group that was forgotten or continued since
    state.group_index.mark(run)  # a late result can stop the rollout too
    store_fan_out_data(state, run.group, run.shard_index, _passed_on(state, run))
    group = _with_evidence(_with_result(before, run), run)
    if had_place and group.pause_seconds:
        group = _with_pause(group, run, at)
    if group.tally.total < group.size:
        return _store_progress(state, group, run)
    return _end_group(state, group, run)


def _store_progress(state: ClusterState, group: Group, run: Run) -> Ending:
    """Store a group that still lacks results. If this member stops its rollout, alert at once."""
    groups = GROUPS.of(state)
    is_stoppable = not group.stop_cause and not group.has_ended
    if is_stoppable and (cause := _stop_cause(group, run)):
        groups[run.group] = replace(group, stop_cause=cause)
        return Ending(notified=_result_of_stop(group, run, cause))
    groups[run.group] = group
    return Ending()


def _end_group(state: ClusterState, group: Group, run: Run) -> Ending:
    """Give a group its result, because `run` was the last member without one."""
    groups = GROUPS.of(state)
    groups.pop(run.group, None)
    member_data = stored_fan_out_data(state, run.group, group.size)
    if group.lost:  # keep the group, because a returning node can still change its result
        _forget_settled(state)
        groups[run.group] = replace(group, has_ended=True)
    else:
        drop_fan_out_data(state, run.group, group.size)
    result = _result(group, run)
    if result is not None:
        result = with_fan_out_data(result, member_data)
        state.add_group_result(result)
    was_notified = (group.stop_cause or group.has_ended) and group.tally.verdict == "failure"
    return Ending(
        result=result,
        notified=None if was_notified else result,
        is_correction=group.has_ended,
        is_tolerated=group.tally.verdict == "tolerated",
    )


def _passed_on(state: ClusterState, run: Run) -> FanOutData | None:
    if not state.has(Rule.MASKED_LOGS):
        return member_fan_out_data_at_level_7(run)
    return member_fan_out_data(run)


def with_group_results(runs: Iterable[Run]) -> Iterator[Run]:
    """Replace the members of each group in a run history by its result, or by an active member."""
    groups: dict[str, list[Run]] = {}
    for run in runs:
        if run.group:
            groups.setdefault(run.group, []).append(run)
        else:
            yield run
    for members in groups.values():
        active = (it for it in members if it.is_open)
        empty = Group(size=len(members), batch=1)
        if found := next(active, None) or _result(
            reduce(_with_result, members, empty), members[-1]
        ):
            ordered = sorted(members, key=lambda it: it.shard_index)
            yield with_fan_out_data(found, map(member_fan_out_data, ordered))


def _with_result(group: Group, run: Run) -> Group:
    group = replace(
        group,
        tally=group.tally.with_run(run),
        lost=group.lost + (run.state is RunState.LOST),
        request=group.request or run.inherited.request,
    )
    if member_result(run) not in ("succeeded", "nothing"):
        known = group.problem if group.problem and group.problem.id != run.id else run
        return replace(group, problem=min(known, run, key=_problem_order))
    return replace(group, success=min(run, group.success or run, key=_success_order))


def _with_evidence(group: Group, run: Run) -> Group:
    """Note what a finished member shows about the script, and which node it has changed."""
    if member_result(run) == "succeeded" and run.turn and run.turn.is_canary:
        group = replace(group, passed_canaries=group.passed_canaries + 1)
    if has_changed_node(run):
        group = replace(group, changed_nodes=(*group.changed_nodes, run.target))
    return group


def _problem_order(run: Run) -> tuple[int, bool]:
    # A lost member comes last, because its node can still report a success.
    return MEMBER_RESULTS_WORST_FIRST.index(member_result(run)), run.state is RunState.LOST


def _success_order(run: Run) -> tuple[bool, bool, bool]:
    """Rank the successes: nothing to do after a failure, warning, plain success, nothing to do."""
    return not run.variant, run.reason is not Reason.WARNING, run.reason is Reason.NOTHING_TO_DO


def _with_pause(group: Group, run: Run, at: datetime) -> Group:
    """Start the pause of a member's place. One that never started passes on the rest of its own."""
    has_run = run.claimed_at is not None
    free_at = at + timedelta(seconds=group.pause_seconds) if has_run else run.due_at
    if has_run and run.turn and run.turn.is_canary and not group.canaries_left:
        return replace(group, not_before=free_at, free_at=())
    if group.batch >= group.size:  # no member waits for this place
        return group
    return replace(group, free_at=tuple(sorted(it for it in (*group.free_at, free_at) if it > at)))


def _stop_cause(group: Group, run: Run) -> str:
    result = member_result(run)
    if run.turn and run.turn.is_canary and result in ("failed", "killed"):
        return f"canary run {run.id} {'failed' if result == 'failed' else 'was killed'}"
    failed = group.tally.failures
    limit = group.max_failures
    if not counts_as_failure(run) or limit is None or failed <= limit:
        return ""
    what = "failed or missed a node" if group.tally.missed_nodes else "failed"
    return f"{plural(failed, 'run')} {what}, and rollout.max_failures is {limit}"


def _result_of_stop(group: Group, run: Run, cause: str) -> Run:
    text = f"the rollout stopped after {group.tally.total} of {group.size} runs: {cause}"
    return _for_group(run, text)


def _result(group: Group, last: Run) -> Run | None:
    """Return None if only members from before a rerun decide it: their consequences have happened."""
    verdict = group.tally.verdict
    run = group.problem if verdict in ("failure", "skipped") else group.success or group.problem
    if run is None:
        return None
    if verdict == "tolerated":
        run = replace(run, state=RunState.SUCCEEDED, reason=Reason.WARNING)
    elif verdict == "success" and run.reason is Reason.NOTHING_TO_DO:
        # The members that did work ran before the group was continued.
        run = replace(run, state=RunState.SUCCEEDED, reason=None)
    elif verdict == "failure" and run.state is RunState.SKIPPED:
        # No member failed, but the rollout stopped or all workers left.
        run = replace(run, state=RunState.MISSED, reason=Reason.ROLLOUT_STOPPED)
    elif verdict == "skipped" and run.state is not RunState.SKIPPED:
        # A member was skipped before the group was continued, and was not repeated.
        run = replace(run, state=RunState.SKIPPED, reason=Reason.ROLLOUT_STOPPED)
    if run.variant and verdict != "nothing":
        detail = f"run {run.id} found nothing to do after it had failed"
        run = replace(run, variant="member_after_failure", detail=detail)
    request = last.inherited.request or run.inherited.request or group.request
    run = replace(
        run,
        finished_at=last.finished_at,
        fire_dependents=last.fire_dependents,
        inherited=replace(run.inherited, request=request),
    )
    return _for_group(run, f"group of {plural(group.size, 'run')}: {group.tally.text}")


def _for_group(run: Run, summary: str) -> Run:
    """Turn a member's record into that of its group, with `summary` at the start of the detail."""
    is_about_upstream = run.detail.startswith(f"run {run.upstream} of ")
    own = "" if is_about_upstream else run.detail
    item = f'failed item: "{run.item}"' if run.item and member_result(run) == "failed" else ""
    detail = "; ".join(filter(None, (summary, item, own)))
    return replace(run, target="", item="", shard_index=0, shard_count=1, detail=detail)


def _forget_settled(state: ClusterState) -> None:
    """Remove the ended groups whose lost members the state no longer retains."""
    groups = GROUPS.of(state)
    needed = {run.group for run in state.lost.values()} | state.group_index.members.keys()
    for group_id in [key for key, it in groups.items() if it.has_ended and key not in needed]:
        drop_fan_out_data(state, group_id, groups.pop(group_id).size)
