from datetime import UTC, datetime

import msgspec
import pytest

from croncord.node.peers.node_reports import NodeReports
from croncord.scheduler.planner_input import PlannerTimeouts
from tests.support.builders import vitals
from tests.support.manual_clock import ManualClock

NOON = datetime(2026, 3, 1, 12, tzinfo=UTC)


def told_at(at):
    return vitals("n1", at)


async def test_a_node_without_a_report_since_the_election_or_for_a_while_is_quiet():
    clock = ManualClock(NOON)
    book, after = NodeReports(clock), PlannerTimeouts().quiet_after_seconds
    book.record(told_at(clock.now()))
    await clock.advance(2.4)
    assert book.quiet(["n1", "n2"], since=0.0, after=after) == {"n2"}
    assert book.quiet(["n1"], since=0.5, after=after) == {"n1"}
    await clock.advance(0.2)
    assert book.quiet(["n1"], since=0.0, after=after) == {"n1"}


async def test_how_long_a_node_has_lacked_what_others_had_applied():
    clock = ManualClock(NOON)
    book = NodeReports(clock)

    def behind(name, index):
        told = msgspec.structs.replace(vitals(name, clock.now()), applied_index=index)
        book.record(told)
        table = {it.vitals.name: it.behind_seconds for it in book.table()}
        return table[name]

    for second in range(20):
        assert behind("n1", 100 + 10 * second) == 0.0
        assert behind("n3", 95 + 10 * second) <= 1.0  # as far as it can be
        stuck = behind("n2", 100)
        await clock.advance(1.01)
    assert stuck == pytest.approx(18 * 1.01)
    for _ in range(20):  # nothing new is agreed: who has it all is not behind
        await clock.advance(1.01)
        assert behind("n1", 290) == behind("n2", 290) == 0.0
