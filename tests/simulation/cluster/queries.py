"""What the verifiers ask of a scenario before they judge it."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from croncord.domain.model import Target, timing
from croncord.domain.runs.lifecycle import Reason, Trigger
from croncord.domain.runs.placement import matches
from croncord.domain.runs.record import Run
from croncord.schedule import compile_all
from croncord.state.cluster.settings import SetLabelLimits
from croncord.state.runs.scheduling import DecideTicks
from tests.simulation.cluster.commit_log import Timing
from tests.simulation.cluster.descriptions import seconds
from tests.simulation.cluster.invariants import is_named, is_tick
from tests.simulation.cluster.machine import Witness

_MOMENT = timedelta(milliseconds=1)


def jumped(scenario) -> bool:
    return bool({"jump", "ahead", "stray"} & scenario.plan.faults)


def clocks_differ(scenario) -> bool:
    return "clock" in scenario.plan.faults or jumped(scenario)


def due_ticks(timing: Timing, until: datetime) -> list[datetime]:
    """Nominal times of one stretch of a job's life, straight from the schedule."""
    spec = timing.spec
    ticks = []
    for tick in _ticks_after(timing, timing.opens):
        if tick > until or (spec.end_at is not None and tick >= spec.end_at):
            break
        if spec.start_at is None or tick >= spec.start_at:
            ticks.append(tick)
    return ticks


def _ticks_after(timing: Timing, instant: datetime) -> Iterator[datetime]:
    spec = timing.spec
    schedule = compile_all(
        spec.schedule, spec.timezone, spec.dst, anchor=timing.anchor, hash_key=timing.job_id
    )
    return schedule.iterate(instant)


def jumped_over_again(scenario, timing: Timing) -> set[datetime]:
    """Return the recurring ticks that a step forward skipped, and for which one record stands."""
    back, applied = timing.set_back, scenario.world.account.applied
    if back is None:
        return set()
    # A new schedule may have had no tick before the step back. Its earlier times were never due.
    earlier = (it for it in scenario.world.account.timings if it.since < timing.since)
    reached = max([back.until, *(it.opens for it in earlier if it.job_id == timing.job_id)])
    decided = (it.command for it in applied if isinstance(it.command, DecideTicks))
    found = set()
    for batch in (it for command in decided for it in command.jobs if it.job_id == timing.job_id):
        if any(it.reason is Reason.CLOCK_SET_BACK for it in batch.decisions):
            ticks = (it for it in due_ticks(timing, reached) if batch.due <= it)
            found.update(it for it in ticks if batch.next_due is None or it < batch.next_due)
    return found


@dataclass(frozen=True)
class LeftOut:
    """Late ticks of a job that got no rows, from `due` to the one before `first`."""

    job_id: str
    version: int
    due: datetime
    first: datetime
    at: datetime
    """The leader's time of the decision."""


def left_out(scenario) -> list[LeftOut]:
    """Return the ticks that the leaders passed over, as it was agreed."""
    found = []
    for each in scenario.world.account.applied:
        if isinstance(each.command, DecideTicks) and each.outcome.refusal is None:
            for batch in each.command.jobs:
                first = min((made.nominal_time for made in batch.decisions), default=batch.due)
                if batch.job_id in each.outcome.value and first > batch.due:
                    it = LeftOut(batch.job_id, batch.job_version, batch.due, first, each.command.at)
                    found.append(it)
    return found


def scheduled_rows(scenario) -> dict[tuple[str, datetime], list[Run]]:
    """Rows of ticks, by job and nominal time."""
    rows: dict[tuple[str, datetime], list[Run]] = defaultdict(list)
    for run in scenario.world.account.seen.values():
        if is_tick(run):
            rows[run.job_id, run.nominal_time].append(run)
    return rows


def by_time(scenario, runs: Sequence[Run]) -> dict[int, list[Run]]:
    """Rows of one tick by their turn: it comes again when the clock was set back.

    Under -1 is what has no name that the tick ever had.
    """
    timings = scenario.world.account.timings
    times = [None, *(each.set_back for each in timings if each.job_id == runs[0].job_id)]
    found: dict[int, list[Run]] = {}
    for run in runs:
        turn = next((n for n, back in enumerate(times) if is_named(run, back)), -1)
        found.setdefault(turn, []).append(run)
    return found


def is_in_force(scenario, run: Run) -> bool:
    """Whether the schedule that made a tick is the one that counts when it is due, long after the last edit."""
    account = scenario.world.account
    # By the time as it was: the clock that the job was edited or deleted by may have been ahead.
    due = seconds(run.nominal_time)
    *_, last = (it for it in account.timings if it.job_id == run.job_id and it.since < due)
    is_over = due >= account.deleted.get(run.job_id, scenario.ends_at)
    if is_over or timing(last.spec) != timing(account.definition_of(run)):
        return False
    # Intervals are counted anew when the clock was set back.
    return next(_ticks_after(last, run.nominal_time - _MOMENT), None) == run.nominal_time


def by_run(scenario) -> dict[str, list[Witness]]:
    """Processes of each run in the order of their attempts."""
    found: dict[str, list[Witness]] = defaultdict(list)
    for witness in sorted(scenario.world.witnesses, key=lambda w: (w.key.attempt, w.began)):
        found[witness.key.run_id].append(witness)
    return found


def key(run: Run):
    from croncord.protocol.ports import LogKey  # noqa: PLC0415

    return LogKey(run.id, run.attempt)


def has_own_lanes(target: Target) -> bool:
    """Whether runs on different nodes do not overlap, because each is for its own node."""
    return target.every_node or target.on_join or target.on_boot


def is_limited(scenario) -> bool:
    """Whether runs may have to wait for room on a node."""
    limited = (each.command for each in scenario.world.account.applied)
    return bool(scenario.plan.max_runs) or any(
        isinstance(command, SetLabelLimits) and command.limits for command in limited
    )


def excludes_nodes(scenario) -> bool:
    """Whether nodes may be passed over although they are up."""
    return clocks_differ(scenario) or bool({"drain", "chaos", "member"} & scenario.plan.faults)


def matching(scenario, spec, target: str) -> list[str]:
    nodes = scenario.world.account.state.nodes.values()
    named = [node for node in nodes if target in ("", node.name)]
    return [node.name for node in named if matches(spec.target, node)]


def waits_for(scenario, run: Run, spec) -> list[Run]:
    """Return the runs that a waiting one may rightly wait for."""
    state, account = scenario.world.account.state, scenario.world.account
    per_node = has_own_lanes(spec.target)
    locks = {lock.partition(":")[0] for lock in spec.locks}
    found = []
    for other in state.open_runs.values():
        can_run = matching(scenario, account.definition_of(other), other.target)
        if other.id == run.id or not can_run:
            continue
        theirs = {lock.partition(":")[0] for lock in account.definition_of(other).locks}
        fills = Trigger.BACKFILL in (run.trigger, other.trigger)
        # A run at boot also waits for the job's other runs on its node (reference/runs.md).
        is_on_its_node = not spec.target.every_node and other.node == run.target
        shares_lane = not fills and (not per_node or other.target == run.target or is_on_its_node)
        same_fill = bool(run.backfill) and other.backfill == run.backfill
        if locks & theirs or (other.job_id == run.job_id and (shares_lane or same_fill)):
            found.append(other)
    return found
