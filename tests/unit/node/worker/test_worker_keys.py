"""A worker's key: how it is issued, rotated and revoked, and the one process that may use it."""

import asyncio
from datetime import timedelta

import msgspec
import pytest

from croncord.domain.runs.lifecycle import RunState
from croncord.errors import NoLeader, Unauthenticated
from croncord.node.worker import connection
from croncord.protocol.worker import DuplicateNode, NextKey, RenewKey, Revoked
from croncord.service.cluster import worker_refusals
from croncord.service.cluster.worker_refusals import _Rejections
from croncord.state.cluster.nodes import MarkNodes, PutNode, RemoveNode
from croncord.state.cluster.workers import (
    ConfirmWorkerKey,
    IssueWorkerKey,
    ReportRetiredKey,
    RequireWorkerKeys,
    identity_of,
)
from tests.support.backend.member_and_worker import ME, Site
from tests.support.backend.peer_server import SECRET
from tests.support.backend.scripted_runner import Play, ScriptedMachine
from tests.support.waiting import HANG_SECONDS, eventually

DAY = timedelta(days=1, seconds=1)


@pytest.fixture
async def site(tmp_path, monkeypatch):
    for name in ("RETRY_SECONDS", "KEY_CHECK_SECONDS", "KEY_RETRY_SECONDS"):
        monkeypatch.setattr(connection, name, 0.02)
    it = Site(tmp_path)
    await it.open()
    yield it
    await it.close()


def current_key(site):
    key = identity_of(site.replica.state, ME).current
    return key and key.id


async def is_using_own_key(site, other_than=None):
    await eventually(
        lambda: site.key and site.secret is None and other_than != site.key.id == current_key(site)
    )


def duplicates(site):
    measure = site.desk.added_to(lambda *_: site.vitals())
    return [check.message for check in measure(0, 0).checks]


async def test_many_refused_workers_do_not_inflate_the_status_report(site):
    now = site.clock.monotonic()
    for number in range(3000):
        site.desk.refused._rejected[f"w{number}"] = _Rejections(now - 60, now + 3600, "192.0.2.1")
    assert duplicates(site)[20:] == ["refusing 3000 workers in total"]


async def test_a_worker_exchanges_the_cluster_secret_for_a_key(site):
    running = await site.run(Play(seconds=3600))
    site.begin()
    await is_using_own_key(site)
    await site.in_state(running, RunState.RUNNING)
    await eventually(lambda: site.machine.parts)
    site.exit_script(running)
    await site.in_state(running, RunState.SUCCEEDED)
    site.key, site.secret = None, SECRET
    with pytest.raises(Unauthenticated, match="cluster secret is no longer accepted"):
        await site.connect()


@pytest.mark.parametrize("is_rotation", [False, True])
@pytest.mark.parametrize("is_committed", [False, True])
@pytest.mark.parametrize("step", [IssueWorkerKey, ConfirmWorkerKey])
@pytest.mark.parametrize("victim", ["worker", "leader"])
async def test_a_crash_at_any_step_of_a_key_change_does_no_harm(
    site, monkeypatch, victim, step, is_committed, is_rotation
):
    if is_rotation:
        site.begin()
        await is_using_own_key(site)
        await site.end()
        site.ahead += DAY
    before, propose, crashed = current_key(site), site.replica.propose, asyncio.Event()

    async def crashing(command, **options):
        if not isinstance(command, step) or crashed.is_set():
            return await propose(command, **options)
        if is_committed:
            await propose(command, **options)
        if victim == "worker":
            await site.end()
        crashed.set()
        raise NoLeader("the leader was killed")

    monkeypatch.setattr(site.replica, "propose", crashing)
    site.begin()
    async with asyncio.timeout(HANG_SECONDS):
        await crashed.wait()
    if victim == "worker":
        site.begin()
    await is_using_own_key(site, other_than=before)
    await site.in_state(await site.run(Play()), RunState.SUCCEEDED)


async def test_a_worker_that_cannot_store_its_key_keeps_working(site, caplog):
    def full(_key):
        raise OSError("no space left on device")

    site.store_key = full
    site.begin()
    await eventually(lambda: "no space left on device" in caplog.text)
    await site.in_state(await site.run(Play()), RunState.SUCCEEDED)
    assert (site.secret, current_key(site)) == (SECRET, None)


async def test_a_new_key_cannot_be_read_on_the_network(site):
    link = await site.connect()
    sent = (await link.ask(RenewKey(), NextKey)).key
    stored = identity_of(site.replica.state, ME).pending
    assert sent.id == stored.id
    assert sent.key != site.desk.keys.decrypt(ME, stored).key


