"""A node in a container, with a script as its runtime. tests/containers has a real one."""

import json
from pathlib import Path

import pytest

from croncord.domain.jobs.container_rules import Volume
from croncord.domain.model import Container
from croncord.node.executors import container_host
from croncord.node.executors.container_host import mount_fault, with_node_mounts
from croncord.node.executors.container_options import ContainerSettings, create_arguments
from croncord.node.executors.container_runtime import Runtime
from croncord.node.executors.container_volumes import MountEntry
from croncord.node.process.job_users import find_account
from croncord.node.shim.rundir import StartRefused
from tests.support.waiting import HANG_SECONDS

ID = "c0" * 32
DOCKER = """#!/bin/sh
case "$*" in
  *type=container*{id}) echo '{container}' ;;
  *type=image*) echo '[{{"Id": "helper"}}]' ;;
  create*source=/host/*) echo test ;;
  create*) echo "Error: bind source path does not exist: $7" >&2; exit 1 ;;
esac
"""


@pytest.fixture
def node(tmp_path, monkeypatch):
    """Return the settings of a node whose container has the given mounts."""
    table = [MountEntry(f"/docker/containers/{ID}/hosts", Path("/etc/hosts"), is_writable=True)]
    monkeypatch.setattr(container_host, "mount_table", lambda: table)
    for name in ("data", "in", "in/deep", "all"):
        (tmp_path / name).mkdir(0o755)

    def build(**sources):
        mounts = [
            {"Type": "volume", "Name": name, "Source": source, "RW": name != "in"}
            | {"Destination": str(tmp_path / name)}
            for name, source in sources.items()
        ]
        text = DOCKER.format(id=ID, container=json.dumps([{"Mounts": mounts}]))
        (tmp_path / "docker").write_text(text)
        (tmp_path / "docker").chmod(0o700)
        allowed = {tmp_path / "in": False, tmp_path / "all": False}
        names = ("container-volume:data",)
        cli = {"PATH": str(tmp_path)}
        return ContainerSettings("docker", allowed, cli, tmp_path / "data", names)

    return build


@pytest.fixture
def arguments(node, bench_request):
    found = node(**{"data": "/host/data", "in": "/host/in", "all": "/host"})
    found = with_node_mounts(found, Runtime("docker", found.cli_environment, HANG_SECONDS))

    def build(volume):
        request = bench_request("true", container=Container(image="app", volumes=(volume,)))
        script = Volume(f"{found.data_dir}/runs/a/script", "/script", is_read_only=True)
        return create_arguments(found, request, find_account(""), [script], ["true"])

    return build


def test_paths_and_the_label_are_those_of_the_host(arguments, tmp_path):
    assert set(arguments(f"{tmp_path}/in/deep:/v:ro")) >= {
        '--mount=type=bind,"source=/host/data/runs/a/script","target=/script",readonly',
        '--mount=type=bind,"source=/host/in/deep","target=/v",readonly',
        "--label=croncord.data-dir=/host/data",
    }


@pytest.mark.parametrize(
    ("volume", "cause"),
    [("{}/in:/v", "add :ro"), ("{}/all:/v", "data directory"), ("data:/v", "data directory")],
)
def test_job_gets_no_more_than_the_node_allows(arguments, tmp_path, volume, cause):
    with pytest.raises(StartRefused, match=cause):
        arguments(volume.format(tmp_path))


def test_data_directory_that_the_runtime_cannot_see_is_a_fault(node, tmp_path):
    assert "docker cannot see its data directory" in mount_fault(node(), HANG_SECONDS)
    assert mount_fault(node(data="/host/data"), HANG_SECONDS) == ""
    assert list((tmp_path / "data").iterdir()) == []
