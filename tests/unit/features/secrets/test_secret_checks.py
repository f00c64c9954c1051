"""Which nodes a secret check asks, and how it reports missing results."""

import asyncio

import msgspec
import pytest

from croncord.errors import Unreachable
from croncord.features.secrets import checks
from croncord.features.secrets.operations import SecretCheck, SecretCheckBody, SecretDefinition
from croncord.node.vault import SecretVault
from croncord.protocol.vitals import NodeReport
from tests.support.backend.member_and_worker import ME, Site
from tests.support.backend.services import ADMIN
from tests.support.builders import node, vitals
from tests.support.waiting import eventually


class Members:
    """Stands in for the other members, and records the nodes that they are asked about."""

    def __init__(self, backend):
        self.backend = backend
        self.asked, self.errors = [], {}
        self.responds = asyncio.Event()
        self.responds.set()

    async def check_secret(self, _url, request):
        self.asked.append(request.node)
        await self.responds.wait()
        if request.node in self.errors:
            raise self.errors[request.node]

    def add_worker(self, name, **fields):
        backend = self.backend
        backend.replica.state.nodes[name] = node(
            name, role="worker", capabilities=("vault",), **fields
        )
        own = msgspec.structs.replace(vitals(name, backend.clock.now()), member="n2")
        backend.node_reports += (NodeReport(vitals=own, age_seconds=0, clock_offset_ms=0),)

    async def check(self, name=""):
        request = SecretCheck(secret="DB", body=SecretCheckBody(node=name))
        report = await self.backend.secrets.check(ADMIN, request)
        return report.ok, {it.node: it.status for it in report.nodes if it.node.startswith("w")}


@pytest.fixture
async def members(backend):
    backend.services.peers = Members(backend)
    backend.replica.state.nodes["n2"] = node("n2")
    body = {"from": "vault:kv/db#password", "tags": ["a"]}
    await backend.secrets.put(ADMIN, SecretDefinition(secret="DB", body=body))
    return backend.services.peers


async def test_worker_of_another_team_is_never_asked(members):
    members.add_worker("wa", only_for=("a",))
    members.add_worker("wb", only_for=("b",))
    assert await members.check() == (True, {"wa": "ok"})
    assert await members.check("wb") == (False, {"wb": "not_allowed"})
    assert members.asked == ["wa"]


async def test_jobs_select_the_nodes_and_each_needs_a_configured_one(members, backend):
    members.add_worker("w1")
    members.add_worker("w2")
    await backend.job("one", tags=["a"], secrets=["DB"], target={"nodes": ["w1"]})
    assert await members.check() == (True, {"w1": "ok"})
    await backend.job("two", tags=["a"], secrets=["DB"], target={"nodes": ["n1"]})
    assert await members.check() == (False, {"w1": "ok"})
    assert await members.check("w2") == (True, {"w2": "ok"})


@pytest.mark.parametrize(
    ("only_for", "every_node", "warning"),
    [
        ("a", False, ""),
        ("b", False, "these jobs have no eligible node with the setting vault_address: one"),
        ("a", True, "these every-node jobs leave out nodes without the setting vault_address: one"),
    ],
)
async def test_setting_a_reference_names_the_jobs_that_lose_nodes(
    members, backend, only_for, every_node, warning
):
    members.add_worker("w1", only_for=(only_for,))
    await backend.job("one", tags=["a"], secrets=["DB"], target={"every_node": every_node})
    definition = SecretDefinition(secret="DB", body={"from": "vault:kv/db#new"})
    assert (await backend.secrets.put(ADMIN, definition)).warning == warning


@pytest.mark.parametrize("error", [None, Unreachable("no route")])
async def test_node_without_a_result_fails_the_check(members, error):
    members.add_worker("w1")
    members.add_worker("w2", up=error is not None)
    members.errors["w2"] = error
    assert await members.check() == (False, {"w1": "ok", "w2": "unknown"})


async def test_stored_secret_fails_with_another_key(members, backend):
    await backend.secrets.put(ADMIN, SecretDefinition(secret="DB", body={"value": "hunter2"}))
    backend.services.vault = SecretVault(b"another cluster secret")
    backend.services.secret_stores = backend.services.workers = object()
    report = await backend.secrets.check(ADMIN, SecretCheck(secret="DB"))
    assert (report.nodes[0].node, report.nodes[0].status) == ("n1", "failed")


async def test_thousand_workers_are_asked_once_and_few_at_a_time(members):
    for index in range(1000):
        members.add_worker(f"w{index}")
    members.responds.clear()
    check = asyncio.create_task(members.check())
    await eventually(lambda: len(members.asked) == checks.READS_PER_MEMBER)
    members.responds.set()
    ok, statuses = await check
    assert (ok, len(statuses), len(members.asked)) == (True, 1000, 1000)


async def test_check_ends_at_its_timeout(members, monkeypatch):
    monkeypatch.setattr(checks, "CHECK_SECONDS", 0.01)
    members.add_worker("w1")
    members.responds.clear()
    assert await members.check() == (False, {"w1": "unknown"})


async def test_disconnect_of_a_worker_ends_its_check(tmp_path):
    is_reading = asyncio.Event()

    class HangingStores:
        async def check(self, _reference):
            is_reading.set()
            await asyncio.Event().wait()

    site = Site(tmp_path)
    site.stores = HangingStores()
    await site.open()
    try:
        await site.give_key()
        await eventually(lambda: ME not in site.desk.reporting)
        site.begin()
        await eventually(lambda: ME in site.desk.reporting)
        check = asyncio.create_task(site.desk.connection_of(ME).check_secret("command:a:b"))
        await eventually(is_reading.is_set)
        await site.end()
        with pytest.raises(Unreachable, match="disconnected"):
            await check
        with pytest.raises(Unreachable, match="not connected"):
            site.desk.connection_of(ME)
    finally:
        await site.close()
