"""A node that replaces another gets its role and Unix users, through `join-token` and `join`."""

import asyncio
import os
import pwd
import shlex
import tomllib

import msgspec
import pytest

from croncord.__main__ import main
from croncord.daemon.data_dir import DataDir
from croncord.daemon.setup import adopted_entries
from croncord.daemon.setup import join as join_command
from croncord.daemon.setup.host import HostSetup
from croncord.operations.join_tokens import JoinTokenCreation, NewJoinToken
from croncord.state.cluster.nodes import MarkNodes, PutNode, RemoveNode
from croncord.web.peer_routes import cluster_id_route, join_route
from tests.support.backend.services import ADMIN, Backend, fast_directory
from tests.support.backend.workers import join
from tests.support.builders import node
from tests.support.state.adoption_records import set_adoption
from tests.support.system.system_service import needs_root
from tests.support.web.api_client import api_client

pytestmark = pytest.mark.heavy

OWN_USER = pwd.getpwuid(os.geteuid()).pw_name


class Site:
    """A cluster, and a host that runs `croncord join` without a service."""

    def __init__(self, path, backend, url, capsys):
        self.backend, self._url, self._capsys = backend, url, capsys
        self.config, self.files = path / "host.toml", DataDir(path / "host")
        self._places = ["--no-service", "--config", self.config, "--data-dir", path / "host"]
        self._places += ["--http", "10.0.0.9:8470", "--raft", "10.0.0.9:8471"]

    @property
    def nodes(self):
        return self.backend.replica.state.nodes

    async def lose(self, name, *, role="worker", user=OWN_USER, is_removed=False, **terms):
        """Have a node register, and then fail."""
        now = self.backend.clock.now()
        if role == "worker":
            await join(self.backend, name, **terms)
        known = self.nodes.get(name) or node(name, role=role, disk=f"disk of {name}")
        reported = msgspec.structs.replace(known, service_user=user, labels={})
        await self.backend.do(PutNode(at=now, node=reported))
        await self.backend.do(MarkNodes(at=now, term=self.backend.replica.state.term, down=(name,)))
        if is_removed:
            await self.backend.do(RemoveNode(at=now, name=name))

    async def token(self, **fields):
        creation = JoinTokenCreation(body=NewJoinToken(**fields))
        return await self.backend.services.join_tokens.create(ADMIN, creation)

    async def join(self, token, *options, status=0):
        words = ["join", self._url, "--token", token.token, *options, *self._places]
        result = await asyncio.to_thread(main, list(map(str, words)))
        printed = self._capsys.readouterr()
        assert result == status, printed
        return printed


def options_of(token):
    """Return the options that follow the token in the printed command."""
    words = shlex.split(token.join_command)
    return words[words.index("--token") + 2 :]


@pytest.fixture
async def site(capsys):
    with fast_directory() as path:
        (path / "cluster").mkdir()
        backend = await Backend.open(path / "cluster")
        async with api_client(backend, peer_routes=[join_route(), cluster_id_route()]) as api:
            yield Site(path, backend, str(api.client.make_url("/")), capsys)
        await backend.close()


@pytest.mark.parametrize("is_removed", [False, True])
async def test_a_token_for_a_name_has_the_terms_of_the_former_worker(site, is_removed):
    terms = {"labels": {"rack": "a"}, "only_for": ["team-a"]}
    await site.lose("w1", user="root", is_removed=is_removed, **terms)
    token = await site.token(name="w1", keeps_role=True)
    assert (token.role, token.labels, token.only_for) == ("worker", {"rack": "a"}, ("team-a",))
    assert shlex.join(options_of(token)) == "--role worker --name w1 --run-as root --replace-data"
    assert "--role worker" in token.command
    assert tomllib.loads(token.settings)["role"] == "worker"


async def test_an_observer_stays_one(site):
    await site.lose("n7", role="observer")
    token = await site.token(name="n7", keeps_role=True)
    assert "--role observer" in token.command
    await site.join(token, *options_of(token))
    assert site.nodes["n7"].role == "observer"


async def test_the_command_for_a_node_that_is_up_does_not_replace_its_data(site):
    await join(site.backend, "w1")
    token = await site.token(name="w1", keeps_role=True)
    assert token.replaces.is_up
    assert "--replace-data" not in token.join_command


