"""What would be lost with a node's stores."""

import pytest

from croncord.daemon.sole_copies import SoleCopyCheck
from croncord.domain.runs.record import LogInfo
from croncord.errors import Conflict, Unreachable
from croncord.protocol.ports import LogKey, LogStatus
from tests.support.builders import Cluster

DAYS = {"20261123": (5, 1), "20261124": (7, 2)}


class Stores:
    """Those of this node and of others, by address."""

    def __init__(self):
        self.replica = self
        self.state = Cluster("n1").state
        self.rows = []
        self.own = {}
        self.held = {"http://n2": {}, "http://n3": {}}
        self.of_days = {"http://n2": DAYS, "http://n3": DAYS}

    def statuses(self, keys):
        return [self.own.get(key) for key in keys]

    async def days(self):
        return DAYS

    def page(self, _where, *, limit, before=""):
        return [] if before else self.rows[:limit]

    async def run_history_days(self, address):
        return self.of_days[address]

    audit_days = run_history_days

    async def logs_held(self, address, keys):
        if self.held[address] is None:
            raise Unreachable(address)
        return [self.held[address].get(key) for key in keys]

    async def check(self):
        others = {"n2": "http://n2", "n3": "http://n3"}
        await SoleCopyCheck(self, self, self, self, self, other_addresses=lambda: others).check()


def status(size, *, complete=True):
    return LogStatus(size=size, complete=complete, info=LogInfo(bytes=size))


@pytest.fixture
def stores():
    cluster = Cluster("n1")
    cluster.trigger(cluster.add_job(schedule="@manual"))
    cluster.decide()
    cluster.finish(cluster.claim_all()[0])
    stores = Stores()
    stores.rows = cluster.rows
    stores.key = LogKey(cluster.rows[0].id, 1)
    return stores


async def test_what_another_node_has_whole_may_go(stores):
    stores.own[stores.key] = status(5)
    stores.held |= {"http://n2": None, "http://n3": {stores.key: status(5)}}
    await stores.check()


@pytest.mark.parametrize("theirs", [None, status(4), status(5, complete=False)])
async def test_a_log_without_another_complete_copy_is_named(stores, theirs):
    stores.own[stores.key.files] = status(5)
    stores.held["http://n2"][stores.key.files] = theirs
    with pytest.raises(
        Conflict, match=f"1 run logs exist only on this node.* run {stores.key.run_id}"
    ):
        await stores.check()


async def test_run_records_without_another_copy_are_named(stores):
    stores.of_days = {key: {"20261123": (5, 1), "20261124": (6, 2)} for key in stores.of_days}
    with pytest.raises(
        Conflict, match="no other node has a complete copy of the run records for the day 20261124"
    ):
        await stores.check()
