"""The promises about clocks, checked over a whole scenario from the clocks as the world set them."""

from collections.abc import Iterator
from datetime import timedelta

from croncord.state.runs.scheduling import DecideTicks
from tests.simulation.cluster.descriptions import seconds, told
from tests.simulation.cluster.world import SimulatedNode

Found = Iterator[tuple[str, str]]
AGREE_MS = 5000
"""Clocks that are no further apart agree."""
SETTLED_SECONDS = 10.0
"""So long after a clock was set all nodes have noticed."""


def off_by_ms(node: SimulatedNode, since: float, until: float) -> int:
    """How far off a machine's clock was at worst in a stretch of time."""
    last = max((at for at, _ in node.clock_sets if at <= since), default=0)
    return max((off for at, off in node.clock_sets if last <= at <= until), key=abs)


def scripts_begin_in_time_by_their_own_clock(scenario) -> Found:
    """A script that asks for the date must not read that of the day before."""
    account, nodes = scenario.world.account, scenario.world.nodes
    for witness in scenario.world.witnesses:
        run, node = account.seen.get(witness.key.run_id), nodes.get(witness.node)
        if run is None or node is None or run.attempt != witness.key.attempt:
            continue
        # No program can prevent the clock from being set between its check and the start.
        was_set = any(witness.began - 2 < at <= witness.began for at, _ in node.clock_sets)
        early_ms = (run.due_at - witness.clock) / timedelta(milliseconds=1)
        if early_ms > 1 and not was_set:
            yield "early", f"began {early_ms:.0f} ms early by its machine's clock: {told(witness)}"


def nothing_is_decided_by_one_clock(scenario) -> Found:
    """While most clocks are right, ticks are decided by the right time. Asked when only clocks fail."""
    # Only the clocks of reachable nodes can outvote the leader's (reference/guarantees.md).
    if not scenario.plan.faults <= {"clock", "jump", "ahead", "stray"}:
        return
    nodes = [*scenario.world.nodes.values()]
    for each in scenario.world.account.applied:
        if not isinstance(each.command, DecideTicks):
            continue
        since = each.time - SETTLED_SECONDS
        wrong = sum(abs(off_by_ms(node, since, each.time)) > AGREE_MS for node in nodes)
        ahead_seconds = seconds(each.command.at) - each.time
        if 2 * wrong < len(nodes) and ahead_seconds * 1000 > AGREE_MS + 1000:
            yield "clock", f"{each.command.by} decided {ahead_seconds:.0f} s ahead of time"


CLOCKS = (scripts_begin_in_time_by_their_own_clock, nothing_is_decided_by_one_clock)
