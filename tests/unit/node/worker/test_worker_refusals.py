"""What a worker logs and reports as its status while no member accepts it."""

import asyncio
import ssl

import pytest

from croncord.node.worker.connection import Attachment
from croncord.state.cluster.settings import InitCluster
from croncord.tls.authority import new_authority
from croncord.tls.caller import verifying_context
from tests.support.backend.member_and_worker import Site
from tests.support.backend.peer_server import free_port
from tests.support.backend.services import fast_directory
from tests.support.certificates import NOW, write_files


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
