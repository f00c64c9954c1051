"""The cluster and its machines, through the services; and reads and changes when nobody leads."""

from datetime import timedelta

import pytest

from croncord.domain.feature_level import LEVEL
from croncord.errors import Conflict, Forbidden, NoLeader, NotFound, NotReady
from croncord.operations import Input, ReadInput
from croncord.operations.cluster import ClusterPause, LevelView, Paused
from croncord.operations.jobs import JobsQuery
from croncord.operations.nodes import LogLevelChange, NodeRef, NodeRemoval, Space, WantedLogLevel
from croncord.protocol.vitals import NodeReport, Vitals
from croncord.service.cluster.membership import MembershipService
from croncord.service.state_client import ReadNote, read_note
from croncord.state.cluster.nodes import SetLogLevel
from croncord.state.state import Outcome, Refusal
from tests.support.backend.services import ADMIN, OPERATOR, VIEWER, Backend, fast_directory
from tests.support.backend.solo_replica import SoloReplica


def report(backend, name, **fields):
    vitals = Vitals(
        name=name,
        at=backend.clock.now(),
        cpu_percent=12.5,
        load_1m=0.5,
        memory_bytes=1,
        memory_total_bytes=4,
        disk_bytes=2,
        disk_total_bytes=8,
        running_runs=0,
        applied_index=3,
        uptime_seconds=60,
        version="0.1.0",
    )
    return NodeReport(vitals=vitals, age_seconds=2.0, clock_offset_ms=-7, **fields)


async def test_the_cluster_reports_its_leader_and_its_fault_tolerance(backend):
    backend.node_reports = (report(backend, "n2"),)
    shown = await backend.services.cluster.show(ADMIN, ReadInput())
    assert (shown.leader, shown.quorum, shown.paused) == ("n1", True, False)
    assert (shown.voters, shown.majority, shown.survives) == (1, 1, 0)
    n1, n2 = shown.nodes
    assert (n1.name, n1.role, n1.state) == ("n1", "leader", "up")
    assert n1.cpu_percent is n1.last_seen is n1.memory is None
    assert (n2.role, n2.cpu_percent, n2.clock_offset_ms) == ("observer", 12.5, -7)
    assert n2.memory == Space(used_bytes=1, total_bytes=4)


async def test_the_digest_gives_no_secret_away(backend):
    shown = await backend.services.cluster.show(ADMIN, ReadInput())
    assert backend.replica.state.session_key.hex() not in str(shown)


async def test_running_runs_are_counted_per_node(backend):
    await backend.job()
    run = await backend.run()
    await backend.launch(run.id, node="n2")
    assert (await backend.services.cluster.node("n2")).running_runs == 1
    assert (await backend.services.cluster.node("n1")).running_runs == 0


async def test_only_an_admin_drains_and_removes_machines(backend):
    for caller in (VIEWER, OPERATOR):
        for change in (
            backend.services.cluster.drain(caller, NodeRef(name="n2")),
            backend.services.cluster.undrain(caller, NodeRef(name="n2")),
            backend.services.cluster.set_log_level(
                caller, LogLevelChange(name="n2", body=WantedLogLevel(level="debug"))
            ),
            backend.services.get(MembershipService).remove(caller, NodeRemoval(name="n2")),
            backend.services.cluster.pause(caller, ClusterPause()),
            backend.services.cluster.resume(caller, Input()),
            backend.services.cluster.transfer_leader(caller, Input()),
        ):
            with pytest.raises(Forbidden, match="requires the admin role"):
                await change
    assert (await backend.services.cluster.drain(ADMIN, NodeRef(name="n2"))).state == "draining"
    assert (await backend.services.cluster.undrain(ADMIN, NodeRef(name="n2"))).state == "up"
    await backend.services.get(MembershipService).remove(ADMIN, NodeRemoval(name="n2"))
    for ask in (
        backend.services.cluster.node("n2"),
        backend.services.cluster.drain(ADMIN, NodeRef(name="n2")),
    ):
        with pytest.raises(NotFound):
            await ask


