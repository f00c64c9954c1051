"""A real node that is set up as the packages and the README do it."""

import json
import os
import subprocess
import sys

import pytest

from tests.support.manual import blocks
from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.nodes.tls_fleet import croncord
from tests.support.servers.outbound_proxy import resolving

pytestmark = pytest.mark.cluster


@pytest.fixture
def fleet(tmp_path):
    fleet = Fleet(tmp_path, 1)
    yield fleet
    fleet.close()


def with_home(home, directory):
    """Return an environment in which the passwd entry of this user has that home directory."""
    passwd, group = directory / "passwd", directory / "group"
    passwd.write_text(f"service:x:{os.geteuid()}:{os.getegid()}::{home}:/usr/sbin/nologin\n")
    group.write_text(f"service:x:{os.getegid()}:\n")
    files = {"NSS_WRAPPER_PASSWD": str(passwd), "NSS_WRAPPER_GROUP": str(group)}
    return os.environ | resolving(directory / "hosts") | files | {"CRONCORD_JOB_USER": "service"}


def test_scripts_do_not_start_among_the_node_s_files(fleet, tmp_path):
    (node,) = fleet.nodes
    node.data_dir.mkdir(mode=0o700)
    (node.data_dir / "report").write_text("kept\n")
    fleet.token_file = fleet.token_file.rename(node.data_dir / "first-token")
    node.start(environment=with_home(node.data_dir, tmp_path))
    fleet.wait_ready()
    script = "pwd; echo $HOME; ls; cat report; mkdir -p logs; rm -rf logs\n"
    node.post("/api/v1/jobs", {"name": "export", "script": script})
    done = croncord("job", "run", "export", "--follow", CRONCORD_DATA_DIR=str(node.data_dir))
    assert (node.data_dir / "logs").is_dir()
    home = str(node.data_dir / "job-home")
    assert done.stdout.split() == [home, home, "report", "kept"]


@pytest.mark.parametrize("setup", ["serve", "cluster init"])
def test_the_curl_examples_work_after_each_setup_in_the_readme(fleet, tmp_path, setup):
    (node,) = fleet.nodes
    http = node.url.removeprefix("http://")
    options = ["--data-dir", node.data_dir, "--http", http, "--raft", node.raft]
    if setup == "cluster init":
        config = ["--config", tmp_path / "croncord.toml"]
        assert croncord("cluster", "init", "--no-service", *config, *options).returncode == 0
        options, node.url, node.ca = config, f"https://{http}", node.data_dir / "cluster-ca.pem"
    with node.log.open("ab") as log:
        command = [sys.executable, "-m", "croncord", "serve", *options]
        node.process = subprocess.Popen(command, stdout=log, stderr=log)
    wait_for(lambda: node.is_ready() and (node.data_dir / "address").exists(), what="the node")

    def run(example):
        assert ":8470" not in example, "the node may listen on another address"
        script = example.replace("/var/lib/croncord", str(node.data_dir))
        return json.loads(subprocess.check_output(["sh", "-ec", script]))

    assert run(blocks("../README.md", "Your first job")[1])["name"] == "hi"
    assert [
        job["name"] for job in run(blocks("reference/api.md", "Authentication")[0])["items"]
    ] == ["hi"]
