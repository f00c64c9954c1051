"""What a worker logs and reports as its status while no member accepts it."""

import asyncio
import ssl

import msgspec
import pytest
from msgspec.structs import replace

from croncord import __version__
from croncord.domain.runs.lifecycle import RunState
from croncord.errors import Conflict
from croncord.node.worker.connection import Attachment
from croncord.protocol.worker import Attach, Report
from croncord.state.cluster.settings import InitCluster
from croncord.tls.authority import new_authority
from croncord.tls.caller import verifying_context
from tests.support.backend.member_and_worker import DISK, ME, Site
from tests.support.backend.peer_server import free_port
from tests.support.backend.scripted_runner import Play
from tests.support.backend.services import fast_directory
from tests.support.certificates import NOW, write_files
from tests.support.waiting import eventually


@pytest.fixture
async def site():
    with fast_directory() as directory:
        site = Site(directory)
        await site.open()
        yield site
        await site.close()


def attachment_of(site, greeting, urls, tls=None):
    return Attachment(
        greeting=greeting,
        credentials=site.credentials(),
        clock=site.clock,
        urls=urls,
        tls=lambda _: tls,
        active_attempts=list,
        on_members=lambda _: None,
        on_dismissed=lambda _: None,
        stores=site.stores,
    )


async def test_each_address_is_logged_once_and_another_cluster_is_the_status(site, caplog):
    greeting = site.greeting()
    await site.propose(InitCluster, cluster_id="theirs", session_key=b"k" * 32)
    down = [f"http://127.0.0.1:{free_port()}" for _ in range(2)]
    attachment = attachment_of(site, greeting, [site.server.url, *down])
    for _ in range(3):
        assert not await attachment._attach()
    assert caplog.text.count("cannot connect to a cluster member") == 3
    assert "w1 belongs to another cluster" in attachment.refusal


async def connect_without_level(site, *, cluster, registered, has_session_key=True):
    """Connect as a worker of release 0.7.0 or earlier does, which has only the cluster secret."""
    state, credentials = site.replica.state, site.credentials()
    state.level = cluster
    state.nodes[ME] = replace(state.nodes[ME], level=registered)
    if not has_session_key:
        credentials.add_to = lambda greeting: greeting
    return await site.connect(credentials, level=0)


@pytest.mark.parametrize("has_session_key", [True, False])
@pytest.mark.parametrize(("cluster", "registered"), [(7, 6), (8, 6), (8, 7), (8, 8)])
async def test_a_worker_below_the_feature_level_is_told_to_upgrade_and_then_works(
    site, cluster, registered, has_session_key
):
    assigned = await site.run(Play())
    message = f"w1 runs a release that does not support cluster feature level {cluster}"
    with pytest.raises(Conflict, match=message) as refusal:
        await connect_without_level(
            site, cluster=cluster, registered=registered, has_session_key=has_session_key
        )
    assert refusal.value.hint.startswith(f"Install CronCord {__version__} on w1")

    site.begin()
    await site.in_state(assigned, RunState.SUCCEEDED)
    await eventually(lambda: site.key and not site.secret)


@pytest.mark.parametrize("registered", [7, 8])
async def test_a_worker_of_release_0_7_is_accepted_at_feature_level_7(site, registered):
    link = await connect_without_level(site, cluster=7, registered=registered)
    assert await link.ask(Report(vitals=site.vitals()), int) > 0


def test_a_greeting_has_what_a_member_of_release_0_7_needs():
    assert msgspec.to_builtins(Attach(name=ME, disk=DISK))["knows_ask_host"]


async def test_a_member_with_another_ca_is_the_status(site, tmp_path):
    theirs = write_files(tmp_path / "theirs")
    ours = write_files(tmp_path / "ours", authority=new_authority(NOW))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(theirs.cert, theirs.key)
    async with await asyncio.start_server(lambda *_: None, "127.0.0.1", 0, ssl=context) as server:
        url = f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        attachment = attachment_of(site, site.greeting(), [url], verifying_context(ours.ca))
        assert not await attachment._attach()
    assert f"{url} belongs to another cluster or uses another CA" in attachment.refusal