async def test_a_repaired_worker_gets_no_cluster_secret(site):
    await site.join(await site.token(role="worker"), "--name", "w1")
    token = await site.token(name="w1", keeps_role=True)
    printed = await site.join(token, *options_of(token))
    assert "as a worker" in printed.out
    assert (site.nodes["w1"].role, site.files.secret()) == ("worker", None)


async def test_a_removed_worker_returns_as_one_with_a_token_for_any_node(site):
    await site.lose("w1", is_removed=True)
    await site.join(await site.token(), "--name", "w1")
    assert (site.nodes["w1"].role, site.files.secret()) == ("worker", None)


async def test_a_worker_that_a_restored_cluster_does_not_know_returns_as_one(site):
    await site.join(await site.token(role="worker"), "--name", "w1")
    del site.nodes["w1"]
    token = await site.token(name="w1", keeps_role=True)
    await site.join(token, *options_of(token), "--replace-data")
    assert (site.nodes["w1"].role, site.files.secret()) == ("worker", None)


@pytest.mark.parametrize("chosen", [{"role": "voter"}, {"keeps_role": False}])
async def test_a_chosen_role_makes_a_worker_a_member(site, chosen):
    await site.join(await site.token(role="worker"), "--name", "w1")
    token = await site.token(name="w1", **chosen)
    assert "It returns as a" in token.replaces.summary(token)
    assert "as a member" in (await site.join(token, *options_of(token))).out


async def test_a_program_that_asks_for_a_member_gets_one(site):
    await site.lose("w1")
    assert "as a member" in (await site.join(await site.token(name="w1"), "--name", "w1")).out


@needs_root
@pytest.mark.parametrize(
    ("user", "settings"),
    [
        ("root", {"allow_other_users": True}),
        ("nobody", {"job_user": "nobody", "allow_other_users": False}),
    ],
)
async def test_the_printed_command_gives_the_host_the_former_users(site, user, settings):
    await site.lose("w1", user=user)
    token = await site.token(name="w1", keeps_role=True)
    await site.join(token, *options_of(token))
    assert settings.items() <= tomllib.loads(site.config.read_text()).items()


async def test_a_token_says_that_the_former_user_is_unknown(site):
    await site.lose("w1", user="")
    token = await site.token(name="w1", keeps_role=True)
    assert "add --run-as root" in token.replaces.summary(token)
    assert "pass --only-for or --label" in token.replaces.summary(token)


@pytest.mark.parametrize("marked", [0, 1])
async def test_a_host_without_the_adopted_entries_is_told_to_restore_them(
    site, monkeypatch, marked
):
    monkeypatch.setattr(adopted_entries, "marked_entries", lambda: marked)
    await site.lose("w1")
    state, job = site.backend.replica.state, await site.backend.job()
    await site.backend.do(set_adoption(state, job.id, site.backend.clock.now(), node="w1"))
    token = await site.token(name="w1", keeps_role=True)
    out = (await site.join(token, *options_of(token))).out
    assert ("Restore its crontabs" in out) == (not marked)
    assert out.splitlines()[-1].startswith("Start it as")


async def test_the_command_for_one_node_does_not_replace_another_that_works(site, monkeypatch):
    await site.join(await site.token(role="worker"), "--name", "w2")
    record = msgspec.structs.replace(site.files.record(), worker_name="w2")
    site.files.store_cluster_record(record)
    monkeypatch.setattr(HostSetup, "is_running", True)
    monkeypatch.setattr(join_command.systemd_service, "is_ready", lambda: True)
    await site.lose("w1")
    token = await site.token(name="w1", keeps_role=True)
    assert "this host runs w2" in (await site.join(token, *options_of(token), status=6)).err
    assert site.files.record() == record


async def test_a_join_reports_its_own_status_without_the_health_of_the_cluster(site, monkeypatch):
    await site.lose("w1")
    status = site.backend.services.cluster.status_summary()
    assert "w1 is down" in status
    monkeypatch.setattr(HostSetup, "start", lambda _: status)
    out = (await site.join(await site.token(role="worker"), "--name", "w2")).out
    assert "voters reachable; active runs on this node: 0\n" in out
