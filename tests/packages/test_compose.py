"""Static checks of the Containerfile and the Compose file. tests/containers runs them."""

import os
import re
from pathlib import Path

import pytest
import yaml

from croncord.client.connection import local_data_dir
from croncord.config.loading import load_settings
from croncord.daemon.container.init import EXIT_DELAY
from croncord.daemon.container.shutdown import AFTER_WAIT_SECONDS
from tests.support.system.container_engine import CONTAINER_FILES, DATA_DIR, header_commands, run

COMPOSE = CONTAINER_FILES / "compose.yaml"
IMAGE = (CONTAINER_FILES / "Containerfile").read_text()
IMAGE_ENVIRONMENT = dict(re.findall(r"^ENV (\w+)=(\S+)$", IMAGE, re.MULTILINE))


@pytest.mark.parametrize("name", ["n1", "n2", "n3"])
def test_each_node_of_the_compose_file_finds_the_others(name, tmp_path):
    services = yaml.safe_load(COMPOSE.read_text())["services"]
    node = services[name]
    flags = {"name": node["hostname"], "data_dir": str(tmp_path)}
    settings = load_settings(flags, node["environment"], None)
    assert [peer.name for peer in settings.peers] == list(services)
    assert settings.http_url == f"http://{name}:8470"
    assert not settings.needs_tls_choice
    assert settings.raft_address == f"{name}:8471"
    assert node["volumes"] == [f"{name}:/var/lib/croncord"]


def test_the_secret_file_cannot_be_mistaken_for_a_volume_name():
    assert yaml.safe_load(COMPOSE.read_text())["secrets"]["cluster"]["file"].startswith("./")


def test_nodes_start_after_a_reboot_and_do_not_restart_in_a_tight_loop():
    for node in yaml.safe_load(COMPOSE.read_text())["services"].values():
        assert node["restart"] == "always"
        assert int(node["environment"][EXIT_DELAY]) >= 60


def test_the_engine_does_not_kill_a_node_that_is_still_shutting_down():
    for node in yaml.safe_load(COMPOSE.read_text())["services"].values():
        wait = int(node["environment"]["CRONCORD_SHUTDOWN_WAIT_SECONDS"])
        assert node["stop_grace_period"] == f"{wait + AFTER_WAIT_SECONDS}s"


def test_repeating_the_header_commands_keeps_the_secret(tmp_path):
    create = header_commands(COMPOSE).splitlines()[0]
    run("sh", "-ec", create, cwd=tmp_path)
    secret = (tmp_path / "cluster.secret").read_text()
    run("sh", "-ec", create, cwd=tmp_path)
    assert (tmp_path / "cluster.secret").read_text() == secret


def test_the_image_runs_as_root_and_has_a_user_with_a_fixed_id():
    """Existing volumes and secret files belong to root, or to the ID that croncord has always had."""
    assert not re.search(r"^USER ", IMAGE, re.MULTILINE)
    assert "--uid 999 --gid 999" in IMAGE


@pytest.mark.parametrize("uid", [0, 999, 54321])
def test_node_and_cli_use_the_volume_unless_a_file_names_another_directory(
    uid, monkeypatch, tmp_path
):
    monkeypatch.setattr(os, "geteuid", lambda: uid)
    assert local_data_dir(IMAGE_ENVIRONMENT) == Path(DATA_DIR)
    file = tmp_path / "croncord.toml"
    file.write_text(f'data_dir = "{tmp_path}"')
    assert load_settings({}, IMAGE_ENVIRONMENT, file).data_dir == tmp_path


def test_data_that_an_earlier_image_wrote_as_croncord_is_found(monkeypatch, tmp_path):
    monkeypatch.setattr(os, "geteuid", lambda: 999)
    nested = tmp_path / "croncord/.local/state/croncord"
    nested.mkdir(parents=True)
    (nested / "node.json").write_text("{}")
    assert local_data_dir({"XDG_STATE_HOME": str(tmp_path)}) == nested
