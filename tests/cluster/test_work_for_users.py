"""A real root node on a host that allows no other users: what it runs for users, and as whom."""

import os
import pwd
import tempfile
from pathlib import Path

import pytest

from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.system.unix_users import with_default_users

pytestmark = [pytest.mark.cluster, pytest.mark.skipif(os.geteuid() != 0, reason="switches users")]

HELPER = pwd.getpwnam("daemon")
WHO = 'echo "$(id -un) $HOME"'


@pytest.fixture(scope="module")
def place():
    with tempfile.TemporaryDirectory() as directory:
        os.chown(directory, HELPER.pw_uid, HELPER.pw_gid)
        Path(directory).chmod(0o755)
        yield Path(directory)


@pytest.fixture(scope="module")
def node(place, tmp_path_factory):
    programs = {"secret": f"{WHO} >/dev/stdout", "page": f"cat /dev/stdin && {WHO} >{place}/paged"}
    for name, script in programs.items():
        (place / name).write_text(f"#!/bin/sh\n{script}\n")
        (place / name).chmod(0o755)
    fleet = Fleet(
        tmp_path_factory.mktemp("node"),
        1,
        *("--job-user=nobody", "--helper-user=daemon"),
        *(f"--secret-command=get={place}/secret", f"--notify-command=page={place}/page"),
    )
    fleet["n1"].start(environment=with_default_users())
    with fleet:
        yield fleet["n1"]


def test_secret_command_runs_as_the_helper_user(node):
    assert node.call("PUT", "/api/v1/secrets/who", {"from": "command:get:key"}).status < 300
    script = f'[ "$WHO" = "daemon {HELPER.pw_dir}" ]'
    node.post("/api/v1/jobs", {"name": "who", "script": script, "secrets": {"WHO": "who"}})
    run = node.fleet.wait_run(node.post("/api/v1/jobs/who/run")["id"])
    assert run["state"] == "succeeded", run


def test_notify_command_runs_as_the_helper_user(node, place):
    path = "/api/v1/notifications/channels/pager"
    assert node.call("PUT", path, {"kind": "command", "command": "page"}).status < 300
    node.post(f"{path}/test")
    paged = place / "paged"
    assert wait_for(lambda: paged.exists() and paged.read_text()) == f"daemon {HELPER.pw_dir}\n"
