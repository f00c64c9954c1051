"""Checks the members and the pace of a run group against its processes."""

from tests.simulation.batch.history import (
    NEVER,
    NOTHING,
    SAMPLE_SECONDS,
    SKEW_SECONDS,
    WORKED,
    Pace,
)
from tests.simulation.batch.hold_rules import pauses_of
from tests.simulation.batch.launches import FAILED, Evidence, Launch, share


def check_group(seen: Evidence, launch: Launch) -> None:
    _check_members(seen, launch)
    _check_kill(seen, launch)
    if not launch.processes:
        return
    revisions = {it.revision for it in launch.processes}
    was_held = any(
        it.began < launch.ended and launch.first.created < it.ended
        for it in pauses_of(seen, launch)
    )
    # Held runs get the new version (reference/workflows.md).
    seen.require(len(revisions) == 1 or was_held, "a group keeps its version", launch)
    seen.count("groups of an edited job", revisions != {0})
    pace = launch.job.paces[min(revisions)]
    _check_pace(seen, launch, pace)
    seen.count("groups with a lost run", launch.has_loss)
    # A rollout stays stopped after a lost run succeeds (reference/workflows.md).
    if not launch.has_loss:
        _check_stop(seen, launch, pace)
    _check_changed_nodes(seen, launch)
    _check_overlap(seen, launch)


def _slots(seen: Evidence, launch: Launch) -> tuple[str, ...]:
    if launch.job.takes_items:
        return seen.processes[launch.first.upstream][-1].printed_items
    return launch.job.items or launch.job.nodes


def _check_members(seen: Evidence, launch: Launch) -> None:
    slots = sorted(it.slot for it in launch.runs)
    if launch.previous is None:
        if launch.processes or launch.result in ("success", "nothing"):
            expected = sorted(_slots(seen, launch))
            seen.require(slots == (expected or [""]), "one run for each item or node", launch)
            seen.count("empty lists", not expected)
            seen.count("nodes without a capability", launch.job.needs_containers)
        return
    reruns = {it.subject for it in seen.requests(launch, "rerun")}
    is_rerun = len(slots) == 1 and any(seen.history.runs[it].slot in slots for it in reruns)
    # Not observable: whether a late result arrived before the group was continued.
    if not is_rerun and not launch.previous.has_loss:
        unfinished = (it for it in launch.previous.members.values() if it.state != "succeeded")
        is_rest = slots == sorted(it.slot for it in unfinished)
        seen.require(is_rest, "continue repeats what did not succeed", launch)


def _check_kill(seen: Evidence, launch: Launch) -> None:
    for kill in seen.requests(launch, "kill_group"):
        if kill.result == "accepted" and seen.launch_of[kill.subject] is launch:
            ended = max([launch.ended, *(it.ended for it in launch.processes)])
            seen.require(seen.is_prompt(kill.answered, ended), "a group kill ends all", launch)


def _check_pace(seen: Evidence, launch: Launch, pace: Pace) -> None:
    batch = max(1, share(pace.batch, len(launch.members)))
    pause = max(0, pace.pause_seconds - SKEW_SECONDS)
    started = [seen.processes[it] for it in dict.fromkeys(it.run_id for it in launch.processes)]
    # A lost run frees its place (reference/workflows.md).
    started = [it for it in started if not seen.history.runs[it[0].run_id].was_lost]
    for number, attempts in enumerate(started):
        began, earlier = attempts[0].began, [it[-1] for it in started[:number]]
        if number >= batch:
            seen.require(sum(it.ended > began for it in earlier) < batch, "batch size", launch)
            if pause:
                taken = sum(it.ended + pause > began for it in earlier)
                seen.require(taken < batch, "pause between runs", launch)
        if pace.first and number and not launch.has_loss:
            passed = sum(it.exit_code in WORKED and it.ended <= began for it in earlier)
            active = sum(it.ended > began for it in earlier)
            is_allowed = passed >= pace.first or passed + active < pace.first
            seen.require(is_allowed, "canaries do work first", launch)
            seen.count("canaries without work", earlier[0].exit_code == NOTHING)
    # Each node waits for its own file (reference/workflows.md).
    if batch == 1 and not (launch.job.nodes and launch.job.awaited_file):
        order = [seen.history.runs[it[0].run_id].slot for it in started]
        expected = [it for it in _slots(seen, launch) if it in order]
        seen.require(order == expected, "members start in order", launch)


def _check_stop(seen: Evidence, launch: Launch, pace: Pace) -> None:
    failures = sorted(it.ended for it in launch.members.values() if launch.is_failure(it))
    limit = NEVER if launch.job.max_failures is None else launch.tolerated_failures
    # A user can rerun one run of a stopped rollout (workflows/fan-out.md).
    if len(failures) > limit and len(launch.runs) > 1:
        has_stopped = seen.is_prompt(failures[limit], launch.processes[-1].began, 0.5)
        seen.require(has_stopped, "too many failures stop a rollout", launch)
    if any(it.reason == "rollout_stopped" for it in launch.runs):
        states = [it.state for it in launch.runs]
        passed = sum(it.exit_code in WORKED for it in launch.processes)
        has_bad_canary = passed < pace.first and {*FAILED, "killed"} & {*states}
        seen.require(has_bad_canary or len(failures) > limit, "a stop has a cause", launch)
        seen.count("failed canaries", has_bad_canary)
    seen.count("groups with tolerated failures", failures and launch.result == "success")


def _check_changed_nodes(seen: Evidence, launch: Launch) -> None:
    if not launch.job.nodes:
        return
    for time, node in seen.history.outages:
        earlier = (it for it in launch.processes if it.node == node and it.began < time)
        if any(it.exit_code != NOTHING for it in earlier) and time < launch.ended:
            starts = [it for it in launch.processes if time - SAMPLE_SECONDS < it.began <= time]
            seen.require(not starts, "a rollout holds while a changed node is down", launch)


def _check_overlap(seen: Evidence, launch: Launch) -> None:
    def is_exclusive(it: Launch) -> bool:
        # The script of a lost run can overlap with a newer run (jobs/concurrency.md).
        return not it.has_loss and it.first.nominal_time > 0  # backfills have their own limit

    if launch.job.overlap != "allow" and is_exclusive(launch):
        others = (it for it in seen.launches[launch.job.name] if it is not launch)
        for other in filter(is_exclusive, others):
            pairs = ((a, b) for a in other.processes for b in launch.processes)
            overlaps = any(a.began <= b.began < a.ended for a, b in pairs)
            seen.require(not overlaps, "groups do not overlap", f"{launch} and {other}")
