"""Members exchange the changes of the node table, and each ends up with the leader's table."""

import random
import zlib
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from croncord.errors import Malformed, Unreachable
from croncord.node.peers.node_reports import NodeReports
from croncord.node.peers.reporter import Reporter, ReportReceiver
from croncord.protocol.node_table import MESSAGE_BYTES_MAX, MemberReport, pack, unpack
from croncord.protocol.unix_users import UnixUsers
from croncord.service.cluster.worker_reports import GAUGE_SECONDS_MAX, ReportFilter
from tests.support.builders import NOON, vitals
from tests.support.manual_clock import ManualClock

MEMBERS = ("n1", "n2", "n3")


class Fleet:
    """Three members, with all workers connected to n2. It also serves as their `Peers`."""

    def __init__(self, workers, *, users_bytes=100):
        self.clock, self.random = ManualClock(NOON), random.Random(1)
        self.leader, self.term, self.loses_reply = "n1", 1, False
        self.workers = {f"w{number}": {} for number in range(workers)}
        for fields in self.workers.values():
            fields["users"] = UnixUsers(
                own="root", usable=self.random.randbytes(users_bytes // 2).hex()
            )
        self.filters = {name: ReportFilter(name) for name in self.workers}
        self.nodes = {it: SimpleNamespace(name=it, http=it) for it in (*MEMBERS, *self.workers)}
        self.tables, self.reporters, self.receivers = {}, {}, {}
        self.requests, self.replies = [], []
        for name in MEMBERS:
            self.start(name)

    def start(self, name):
        def status():
            role = "leader" if name == self.leader else "follower"
            return SimpleNamespace(role=role, leader=self.leader, term=self.term, applied_index=1)

        def measure(_runs, _index):
            workers = tuple(map(self.worker_vitals, self.workers)) if name == "n2" else ()
            return replace(vitals(name, self.clock.now()), workers=workers)

        state = SimpleNamespace(nodes=self.nodes, load_of=lambda _: 0)
        replica = SimpleNamespace(status=status, state=state)
        table = self.tables[name] = NodeReports(self.clock)
        self.receivers[name] = ReportReceiver(replica, table, lambda: None)
        self.reporters[name] = Reporter(
            name=name,
            replica=replica,
            clock=self.clock,
            book=table,
            peers=self,
            measure=measure,
            is_caught_up=lambda: True,
        )

    def worker_vitals(self, name):
        fields = {"cpu_percent": self.random.random(), "clock_offset_ms": self.random.randrange(9)}
        sent = replace(vitals(name, self.clock.now()), member="n2", **fields | self.workers[name])
        return self.filters[name].accept(sent, len(self.nodes), lambda it: it)

    async def sync_table(self, url, data):
        reply = pack(self.receivers[url].receive(unpack(data, MemberReport)))
        self.requests.append(len(data))
        self.replies.append(len(reply))
        if self.loses_reply:
            raise Unreachable("the reply was lost")
        return reply

    async def second(self):
        await self.clock.advance(1)
        self.requests, self.replies = [], []
        for name in ("n2", "n1", "n3"):
            await self.reporters[name]._report()

    def seen(self):
        """Return the workers' reports, on which all members must agree."""
        first, *others = (
            {it.vitals.name: it for it in table.table() if it.vitals.member}
            for table in self.tables.values()
        )
        assert others == [first, first]
        return first


@pytest.fixture(autouse=True)
def _no_report_timeout(monkeypatch):
    monkeypatch.setattr("croncord.node.peers.reporter.PERIOD_SECONDS", 3600)


@pytest.mark.heavy
async def test_a_thousand_idle_workers_cost_few_bytes_and_stay_fresh():
    fleet = Fleet(1000)
    for _ in range(3):
        await fleet.second()
    assert max(sum(fleet.replies), sum(fleet.requests)) < 25_000
    assert [it.age_seconds for it in fleet.seen().values()] == [0] * 1000


@pytest.mark.full
async def test_3000_workers_of_one_member_keep_their_user_lists():
    fleet = Fleet(3000, users_bytes=4000)
    await fleet.second()
    assert max(*fleet.requests, *fleet.replies) < MESSAGE_BYTES_MAX
    assert {name: {"users": it.vitals.users} for name, it in fleet.seen().items()} == fleet.workers


@pytest.mark.parametrize(
    "change",
    [
        {"pressure": "low on memory"},
        {"users": UnixUsers(own="ada")},
        {"faults": {"vault": "sealed"}},
        {"off_periods": ((0, 5),)},
        {"clock_offset_ms": 501},
        {"progress": {"run": 5.0}},
    ],
    ids=lambda it: next(iter(it)),
)
async def test_a_change_and_its_end_reach_all_members_with_the_next_report(change):
    fleet = Fleet(2)
    fleet.nodes |= dict.fromkeys(range(3000))
    for fields in ({}, change, {}):
        fleet.workers["w0"] = fields
        await fleet.second()
        seen = fleet.seen()["w0"].vitals
        assert (seen == replace(seen, **change)) == bool(fields)


async def test_gauges_are_refreshed_in_a_fleet_of_any_size():
    fleet = Fleet(5)
    fleet.nodes |= dict.fromkeys(range(3000))
    for _ in range(2 * GAUGE_SECONDS_MAX):
        await fleet.second()
        oldest = min(it.vitals.at for it in fleet.seen().values())
        assert (fleet.clock.now() - oldest).total_seconds() < GAUGE_SECONDS_MAX


@pytest.mark.parametrize("restarted", [None, *MEMBERS])
@pytest.mark.parametrize("leader", MEMBERS)
async def test_one_report_recovers_from_a_lost_reply_a_restart_and_an_election(leader, restarted):
    fleet = Fleet(5)
    fleet.nodes |= dict.fromkeys(range(3000))
    await fleet.second()
    fleet.loses_reply = True
    fleet.workers |= {"w0": {"pressure": "low on memory"}, "w1": {"script_seconds": {"run": 1.0}}}
    await fleet.second()
    fleet.term += leader != "n1" or restarted == "n1"
    fleet.loses_reply, fleet.leader = False, leader
    if restarted:
        fleet.start(restarted)
    await fleet.second()
    assert [it.age_seconds for it in fleet.seen().values()] == [0] * 5
    assert fleet.tables[leader].index.pressed == {"w0": "low on memory"}
    assert fleet.tables[leader].scripts().keys() == {"w1"}


async def test_an_unreachable_worker_ages_and_a_removed_one_disappears():
    fleet = Fleet(3)
    await fleet.second()
    del fleet.workers["w0"], fleet.workers["w1"]
    fleet.tables["n1"].forget_others(fleet.nodes.keys() - {"w0"})
    await fleet.second()
    assert {name: it.age_seconds for name, it in fleet.seen().items()} == {"w1": 1, "w2": 0}


@pytest.mark.parametrize("data", [b"", b"text", zlib.compress(b"\x01")])
def test_an_invalid_message_is_rejected(data):
    with pytest.raises(Malformed):
        unpack(data, MemberReport)
