"""The Debian maintainer scripts, called in dpkg's order, with stand-ins for the system's programs."""

import subprocess
from pathlib import Path

import pytest

from croncord.config.node_identity import NodeIdentity
from croncord.daemon.data_dir import ClusterRecord, DataDir
from tests.support.releases import releases

ROOT = Path(__file__).parents[2]
SCRIPTS = ROOT / "deploy/packages/deb"
FIRST_INSTALL = (["preinst", "install"], ["postinst", "configure", ""])
REINSTALL = (["preinst", "install", "1", "2"], ["postinst", "configure", "1"])
UPGRADE = (["preinst", "upgrade", "1", "2"], ["postinst", "configure", "1"])


@pytest.fixture
def dpkg(tmp_path):
    (tmp_path / "run/systemd/system").mkdir(parents=True)
    programs = {
        "systemctl": 'case $* in *is-enabled*) [ "$ENABLED" = True ];; esac',
        "deb-systemd-invoke": 'echo "invoked $1"',
    }
    for name, body in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{body}\n")
        (tmp_path / name).chmod(0o700)

    def run(calls, *, enabled):
        output = ""
        for name, *arguments in calls:
            script = (SCRIPTS / name).read_text().replace("/usr/lib/croncord/set-up", ":")
            output += subprocess.check_output(
                ["/bin/sh", "-c", script.replace(" /run/", f" {tmp_path}/run/"), name, *arguments],
                env={"PATH": f"{tmp_path}:/usr/bin:/bin", "ENABLED": str(enabled)},
                text=True,
            )
        return output

    return run


def test_the_first_installation_names_the_next_commands_and_starts_nothing(dpkg):
    output = dpkg(FIRST_INSTALL, enabled=False)
    assert "croncord cluster init" in output
    assert "croncord join URL" in output
    assert "invoked" not in output


def test_a_reinstallation_starts_an_enabled_service_and_an_upgrade_only_restarts_it(dpkg):
    assert "invoked start" in dpkg(REINSTALL, enabled=True)
    assert dpkg(UPGRADE, enabled=True) == "invoked try-restart\n"


def test_a_reinstallation_says_how_to_start_a_disabled_service(dpkg):
    output = dpkg(REINSTALL, enabled=False)
    assert "systemctl enable --now croncord" in output
    assert "invoked" not in output


@pytest.mark.parametrize(
    ("record", "expected"),
    [
        (ClusterRecord(cluster_id="c1", urls=("https://10.0.0.1:8470",)), True),
        (ClusterRecord(cluster_id="c1"), False),
        (ClusterRecord(), False),
    ],
    ids=["with-other-members", "alone", "never-joined"],
)
def test_a_removal_says_how_to_remove_the_node_from_its_cluster(tmp_path, record, expected):
    config = tmp_path / "croncord.toml"
    config.write_text(f'# data_dir = "/elsewhere"\ndata_dir = "{tmp_path}"  # moved\n')
    DataDir(tmp_path).store_cluster_record(record)
    DataDir(tmp_path).store_identity(NodeIdentity(name="web-1.example"))
    output = subprocess.check_output([SCRIPTS.parent / "removal-notice", config], text=True)
    assert ("croncord node remove web-1.example\n" in output, bool(output)) == (expected, expected)


@pytest.mark.parametrize("file", ["deb/control", "croncord.spec"])
def test_packages_recommend_nothing_that_an_offline_host_would_try_to_download(file):
    assert "Recommends:" not in (SCRIPTS.parent / file).read_text()


def test_git_ignores_the_credentials_and_backups_of_a_deployment():
    ignored = [
        "deploy/ansible/croncord-admin.token",
        "deploy/ansible/croncord-tls/ca.key",
        "deploy/ansible/croncord-20261124T020000Z.backup",
        "deploy/container/cluster.secret",
    ]
    command = ["git", "check-ignore", "--no-index", "tests/data/releases/new/croncord.backup"]
    assert subprocess.check_output([*command, *ignored], cwd=ROOT, text=True).split() == ignored


def test_the_configuration_file_is_that_of_the_latest_release():
    """Otherwise dpkg stops each upgrade with a question, because `cluster init` has edited it."""
    name = "deploy/packages/croncord.toml"
    assert (ROOT / name).read_bytes() == (releases()[-1].source / name).read_bytes()
