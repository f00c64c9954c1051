"""How fast things may become too old, whatever the clock says."""

from datetime import UTC, datetime, timedelta

import pytest

from croncord.clock.cluster import UNCONFIRMED_STEP_SECONDS, ClusterClock
from croncord.logs.age_clock import AgeClock
from tests.support.manual_clock import ManualClock

NOON = datetime(2026, 11, 24, 12, tzinfo=UTC)
DAY = 86400


@pytest.fixture
def machine():
    return ManualClock(NOON)


def ages(machine, tmp_path):
    """The clock of a daemon that starts now."""
    return AgeClock(ClusterClock(machine), tmp_path / "age")


async def test_a_clock_that_is_far_ahead_for_a_minute_makes_nothing_old(machine, tmp_path):
    clock = ages(machine, tmp_path)
    machine.step(100 * DAY)
    for _ in range(75):
        await machine.advance(1)
        clock.now()
    assert clock.now() - NOON < timedelta(minutes=25)
    machine.step(-100 * DAY)
    await machine.advance(UNCONFIRMED_STEP_SECONDS)
    clock.now()
    await machine.advance(UNCONFIRMED_STEP_SECONDS)
    assert clock.now() == machine.now()


async def test_what_stays_ahead_is_caught_up_with_a_day_an_hour_also_over_restarts(
    machine, tmp_path
):
    ages(machine, tmp_path).now()
    machine.step(10 * DAY)  # the machine was switched off for that long
    clock = ages(machine, tmp_path)
    await machine.advance(3600)
    assert clock.now() == NOON + timedelta(days=1)
    clock = ages(machine, tmp_path)
    await machine.advance(3600)
    assert clock.now() == NOON + timedelta(days=2)
    await machine.advance(9 * 3600)
    assert clock.now() == machine.now()


async def test_a_file_that_is_damaged_or_cannot_be_written_only_costs_the_memory(
    machine, tmp_path, caplog
):
    (tmp_path / "age").write_text("noon")
    (tmp_path / "age.new").mkdir()
    clock = ages(machine, tmp_path)
    await machine.advance(60)
    assert clock.now() == machine.now()
    assert [record.levelname for record in caplog.records] == ["WARNING"] * 3