async def test_rotation_ends_the_old_key_and_its_connections_and_reports_a_copy(site, monkeypatch):
    monkeypatch.setattr(worker_refusals, "DUPLICATE_SECONDS", 0.0)
    applied = []
    site.replica.subscribe(lambda _index, command, _outcome: applied.append(type(command)))
    site.begin()
    await is_using_own_key(site)
    stolen = site.credentials()
    link = await site.connect(stolen, wants_orders=False)
    site.ahead += DAY
    await is_using_own_key(site, other_than=stolen.key.id)
    await eventually(lambda: link.is_closed)
    with pytest.raises(Unauthenticated, match="the key is not valid for the worker w1"):
        await site.connect(stolen)
    assert ReportRetiredKey not in applied, "the worker itself may be late with one connection"
    with pytest.raises(Unauthenticated, match="the key is not valid"):
        await site.connect(stolen, instance="copy")
    assert applied.count(ReportRetiredKey) == 1
    assert duplicates(site) == [
        "refusing a second process that runs as the worker w1, from 127.0.0.1"
    ]
    nodes = site.replica.state.nodes
    nodes[ME] = msgspec.structs.replace(nodes[ME], up=False)
    [alone] = duplicates(site)
    assert "its key is outdated, as after a restore from a snapshot" in alone


async def test_removal_closes_all_connections_and_is_proved_to_a_worker_that_was_off(site):
    site.begin()
    await is_using_own_key(site)
    await site.end()
    links = [await site.connect(wants_orders=wanted) for wanted in (True, False)]
    await site.propose(RemoveNode, name=ME)
    await eventually(lambda: all(link.is_closed for link in links))
    assert ME not in site.replica.state.workers
    with pytest.raises(Revoked):
        await site.connect()


async def test_a_worker_ignores_a_removal_message_without_the_proof(site, monkeypatch):
    site.begin()
    await is_using_own_key(site)
    await site.end()

    async def forged(claim, *_):
        raise Revoked(claim.name, bytes(32), may_rejoin=False)

    monkeypatch.setattr(site.desk.keys, "authenticate", forged)
    with pytest.raises(Unauthenticated) as refusal:
        await site.connect()
    assert not isinstance(refusal.value, Revoked)


async def test_the_cluster_secret_cannot_pose_as_a_worker_once_keys_are_required(site):
    site.begin()
    await is_using_own_key(site)
    await site.propose(RequireWorkerKeys, is_required=True)
    await site.put_node("w2", "worker", "", disk="d2")
    site.key, site.secret = None, SECRET
    with pytest.raises(Unauthenticated, match="no longer accepted from the worker w2"):
        await site.connect(name="w2", disk="d2")


@pytest.mark.parametrize(
    ("has_secret", "requires_keys", "labels"),
    [(False, False, {}), (True, False, {"team": "b"}), (True, True, {})],
)
async def test_only_a_worker_with_an_accepted_cluster_secret_chooses_its_labels(
    site, has_secret, requires_keys, labels
):
    site.begin()
    await is_using_own_key(site)
    await site.end()
    await site.propose(RequireWorkerKeys, is_required=requires_keys)
    site.secret = SECRET if has_secret else None
    node = site.node(ME, "worker", "", disk="d1", labels={"team": "b"})
    await site.submit(await site.connect(), PutNode, node=node)
    assert site.replica.state.nodes[ME].labels == labels


@pytest.mark.parametrize("secret", [SECRET, b"a cluster secret that is no longer accepted", None])
async def test_a_worker_that_proves_the_cluster_secret_besides_its_key_is_recorded(site, secret):
    site.begin()
    await is_using_own_key(site)
    await site.end()
    state = site.replica.state
    state.workers[ME] = msgspec.structs.replace(state.workers[ME], had_cluster_secret=False)
    site.secret = secret
    await site.connect()
    assert identity_of(state, ME).had_cluster_secret == (secret == SECRET)


async def test_a_copy_is_refused_by_every_member_and_reported(site, monkeypatch):
    site.begin()
    await is_using_own_key(site)
    other = await site.serve(desk=site.new_desk("n2"))
    for url in (site.server.url, other.url):
        for wants_orders in (True, False):
            with pytest.raises(DuplicateNode, match="another process is already running as"):
                await site.connect(url=url, instance="copy", wants_orders=wants_orders)
    await other.stop()
    assert not duplicates(site), "a worker is also refused for a moment after a fast reboot"
    monkeypatch.setattr(worker_refusals, "DUPLICATE_SECONDS", 0.0)
    assert len(duplicates(site)) == 1
    monkeypatch.setattr(worker_refusals, "DUPLICATE_FORGOTTEN_SECONDS", 0.0)
    assert not duplicates(site)


async def test_a_copy_that_takes_over_does_not_start_what_the_original_claimed(site):
    site.begin()
    await is_using_own_key(site)
    running = await site.run(Play(seconds=3600))
    await eventually(lambda: site.machine.parts)
    await site.end()
    original = await site.connect()
    await site.propose(MarkNodes, term=1, up=(), down=(ME,))
    site.ahead += timedelta(minutes=1)
    started = []
    site.machine = ScriptedMachine(site.clock, lambda it: started.append(it.key.run_id) or Play())
    await site.journal.forget(list(site.journal.keys()))  # the copy was made before the run
    site.begin(instance="copy")
    assert "by a copy of this node" in (await site.in_state(running, RunState.LOST)).detail
    await eventually(lambda: original.is_closed)
    later = await site.run(Play())
    await site.in_state(later, RunState.SUCCEEDED)
    assert started == [later]
