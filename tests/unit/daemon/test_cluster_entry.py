"""How a node comes to its place: it founds, joins, or comes back."""

import asyncio
from unittest.mock import Mock

import msgspec
import pytest
from aiohttp import web

from croncord.clock import SystemClock
from croncord.config.loading import load_settings
from croncord.config.settings import Settings
from croncord.daemon.cluster_entry import join, resolve_membership
from croncord.daemon.data_dir import ClusterRecord, DataDir
from croncord.daemon.joining import Joiner, cluster_id_at
from croncord.domain.feature_level import LEVEL
from croncord.domain.fields import read_fields
from croncord.errors import ConfigError, StartBlocked
from croncord.operations.cluster import NodeKeyPolicy, NodeKeyPolicyChange
from croncord.operations.join_tokens import JoinTokenCreation, NewJoinToken
from croncord.protocol.join import JoinRequest
from croncord.protocol.peer_status import PeerStatus
from croncord.protocol.peers import BODY_BYTES_MAX
from croncord.service.cluster.node_trust import NodeTrustService
from croncord.web.peer_routes import PATH, join_route
from tests.support.backend.peer_server import SECRET, PeerServer
from tests.support.backend.services import ADMIN, CLUSTER_SECRET, Backend, fast_directory
from tests.support.certificates import AUTHORITY
from tests.support.web.api_client import api_client

HERE = {"http": "10.0.0.9:8470", "raft": "10.0.0.9:8471"}


@pytest.fixture
async def backend():
    with fast_directory() as path:
        backend = await Backend.open(path)
        yield backend
        await backend.close()


@pytest.fixture
async def api(backend):
    async with api_client(backend, peer_routes=[join_route()]) as api:
        yield api


async def token(backend, **fields):
    made = await backend.services.join_tokens.create(
        ADMIN, JoinTokenCreation(body=read_fields(NewJoinToken, fields))
    )
    return made.token


def settings(tmp_path, api=None, **fields):
    joins = (str(api.client.make_url("/")).rstrip("/"),) if api else ()
    return Settings(**{"name": "n9", "data_dir": tmp_path, "join": joins, **HERE, **fields})


async def place_of(tmp_path, api=None, **fields):
    return await resolve_membership(
        settings(tmp_path, api, **fields), DataDir(tmp_path), SystemClock()
    )


async def test_a_first_start_alone_founds_with_a_secret_of_its_own(tmp_path):
    place = await place_of(tmp_path)
    assert place.members == {"n9": "10.0.0.9:8471"}
    assert place.secret == DataDir(tmp_path).secret()
    assert not place.was_let_in
    assert await place_of(tmp_path) == place


async def test_a_machine_with_its_own_cluster_is_refused_with_an_explanation(tmp_path, caplog):
    (tmp_path / "raft/journal").mkdir(parents=True)
    place = await place_of(tmp_path, join=("http://127.0.0.1:1",))
    assert place.members == {"n9": "10.0.0.9:8471"}
    assert f"already has its own cluster in the data directory {tmp_path}" in caplog.text


async def test_a_machine_with_a_cluster_of_its_own_does_not_join_another_that_answers(tmp_path):
    (tmp_path / "raft/journal").mkdir(parents=True)
    DataDir(tmp_path).store_cluster_record(ClusterRecord(cluster_id="c9"))
    other = await PeerServer(Mock(), status=lambda: PeerStatus(name="n1", cluster_id="c1")).start()
    try:
        for secret, cluster in ((SECRET, "cluster c1"), (b"x" * 32, "a different secret")):
            DataDir(tmp_path).store_cluster_secret(secret)
            with pytest.raises(
                ConfigError, match=f"{cluster}, but {tmp_path} belongs to cluster c9"
            ):
                await place_of(tmp_path, join=(other.url,))
    finally:
        await other.stop()


async def test_a_member_that_was_started_without_its_secret_file_makes_no_secret_of_its_own(
    tmp_path,
):
    (tmp_path / "raft/journal").mkdir(parents=True)
    DataDir(tmp_path).store_cluster_record(ClusterRecord(members={"n1": "10.0.0.1:8471"}))
    with pytest.raises(ConfigError, match="without the cluster secret"):
        await place_of(tmp_path, join=("http://127.0.0.1:1",))
    assert DataDir(tmp_path).secret() is None


async def test_empty_peers_do_not_create_a_plain_cluster_unless_asked_to(tmp_path):
    peers = ("n9=127.0.0.1:1,http://127.0.0.1:2", "n1=127.0.0.1:3,http://127.0.0.1:4")
    with pytest.raises(StartBlocked, match="a new one would serve plain HTTP"):
        await place_of(tmp_path, peer=peers)


async def test_a_fixed_group_starts_as_configured(tmp_path):
    peers = ("n9=10.0.0.9:8471,http://10.0.0.9:8470", "n1=10.0.0.1:8471,http://10.0.0.1:8470")
    secret = tmp_path / "secret"
    secret.write_text("a secret that all the nodes have")
    secret.chmod(0o600)
    place = await place_of(tmp_path, peer=peers, secret_file=secret, no_tls=True)
    assert place.members == {"n9": "10.0.0.9:8471", "n1": "10.0.0.1:8471"}
    assert place.secret == b"a secret that all the nodes have"
    assert not (tmp_path / "cluster.secret").exists()


