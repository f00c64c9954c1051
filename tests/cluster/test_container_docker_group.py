"""A real node that reaches Docker through the group of its socket, as its own user or `helper_user`."""

import os
import pwd
import tempfile
from pathlib import Path

import pytest

from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.system.container_runtimes import private_runtime

pytestmark = [pytest.mark.slow, pytest.mark.runtimes("docker")]

NOBODY = pwd.getpwnam("nobody")
SCRIPT = 'id -u; umask 077; cd "$CRONCORD_FILES"; mkdir deep; echo 12345 > deep/kept'


@pytest.mark.parametrize("is_root", [False, True])
def test_user_of_the_image_applies_and_its_artifacts_are_stored_and_removed(is_root):
    with private_runtime() as runtime, tempfile.TemporaryDirectory() as home:
        image = runtime.build("localhost/app:1", "USER 1000", files={"bin/chown": Path("false")})
        users = ("--job-user=nobody", "--helper-user=nobody")
        fleet = Fleet(Path(home), 1, "--container-runtime=docker", *users)
        for path in (home, *Path(home).rglob("*")):
            os.chown(path, NOBODY.pw_uid, NOBODY.pw_gid)
        host = runtime.variables["DOCKER_HOST"]
        group = Path(host.removeprefix("unix://")).stat().st_gid
        node = fleet["n1"]
        ids = (f"--reuid={NOBODY.pw_uid}", f"--regid={NOBODY.pw_gid}", f"--groups={group}")
        node.inside = ("setpriv", *ids)
        if is_root:  # like a unit with SupplementaryGroups=, and a socket that is not root's
            os.chown(host.removeprefix("unix://"), -1, 4242)
            node.inside = ("setpriv", "--groups=4242", "env", "INVOCATION_ID=1")
        node.start(environment=os.environ | {"HOME": home, "DOCKER_HOST": host})
        with fleet:
            container = {"image": image, "network": "none"}
            node.post("/api/v1/jobs", {"name": "app", "script": SCRIPT, "container": container})
            run = fleet.wait_run(node.post("/api/v1/jobs/app/run")["id"])
            assert (run["state"], run["detail"]) == ("succeeded", ""), run
            assert node.call("GET", f"/api/v1/runs/{run['id']}/log").body == b"1000\n"
            assert node.call("GET", f"/api/v1/runs/{run['id']}/files/deep/kept").body == b"12345\n"
            wait_for(lambda: not list(node.data_dir.glob("runs/*")), what="the removal")
        assert runtime.containers() == {}
