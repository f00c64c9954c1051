"""Which runs of a workflow run still count after reruns. Pure.

Run ids sort by nominal time and then by a digest, so they say nothing about the order of events.

This is not part of the replicated state: the service sends what it finds here with the command.
"""

from collections.abc import Collection, Iterable, Sequence
from datetime import datetime

from croncord.domain.runs.record import Run, newest_in_slots, slots_overlap
from croncord.domain.runs.status import status


def event_order(run: Run) -> tuple[datetime, bool, bool, int]:
    """Return a sort key for the order in which runs were created."""
    return run.decided_at, run.is_open, bool(run.rerun_of), run.fence


def current_runs(runs: Iterable[Run]) -> list[Run]:
    """Return the runs that no rerun has superseded, directly or upstream, oldest first.

    An active run always counts: it can still do its work with the inputs from before the rerun.
    """
    ordered = _by_generation(runs)
    outdated = outdated_runs(ordered)
    # The record of an omitted step replaces no run, so a failed load outlasts an idle extract.
    valid = [it for it in ordered if it.id not in outdated]
    known = {it.id for it in valid}
    valid.sort(key=lambda it: not (_had_no_input(it) and it.upstream in known))
    current = {run.id for run in _newest(valid)}
    return [run for run in ordered if run.is_open or run.id in current]


def outdated_runs(runs: Iterable[Run]) -> set[str]:
    """Return the ids of the runs whose inputs come from a run that a rerun has superseded.

    What a run has produced is superseded only by a rerun that is active or did work too.
    """
    ordered = _by_generation(runs)
    repeated = {run.id for run in ordered} - {run.id for run in _newest(ordered)}
    if not repeated:
        return set()
    standing = repeated & {run.id for run in _newest(_productive(ordered))}
    return _downstream_of(repeated - standing, ordered, stop_at=standing)


def fruitless_reruns(step: Run, runs: Collection[Run]) -> set[str]:
    """Return the IDs of the upstream reruns that a repetition of a step ignores, with what they skipped.

    These are the reruns that produced nothing: they failed, were killed or had nothing to do. For
    example, `extract` succeeds, `load` fails, and a rerun of `extract` finds nothing new. A retry of
    `load` still gets the inputs from the first `extract`.

    If a step was active during such a rerun, the workflow run is incomplete until that step is rerun.
    """
    sources = _sources_of(step, runs)
    productive = {it.id for it in _productive(runs)}
    found = {
        run.id
        for run in runs
        if run.inherited.generation
        and run.id not in productive
        and any(repeats(run, it) for it in sources.get(run.job_id, {}).values())
    }
    omitted = (it for it in runs if it.was_passed_over or _had_no_input(it))
    return found | _downstream_of(found, omitted)


def _sources_of(step: Run, runs: Iterable[Run]) -> dict[str, dict[str, Run]]:
    """Return, by job ID and slot, the runs that did work and led to a step, directly or not."""
    unvisited = {run.id: run for run in runs}
    sources: dict[str, dict[str, Run]] = {}
    todo = [step]
    while todo:
        run = todo.pop()
        for run_id in run.joined or (run.upstream,):
            upstream = unvisited.pop(run_id, None)
            if upstream is None:
                continue
            todo.append(upstream)
            if upstream.did_work:
                sources.setdefault(upstream.job_id, {})[upstream.slot] = upstream
    return sources


def repeats(run: Run, earlier: Run) -> bool:
    """Whether a run of a workflow run is a later try at the same step, node and item."""
    if run.job_id != earlier.job_id or run.inherited.generation <= earlier.inherited.generation:
        return False
    if run.item and earlier.item:  # a new list can have the item at another position
        return (run.inherited.lane, run.item) == (earlier.inherited.lane, earlier.item)
    return run.rerun_of == earlier.id or slots_overlap(run.slot, earlier.slot)


def _productive(runs: Collection[Run]) -> list[Run]:
    """Return the runs that are active or did work. To list no items for a fan-out is no work."""
    empty = (it for it in runs if it.variant == "empty_list" and not it.never_started)
    # Of a join's upstream runs, only those of its own generation count; earlier ones keep their work.
    listed_nothing = {
        (key, it.inherited.generation) for it in empty for key in it.joined or (it.upstream,)
    }
    return [
        it
        for it in runs
        if it.is_open or (it.did_work and (it.id, it.inherited.generation) not in listed_nothing)
    ]


def _had_no_input(step: Run) -> bool:
    return status(step).dependents in ("not_needed", "empty")


def _downstream_of(
    run_ids: Iterable[str], runs: Iterable[Run], stop_at: Collection[str] = ()
) -> set[str]:
    """Return the ids of the runs that these runs led to, directly or through others."""
    children: dict[str, set[str]] = {}
    for run in runs:
        for upstream in run.joined or (run.upstream,):
            children.setdefault(upstream, set()).add(run.id)
    found: set[str] = set()
    todo = [*run_ids]
    while todo:
        fresh = children.get(todo.pop(), set()) - found
        found |= fresh
        todo += (it for it in fresh if it not in stop_at)
    return found


def _by_generation(runs: Iterable[Run]) -> list[Run]:
    return sorted(runs, key=lambda run: (run.inherited.generation, event_order(run)))


def _newest(ordered: Sequence[Run]) -> list[Run]:
    known = {run.id for run in ordered}

    def slot_of(run: Run) -> str:
        # A stored step can lack its lane; its upstream run then identifies the path.
        has_no_lane = not run.inherited.lane and not run.joined and run.upstream in known
        return f"{run.job_id} {run.flow_id} {run.upstream if has_no_lane else ''}{run.slot}"

    # A later group replaces all of an earlier one, which may have had more members.
    groups = {
        (run.job_id, run.flow_id, run.inherited.lane): run.group for run in ordered if run.group
    }
    current = {"", *groups.values()}
    return [run for run in newest_in_slots(ordered, slot_of) if run.group in current]


def still_needed(runs: Collection[Run], owed: Collection[str]) -> set[str]:
    """Return a workflow run's open failures, except those of handlers whose cause was repeated."""
    failed = (run.id for run in runs if status(run).dependents == "failure")
    return set(owed) - (_downstream_of(failed, runs) & outdated_runs(runs))