async def test_a_machine_with_a_token_is_let_in_and_knows_it_after_a_restart(
    tmp_path, backend, api
):
    text = await token(backend, role="observer")
    place = await place_of(tmp_path, api, join_token=text)
    assert (place.secret, place.role, place.was_let_in) == (CLUSTER_SECRET, "observer", True)
    assert set(place.members) == {"n1", "n2"}
    assert backend.replica.state.nodes["n9"].joining
    assert DataDir(tmp_path).secret() == CLUSTER_SECRET
    (tmp_path / "raft" / "journal").mkdir(parents=True)
    assert await place_of(tmp_path, join=("http://127.0.0.1:1",)) == place
    assert await place_of(tmp_path) == place


async def test_a_machine_whose_journal_was_moved_away_asks_again_with_its_secret(
    tmp_path, backend, api
):
    await place_of(tmp_path, api, join_token=await token(backend))
    backend.replica.state.nodes.pop("n9")
    place = await place_of(tmp_path, api)
    assert backend.replica.state.nodes["n9"].joining
    assert place.secret == CLUSTER_SECRET


async def test_a_machine_with_the_secret_file_needs_no_token(tmp_path, backend, api):
    secret = tmp_path / "secret"
    secret.write_bytes(CLUSTER_SECRET)
    secret.chmod(0o600)
    place = await place_of(tmp_path, api, secret_file=secret)
    assert place.secret == CLUSTER_SECRET
    assert "n9" in backend.replica.state.nodes
    assert not (tmp_path / "cluster.secret").exists()


async def test_the_token_may_stand_in_a_file(tmp_path, backend, api):
    file = tmp_path / "token"
    file.write_text(await token(backend) + "\n")
    assert (await place_of(tmp_path, api, join_token_file=file)).was_let_in
    with pytest.raises(ConfigError, match="join_token_file"):
        settings(tmp_path, join_token_file=tmp_path / "none").read_join_token()


@pytest.mark.parametrize(
    ("fields", "told", "words"),
    [
        ({}, {"http": "127.0.0.1:8470"}, "is not reachable from n1"),
        ({}, {"raft": "0.0.0.0:8471"}, "--advertise-raft"),
        ({}, {"join_token": ""}, "without a join token or the cluster secret"),
        ({}, {"join_token": "join_00.AAAA"}, "incomplete"),
        ({}, {"join_token": "join_00." + "A" * 43}, "unknown join token"),
        ({}, {"raft": "that of n2"}, "the Raft address .* is already used by n2"),
        ({"expires_seconds": 1}, {}, "expired on"),
    ],
)
async def test_a_rejected_machine_gets_the_reason(tmp_path, backend, api, fields, told, words):
    text = await token(backend, **fields)
    tokens = backend.replica.state.join_tokens
    if fields:
        for key, made in tokens.items():
            tokens[key] = msgspec.structs.replace(made, expires_at=made.created_at)
    if told.get("raft") == "that of n2":
        told = {"raft": backend.replica.state.nodes["n2"].raft}
    joins = {"join_token": text, **told}
    wanted = settings(tmp_path, api, **joins)
    with pytest.raises(ConfigError, match=words):
        await resolve_membership(wanted, DataDir(tmp_path), Hasty())
    assert not (tmp_path / "cluster.json").exists()


async def test_the_settings_in_an_invitation_are_those_of_a_package(backend, tmp_path):
    backend.authority = AUTHORITY.pem.decode()
    made = await backend.services.join_tokens.create(ADMIN, JoinTokenCreation())
    (tmp_path / "croncord.toml").write_text(made.settings)
    told = load_settings({"data_dir": str(tmp_path), **HERE}, {}, tmp_path / "croncord.toml")
    assert told.join == ("http://n1.example:8470", "http://n2.example:8470")
    assert told.read_join_token() == made.token
    files = [str(told.tls_cert), str(told.tls_key)]
    assert files == ["/etc/croncord/cert.pem", "/etc/croncord/key.pem"]


async def test_a_machine_receives_the_ca_of_a_cluster_that_requires_tls(tmp_path, backend, api):
    backend.authority = AUTHORITY.pem.decode()
    certified = {"tls_cert": tmp_path / "cert.pem", "tls_key": tmp_path / "key.pem"}
    await place_of(tmp_path, api, join_token=await token(backend), **certified)
    assert DataDir(tmp_path).authority_file.read_bytes() == AUTHORITY.pem


async def test_a_machine_without_a_certificate_learns_how_to_get_one(tmp_path, backend, api):
    backend.authority = AUTHORITY.pem.decode()
    made = await backend.services.join_tokens.create(ADMIN, JoinTokenCreation())
    assert made.command.endswith("--tls-cert cert.pem --tls-key key.pem")
    with pytest.raises(ConfigError, match=r"requires TLS.*init-tls --name n9"):
        await place_of(tmp_path, api, join_token=made.token)
    assert "n9" not in backend.replica.state.nodes


