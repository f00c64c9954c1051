"""A run that is unlike the last ones of its job is told of once, and its row says how."""

import pytest

from croncord.domain.notifications.model import Notify
from croncord.domain.notifications.text import headline
from croncord.errors import NoLeader
from croncord.features.notifications.alerts.anomalies import UnusualRuns
from tests.support.state.notifier_cluster import Seat, open_harness
from tests.support.state.why_cluster import RowsInMemory

DAY = 86400


class Nights:
    """A job that runs each day, and the leader that looks at it."""

    def __init__(self, harness):
        self.harness = harness
        self.seat = Seat(harness.replica, "n1")
        self.seat.leads = True
        self.run_history = RowsInMemory([])
        harness.replica.subscribe(
            lambda _index, _command, outcome: self.run_history.put(outcome.rows)
        )
        self.unusual = self.watch()

    def watch(self):
        """Return what looks for unusual runs on a node that begins to."""
        clock = self.harness.clock
        return UnusualRuns(name="n1", replica=self.seat, clock=clock, run_history=self.run_history)

    async def pass_days(self, *minutes, name="job"):
        """Run once a day for so long; return what the last run's row says."""
        for each in minutes:
            run = await self.harness.starts(name)
            await self.harness.clock.advance(each * 60)
            await self.harness.ends(run, "succeeded")
            await self.unusual.run_once()
            await self.harness.clock.advance(DAY - each * 60)
        return self.harness.state.run(run).unusual

    def told(self):
        state = self.harness.state
        found = (*state.delivered.values(), *state.deliveries.values())
        return [headline(it.notice) for it in found if it.notice.kind == "unusual"]


@pytest.fixture
async def nights():
    async with open_harness() as harness:
        yield Nights(harness)


async def test_a_run_that_ends_far_sooner_is_notified_once_until_a_run_is_normal(nights):
    assert not await nights.pass_days(*[10, 11] * 4, 1)  # nobody knows yet what is usual
    assert not await nights.pass_days(10, 11, 10)
    said = "took 60 s; 10 of the last 12 took 10 to 11 min"
    assert await nights.pass_days(1) == said
    assert not await nights.pass_days(1)
    assert nights.told() == [f"unusual run of job: {said}"]
    row = nights.harness.state.recent["id-job"][-2]
    assert nights.run_history.get(row.id).unusual == said


async def test_an_unusually_long_run_is_notified_while_it_is_active(nights):
    await nights.pass_days(*[10] * 12)
    run = await nights.harness.starts("job")
    for _ in range(60):
        await nights.harness.clock.advance(60)
        await nights.unusual.run_once()
    said = nights.harness.state.open_runs[run].unusual
    assert said == "ran for over 21 min; 10 of the last 12 took 10 min"
    await nights.harness.ends(run, "succeeded")
    await nights.unusual.run_once()
    assert nights.harness.state.run(run).unusual == said
    assert len(nights.told()) == 1


async def test_what_is_so_each_week_is_usual(nights):
    """Of ten nights none was a Sunday's; the week before had one."""
    await nights.pass_days(*[10] * 5, 180, *[10] * 6)
    assert not await nights.pass_days(180)


async def test_a_job_can_opt_out_of_the_check(nights):
    await nights.harness.job("wild", notify=Notify(ignore_unusual=True))
    await nights.harness.job("quiet", notify=Notify(muted=True))
    for name in ("wild", "quiet"):
        await nights.pass_days(*[10] * 12, 1, name=name)
    rows = nights.harness.state.recent
    assert [rows[f"id-{name}"][-1].unusual != "" for name in ("wild", "quiet")] == [False, True]
    assert nights.told() == []


async def test_a_new_leader_sends_what_the_last_one_could_not(nights, monkeypatch):
    await nights.pass_days(*[10] * 12)
    next_leader = nights.watch()

    async def propose(_command):
        raise NoLeader("gone")

    with monkeypatch.context() as patched:
        patched.setattr(nights.seat, "propose", propose, raising=False)
        with pytest.raises(NoLeader):
            await nights.pass_days(1)
    await next_leader.run_once()
    await nights.unusual.run_once()
    assert len(nights.told()) == 1
