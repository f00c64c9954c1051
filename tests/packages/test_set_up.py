"""What each installation and upgrade sets up, in a directory that stands in for the root."""

import os
import subprocess

import pytest

from tests import ROOT

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root: run the tests with sudo")

CRONCORD, BATCH = 900, 901


@pytest.fixture
def set_up(tmp_path):
    programs = {
        "getent": f"echo croncord:x:900:900::{tmp_path}/var/lib/croncord-jobs:",
        "id": "case $2 in croncord | 900) echo 900;; 901) echo 901;; *) exit 1;; esac",
        "install": 'exec /usr/bin/install $(echo "$@" | sed "s/-o croncord/-o 900/")',
    }
    for name, body in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{body}\n")
        (tmp_path / name).chmod(0o700)
    (tmp_path / "etc/croncord").mkdir(parents=True)
    script = (ROOT / "deploy/packages/set-up").read_text()
    script = script.replace("/usr/lib/croncord/bin/python", ":")
    for top in ("/etc/", "/var/"):
        script = script.replace(top, f"{tmp_path}{top}")
    environment = {"PATH": f"{tmp_path}:/usr/bin:/bin"}
    return lambda: subprocess.run(["/bin/sh", "-c", script], env=environment, check=True)


def test_the_data_directory_is_roots_and_the_job_user_gets_its_home_back(set_up, tmp_path):
    set_up()
    found = [(tmp_path / "var/lib" / it).stat() for it in ("croncord", "croncord-jobs")]
    assert [(it.st_uid, it.st_mode & 0o777) for it in found] == [(0, 0o700), (CRONCORD, 0o700)]


@pytest.mark.parametrize(
    ("owner", "before", "after"),
    [
        pytest.param(None, 0, 0, id="unused"),
        pytest.param(CRONCORD, 0, CRONCORD, id="reset-by-rpm"),
        pytest.param(BATCH, BATCH, BATCH, id="another-user"),
        pytest.param(0, CRONCORD, 0, id="root"),
        pytest.param(0, 4, 4, id="group-of-admins"),
        pytest.param(54321, 0, 0, id="deleted-user"),
    ],
)
def test_only_the_owner_of_the_nodes_files_can_read_the_configuration(
    set_up, tmp_path, owner, before, after
):
    config = tmp_path / "etc/croncord/croncord.toml"
    config.write_text(f'data_dir = "{tmp_path}"\n')
    os.chown(config, 0, before)
    if owner is not None:
        (tmp_path / "node.json").touch()
        os.chown(tmp_path / "node.json", owner, owner)
    set_up()
    assert config.stat().st_gid == after
