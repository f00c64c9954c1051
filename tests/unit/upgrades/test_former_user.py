"""Members that restart to take their files never cost the cluster its quorum."""

import asyncio
from types import SimpleNamespace

import pytest

from croncord.state.port import DisconnectedNode
from croncord.upgrades import former_user
from tests.support.builders import NOON, node
from tests.support.manual_clock import ManualClock

MEMBERS = ("n1", "n2", "n3")


class Cluster:
    """Three members at level 8, as each of them sees the others."""

    def __init__(self):
        self.clock = ManualClock(NOON)
        self.state = SimpleNamespace(nodes={it: node(it) for it in MEMBERS}, has=lambda _: True)
        self.away_since = {}
        self.restarted_at = {}

    def status(self):
        now = self.clock.monotonic()
        away = {name: DisconnectedNode("", now - at) for name, at in self.away_since.items()}
        return SimpleNamespace(unreached=away)

    async def restart_in_turn(self, name, seconds):
        assert await former_user.wait_for_turn(name, self, self.clock)
        self.restarted_at[name] = self.clock.monotonic()
        await self.clock.sleep(0.5)  # it stops between two checks of the others
        self.away_since[name] = self.clock.monotonic()
        await self.clock.sleep(seconds)
        del self.away_since[name]

    async def restart(self, names, seconds):
        async with asyncio.TaskGroup() as tasks:
            for name in names:
                tasks.create_task(self.restart_in_turn(name, seconds))
            await asyncio.sleep(0)
            await self.clock.advance(1000)


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setattr(former_user, "_stay", SimpleNamespace(obstacle=""))
    return Cluster()


@pytest.mark.parametrize(("seconds", "times"), [(3, [1, 19, 37]), (40, [1, 56, 111])])
async def test_a_member_restarts_only_after_the_previous_one_is_back(cluster, seconds, times):
    await cluster.restart(MEMBERS, seconds)
    assert cluster.restarted_at == dict(zip(MEMBERS, times, strict=True))


async def test_a_member_that_stays_away_delays_the_others_only_once(cluster):
    cluster.away_since["n1"] = 0
    await cluster.restart(("n2", "n3"), 3)
    assert cluster.restarted_at == {"n2": 136, "n3": 154}
