"""More promises over a whole scenario: locks, dependents, backfills, rows per node, what runs on."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from datetime import timedelta

from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.record import Run
from croncord.state.runs.backfills import Backfill
from tests.simulation.cluster.descriptions import seconds, told
from tests.simulation.cluster.invariants import is_tick
from tests.simulation.cluster.machine import Witness
from tests.simulation.cluster.queries import due_ticks, left_out

Found = Iterator[tuple[str, str]]


def locks_are_not_shared(scenario) -> Found:
    """Processes that hold one lock at the same time, as the scripts saw it."""
    account = scenario.world.account
    holders: dict[str, list[tuple[Witness, int]]] = defaultdict(list)
    for witness in sorted(scenario.world.witnesses, key=lambda w: w.began):
        run = account.seen.get(witness.key.run_id)
        # A lost run releases its locks (jobs/concurrency.md).
        if run is None or was_lost(account, run):
            continue
        for lock in account.definition_of_attempt(run, witness.key.attempt).locks:
            name, _, places = lock.partition(":")
            alive = [(w, n) for w, n in holders[name] if w.ended is None or w.ended > witness.began]
            alive.append((witness, int(places or 1)))
            if len(alive) > min(n for _, n in alive):
                yield "lock", f"{name}: {[told(w) for w, _ in alive]}"
            holders[name] = alive


def was_lost(account, run: Run) -> bool:
    """Whether a run was given up at any time."""
    rows = account.rows.get(run.id, ())
    return run.id in account.given_up or RunState.LOST in {row.state for row in rows}


def dependents_follow_from_an_end(scenario) -> Found:
    account = scenario.world.account
    made: dict[tuple[str, str], list[Run]] = defaultdict(list)
    for run in account.seen.values():
        if run.trigger is Trigger.AFTER:
            made[run.upstream, run.job_id].append(run)
    for key, runs in made.items():
        if key not in account.dependents.wanted:
            yield "extra", f"it follows from no end: {told(runs[0])}"
        targets = [run.target for run in runs]
        if node := account.dependents.only_on.get(key):
            is_complete = targets == [node]
        else:
            is_complete = len(runs) in {run.shard_count for run in runs}
        if len(set(targets)) != len(targets) or not is_complete:
            yield "double", f"{key} has rows {[told(run) for run in runs]}"


def backfills_make_what_was_asked_for(scenario) -> Found:
    account = scenario.world.account
    asked: dict[tuple[str, str], set] = {}
    for each in account.applied:
        if isinstance(each.command, Backfill) and each.outcome.refusal is None:
            key = (each.command.job_id, each.command.backfill_id)
            asked.setdefault(key, set()).update(each.command.ticks)
    made: dict[tuple[str, str], list[Run]] = defaultdict(list)
    for run in account.seen.values():
        if run.trigger is Trigger.BACKFILL:
            made[run.job_id, run.backfill].append(run)
    for key in asked.keys() | made.keys():
        wanted, rows = asked.get(key, set()), made.get(key, [])
        if {run.nominal_time for run in rows} != wanted:
            yield (
                "unexplained",
                f"backfill {key}: asked for {sorted(wanted)}, made {len(rows)} rows",
            )
        for (tick, target), count in Counter((r.nominal_time, r.target) for r in rows).items():
            if count > 1:
                yield "double", f"backfill {key} has {count} rows for {tick} {target}"


def one_shots_are_consumed_once(scenario) -> Found:
    """`@at` is due once, whatever failed then."""
    account = scenario.world.account
    for timing in account.timings:
        if len(timing.spec.schedule) != 1 or not timing.spec.schedule[0].startswith("@at "):
            continue
        until = timing.closes
        runs = [
            run
            for run in account.seen.values()
            if run.job_id == timing.job_id and is_tick(run)
            if run.nominal_time > timing.opens and (until is None or run.nominal_time <= until)
            # A clock that is a little off has an edit happen before the ticks that follow from it.
            if account.definition_of(run).schedule == timing.spec.schedule
        ]
        if len({seconds(run.nominal_time) for run in runs}) > 1:
            yield "double", f"{timing.spec.schedule} was due at {[told(run) for run in runs]}"


def what_runs_is_followed(scenario) -> Found:
    """A script that lives on a node which answers is known as running, whatever happened before."""
    account = scenario.world.account
    for witness in scenario.world.witnesses:
        run = account.seen.get(witness.key.run_id)
        is_known = run is None or run.attempt != witness.key.attempt or run.is_open
        # Not observable: a removed node reports nothing.
        if is_known or witness.ended is not None or witness.node not in account.state.nodes:
            continue
        if run.state is RunState.LOST:
            yield "unfollowed", f"it runs, and its row is final: {told(witness)} {told(run)}"


def only_what_history_forgets_has_no_row(scenario) -> Found:
    """Of late ticks that never start, as many of the newest have rows as are kept of the job."""
    account = scenario.world.account
    for gap in left_out(scenario):
        spec = account.definitions[gap.job_id, gap.version].spec
        misfire, kept = spec.misfire, spec.retention.runs or 1000
        catches_all = misfire.policy == "run_all" and misfire.max_runs is None
        window = misfire.window_seconds if catches_all or spec.calendars else 0
        too_late = gap.at - timedelta(seconds=max(window, 30))
        followed = max(
            sum(tick >= gap.first for tick in due_ticks(timing, too_late))
            for timing in account.timings
            if timing.job_id == gap.job_id
        )
        if followed < kept:
            yield "unexplained", f"only {followed} of {kept} ticks have rows after {gap}"


RULES = (
    only_what_history_forgets_has_no_row,
    what_runs_is_followed,
    locks_are_not_shared,
    dependents_follow_from_an_end,
    backfills_make_what_was_asked_for,
    one_shots_are_consumed_once,
)
