import os
import pwd
import socket
import stat

import pytest

from croncord.clock import SystemClock
from croncord.config.settings import Settings
from croncord.daemon.bootstrap import (
    NodeRegistration,
    admin_token,
    bootstrap_token,
    check_addresses,
    prepare_data_dir,
    publish_public_url,
    sha256,
)
from croncord.domain.model import Job, JobSpec, Target
from croncord.errors import ConfigError
from croncord.state.auth.tokens import RevokeToken
from tests.support.backend.peer_server import free_port
from tests.support.backend.solo_replica import SoloReplica
from tests.support.manual_clock import ManualClock


def introduction(tmp_path, replica, boot="", **changes):
    settings = Settings(name="n1", data_dir=tmp_path, **changes)
    return NodeRegistration(
        settings=settings,
        replica=replica,
        clock=SystemClock(),
        first_token="first-token-0123",
        boot=boot,
    )


@pytest.fixture
async def replica():
    solo = SoloReplica("n1")
    await solo.start()
    yield solo
    await solo.stop()


async def test_a_node_makes_itself_known_once_and_again_only_when_it_changed(tmp_path, replica):
    assert await introduction(tmp_path, replica).run()
    index = replica.status().applied_index
    assert replica.state.nodes["n1"].http == "http://127.0.0.1:8470"
    assert replica.state.tokens["bootstrap"].sha256 == sha256("first-token-0123")
    assert not await introduction(tmp_path, replica).run()
    assert replica.status().applied_index == index
    await introduction(tmp_path, replica, label=("disk=ssd",)).run()
    assert replica.state.nodes["n1"].labels == {"disk": "ssd"}


async def test_a_node_reports_that_its_machine_has_rebooted(tmp_path, replica):
    await introduction(tmp_path, replica).run()
    job = Job(
        id="id-start",
        version=1,
        spec=JobSpec(name="start", script="true", target=Target(on_boot=True)),
        **dict.fromkeys(("created_at", "updated_at", "anchor"), SystemClock().now()),
        updated_by="user:ada",
        next_due=None,
    )
    replica.state.put_job(job)
    for boot, runs in (("one", 0), ("one", 0), ("two", 1), ("two", 1)):
        await introduction(tmp_path, replica, boot=boot).run()
        assert len(replica.state.open_runs) == runs


async def test_the_public_url_is_published_once(tmp_path, replica):
    await introduction(tmp_path, replica).run()
    url, clock = "https://cron.example.com", ManualClock(SystemClock().now())
    settings = Settings(name="n1", data_dir=tmp_path, public_url=url)
    await publish_public_url(settings, replica, clock)
    assert replica.state.notify_rule.reached_at == url
    index = replica.status().applied_index
    await publish_public_url(settings, replica, clock)
    await publish_public_url(Settings(name="n1", data_dir=tmp_path), replica, clock)
    assert replica.status().applied_index == index, "nothing new was said"


async def test_a_revoked_bootstrap_token_does_not_come_back_with_a_restart(tmp_path, replica):
    await introduction(tmp_path, replica).run()
    await replica.propose(RevokeToken(at=SystemClock().now(), token_id="bootstrap"))
    await introduction(tmp_path, replica).run()
    assert "bootstrap" not in replica.state.tokens


def test_the_admin_token_is_private_and_stays_the_same(tmp_path):
    token = admin_token(tmp_path)
    assert admin_token(tmp_path) == token
    assert stat.S_IMODE((tmp_path / "admin.token").stat().st_mode) == 0o600


def test_an_admin_token_that_a_power_cut_emptied_is_generated_again(tmp_path):
    (tmp_path / "admin.token").touch()
    assert len(admin_token(tmp_path)) > 30


def test_two_nodes_cannot_share_a_data_directory(tmp_path):
    with prepare_data_dir(tmp_path / "data"):
        assert stat.S_IMODE((tmp_path / "data").stat().st_mode) == 0o700
        with pytest.raises(ConfigError, match="another running node"):
            prepare_data_dir(tmp_path / "data")
    prepare_data_dir(tmp_path / "data").close()


@pytest.mark.parametrize("setting", ["http", "raft"])
async def test_a_first_start_looks_for_its_ports_before_it_keeps_anything(tmp_path, setting):
    free = {name: f"127.0.0.1:{free_port()}" for name in ("http", "raft")}
    await check_addresses(Settings(name="n1", data_dir=tmp_path, **free))
    with socket.create_server(("127.0.0.1", 0)) as other:
        taken = {setting: f"127.0.0.1:{other.getsockname()[1]}"}
        settings = Settings(name="n1", data_dir=tmp_path, **{**free, **taken})
        with pytest.raises(ConfigError, match=f"{setting}: cannot listen on {taken[setting]}"):
            await check_addresses(settings)
        (tmp_path / "raft" / "journal").mkdir(parents=True)
        await check_addresses(settings)


@pytest.mark.parametrize(("content", "word"), [("short", "5 characters"), (None, "No such file")])
def test_a_bootstrap_token_must_exist_and_be_long(tmp_path, content, word):
    path = tmp_path / "token"
    if content:
        path.write_text(content)
    with pytest.raises(ConfigError, match=word):
        bootstrap_token(path)


async def test_capabilities_are_registered_and_follow_the_settings(tmp_path, replica):
    settings = {"container_runtime": "podman", "secret_command": ("pass=/bin/true",)}
    await introduction(tmp_path, replica, **settings).run()
    assert replica.state.nodes["n1"].capabilities == ("containers", "secret-command:pass")
    await introduction(tmp_path, replica, vault_address="https://vault.example.com").run()
    assert replica.state.nodes["n1"].capabilities == ("vault",)


async def test_the_service_user_is_registered(tmp_path, replica):
    await introduction(tmp_path, replica).run()
    assert replica.state.nodes["n1"].service_user == pwd.getpwuid(os.geteuid()).pw_name