class Hasty(SystemClock):
    """A clock on which waiting takes no time."""

    def __init__(self):
        self._ahead = 0.0

    def monotonic(self):
        return self._ahead

    async def sleep(self, seconds):
        self._ahead += seconds


async def test_a_name_in_use_is_retried_for_a_while_and_then_refused(tmp_path, backend, api):
    wanted = settings(tmp_path, api, name="n2", join_token=await token(backend))
    clock = Hasty()
    with pytest.raises(StartBlocked, match="'n2' is already in the cluster and is running"):
        await resolve_membership(wanted, DataDir(tmp_path), clock)
    assert clock.monotonic() >= 20


async def test_a_machine_waits_for_a_cluster_that_does_not_answer_and_tries_all_it_knows(
    tmp_path, backend, api
):
    url = str(api.client.make_url("/")).rstrip("/")
    request = JoinRequest(name="n9", http="http://10.0.0.9:8470", raft="10.0.0.9:8471", level=LEVEL)
    joiner = Joiner(
        ("http://127.0.0.1:1", url),
        request,
        clock=Hasty(),
        token=await token(backend),
        secret=b"",
    )
    assert (await joiner.run()).cluster_id == "c1"


async def test_a_wrong_clock_is_reported_to_a_node_that_joins_with_the_secret(backend, api):
    url = str(api.client.make_url("/")).rstrip("/")
    request = JoinRequest(name="n9", http="http://10.0.0.9:8470", raft="10.0.0.9:8471")

    class Slow(Hasty):
        def now(self):
            return SystemClock().now().replace(year=2020)

    joiner = Joiner((url,), request, clock=Slow(), token="", secret=CLUSTER_SECRET)
    with pytest.raises(StartBlocked, match="clock differs from the cluster's"):
        await joiner.run()


async def test_wrong_worker_token_is_retried_and_then_worth_a_restart(tmp_path, backend, api):
    backend.worker_token = "the token of the members"
    wanted = settings(tmp_path, api, role="worker", join_token="the token of the worker")
    clock = Hasty()
    with pytest.raises(StartBlocked, match="differs") as raised:
        await join(wanted, DataDir(tmp_path), clock)
    assert "Put the same token" in raised.value.hint
    assert clock.monotonic() >= 20


async def test_an_unknown_token_is_not_worth_a_restart(tmp_path, backend, api):
    wanted = settings(tmp_path, api, join_token=await token(backend))
    backend.replica.state.join_tokens.clear()
    with pytest.raises(ConfigError, match="unknown join token") as raised:
        await resolve_membership(wanted, DataDir(tmp_path), SystemClock())
    assert not isinstance(raised.value, StartBlocked)


async def test_garbage_and_floods_of_join_requests_change_nothing(backend, api):
    digest = backend.replica.state.digest()
    status, _ = await api.problem("POST", PATH, role=None, data=b"\xc1 rubbish")
    assert status == 400
    status, _ = await api.problem("POST", PATH, role=None, data=bytes(BODY_BYTES_MAX + 1))
    assert status == 413
    assert backend.replica.state.digest() == digest


async def test_a_removed_disk_is_refused_before_anything_else(tmp_path):
    DataDir(tmp_path).store_cluster_record(ClusterRecord(cluster_id="c"))
    DataDir(tmp_path).leave(name="n9", at=SystemClock().now())
    with pytest.raises(ConfigError, match="was removed"):
        await place_of(tmp_path)


async def test_a_worker_with_a_token_reports_its_conflicting_secret_file(backend, api, tmp_path):
    await backend.services.get(NodeTrustService).require_keys(
        ADMIN, NodeKeyPolicyChange(body=NodeKeyPolicy(required=True))
    )
    (secret_file := tmp_path / "secret").write_bytes(CLUSTER_SECRET)
    secret_file.chmod(0o600)
    given = {"role": "worker", "join_token": await token(backend, role="worker")}
    with_file = settings(tmp_path, api, secret_file=secret_file, **given)
    with pytest.raises(ConfigError, match="only with a join token") as refusal:
        await join(with_file, DataDir(tmp_path), SystemClock())
    assert "without --secret-file" in refusal.value.hint
    answer = await join(settings(tmp_path, api, **given), DataDir(tmp_path), SystemClock())
    assert answer.worker_key is not None


async def test_a_response_that_arrives_in_pieces_is_read_whole(aiohttp_server):
    async def in_pieces(request):
        response = web.StreamResponse()
        await response.prepare(request)
        for byte in b'{"cluster_id": "c1"}':
            await response.write(bytes([byte]))
            await asyncio.sleep(0)
        return response

    app = web.Application()
    app.router.add_get("/{path:.*}", in_pieces)
    server = await aiohttp_server(app)
    assert await cluster_id_at([str(server.make_url(""))]) == "c1"