async def test_a_log_level_shows_until_its_time_is_over_or_it_is_changed_back(backend):
    def shown(node):
        return node.log_level, node.log_level_until is not None

    services = backend.services.cluster
    assert shown(await services.node("n2")) == (None, False)
    forever = WantedLogLevel(level="debug")
    assert shown(await services.set_log_level(ADMIN, LogLevelChange(name="n2", body=forever))) == (
        "debug",
        False,
    )
    assert (await services.node("n1")).log_level is None
    wanted = WantedLogLevel(level="warning", for_seconds=60)
    assert shown(await services.set_log_level(ADMIN, LogLevelChange(name="n2", body=wanted))) == (
        "warning",
        True,
    )
    back = WantedLogLevel(level="default", for_seconds=60)
    assert shown(await services.set_log_level(ADMIN, LogLevelChange(name="n2", body=back))) == (
        None,
        False,
    )
    long_ago = backend.clock.now() - timedelta(days=1)
    await backend.do(SetLogLevel(at=long_ago, name="n2", level="error", until=long_ago))
    assert shown(await services.node("n2")) == (None, False)


async def test_a_busy_machine_is_not_removed(backend):
    await backend.job()
    await backend.launch((await backend.run()).id, node="n2")
    with pytest.raises(Conflict, match="has active runs"):
        await backend.services.get(MembershipService).remove(ADMIN, NodeRemoval(name="n2"))


async def test_pausing_the_cluster_shows(backend):
    assert await backend.services.cluster.pause(ADMIN, ClusterPause()) == Paused(paused=True)
    assert (await backend.services.cluster.show(ADMIN, ReadInput())).paused
    assert await backend.services.cluster.resume(ADMIN, Input()) == Paused(paused=False)


async def test_a_cluster_of_one_cannot_transfer_leadership(backend):
    with pytest.raises(Conflict, match="no other voter"):
        await backend.services.cluster.transfer_leader(ADMIN, Input())


class Cut(SoloReplica):
    """A node that loses its leader when `cut` is set, and may be told to refuse."""

    cut = False
    other_leader = None
    refusal = None

    def status(self):
        status = super().status()
        if not self.cut:
            return status
        return type(status)(
            **{f: getattr(status, f) for f in status.__struct_fields__}
            | {"leader": self.other_leader, "has_quorum": False, "contact_age_seconds": 12.34}
        )

    async def barrier(self, **_options):
        if self.cut:
            raise NoLeader("no leader")

    async def propose(self, command, **options):
        if self.cut:
            raise NoLeader("no leader")
        if self.refusal:
            return Outcome(refusal=self.refusal)
        return await super().propose(command, **options)


@pytest.fixture
async def leaderless_backend():
    with fast_directory() as path:
        backend = await Backend.open(path, replica=Cut("n1"))
        yield backend
        await backend.close()


async def test_without_a_leader_reads_continue_and_say_how_old_they_are(leaderless_backend):
    await leaderless_backend.job()
    note = ReadNote()
    token = read_note.set(note)
    await leaderless_backend.services.jobs.get(VIEWER, "backup")
    assert not note.own_copy
    leaderless_backend.replica.cut = True
    assert (await leaderless_backend.services.jobs.get(VIEWER, "backup")).name == "backup"
    assert note.own_copy
    read_note.reset(token)
    fresh = leaderless_backend.services.cluster.freshness()
    assert (fresh.has_leader, fresh.leader, fresh.stale_seconds) == (False, None, 12.3)
    assert {peer.name for peer in leaderless_backend.services.cluster.peers()} == {"n1", "n2"}
    with pytest.raises(NoLeader):
        await leaderless_backend.job("other")


async def test_the_local_copy_can_be_requested_explicitly(backend):
    note = ReadNote()
    token = read_note.set(note)
    await backend.services.jobs.list(VIEWER, JobsQuery(stale="allow"))
    assert note.own_copy
    read_note.reset(token)


async def test_a_rejection_for_lack_of_a_term_is_reported_as_try_again(leaderless_backend):
    leaderless_backend.replica.refusal = Refusal("stale_term", "term 1 ended")
    with pytest.raises(NotReady, match="term 1 ended"):
        await leaderless_backend.job()


async def test_without_a_leader_leadership_cannot_be_transferred(leaderless_backend):
    leaderless_backend.replica.cut = True
    with pytest.raises(NoLeader, match="the cluster has no leader"):
        await leaderless_backend.services.cluster.transfer_leader(ADMIN, Input())


async def test_an_admin_alone_holds_the_level_and_lets_it_rise(backend):
    for caller in (VIEWER, OPERATOR):
        with pytest.raises(Forbidden):
            await backend.services.level.hold(caller, Input())
    backend.replica.state.level = 7
    assert (await backend.services.level.hold(ADMIN, Input())).held_by == ADMIN.name
    shown = await backend.services.cluster.show(VIEWER, ReadInput())
    assert shown.level == LevelView(agreed=7, newest=LEVEL, held_by=ADMIN.name, nodes_below=[])
    assert (await backend.services.level.release(ADMIN, Input())).held_by == ""
