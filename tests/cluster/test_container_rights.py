"""A real node and a real runtime: a container gives a team no more rights than a script has."""

import itertools
import os
import pwd
import subprocess
import tempfile
from pathlib import Path

import pytest

from croncord.domain.model import Container
from croncord.node.executors.container_groups import check_process_groups
from croncord.node.executors.container_options import ContainerSettings, create_arguments
from croncord.node.process.job_users import Account
from croncord.node.shim.rundir import StartRefused
from croncord.protocol.ports import LaunchRequest, LogKey
from tests.support.nodes.fleet import HANG_SECONDS, Fleet
from tests.support.system.container_runtimes import (
    IMAGE,
    IS_DOCKER,
    PROGRAM,
    as_root,
    on_podman,
    private_runtime,
)

pytestmark = [pytest.mark.cluster, as_root]

NOBODY = pwd.getpwnam("nobody")
UID, GID, EXTRA_GID = NOBODY.pw_uid, NOBODY.pw_gid, 54321
ODD_IMAGE = "localhost/odd:1"
ODD_ACCOUNTS = {
    "etc/passwd": f"nobody:x:0:0::/:/bin/sh\n{UID}:x:0:0::/:/bin/sh\nme:x:{UID}:0::/:/bin/sh\n",
    "etc/group": f"{EXTRA_GID}:x:0:\ndisk:x:6:me,nobody\n",
}
PEM = "-----BEGIN KEY-----\r\n 'a' \"b\" $(c) \\\n\x10\x11 é\u0081\n-----END KEY-----\n\n"


class Team:
    """An operator whose jobs must run as `nobody` on nodes with the label team=a."""

    def __init__(self, fleet, runtime, volumes):
        self.fleet, self.node, self.runtime, self.volumes = fleet, fleet["n1"], runtime, volumes
        self._numbers = itertools.count()
        self.token = self.new_token(run_as=["nobody"], run_on=["team=a"])

    def new_token(self, **limits):
        grants = [{"role": "operator", "tags": ["a"], **limits}]
        body = {"name": f"token-{next(self._numbers)}", "grants": grants}
        return self.node.post("/api/v1/tokens", body)["token"]

    def save(self, script, *, image=IMAGE, volumes=(), command=(), token=None, **fields):
        mounts = [f"{self.volumes}/{it}" for it in volumes]
        container = {"image": image, "network": "none", "volumes": mounts, "command": command}
        job = {"name": f"job-{next(self._numbers)}", "script": script, "container": container}
        job |= {"tags": ["a"], "user": "nobody", "target": {"labels": {"team": "a"}}} | fields
        job["container"]["pull"] = "never"
        return self.node.call(
            "POST", "/api/v1/jobs", job, Authorization=f"Bearer {token or self.token}"
        )

    def run(self, script, *, values=None, **fields):
        saved = self.save(script, **fields)
        assert saved.status == 201, saved.body
        body = {"parameters": values or {}}
        started = self.node.post(f"/api/v1/jobs/{saved.json()['name']}/run", body)
        return self.fleet.wait_run(started["id"])

    def output(self, script, **fields):
        run = self.run(script, **fields)
        log = self.node.call("GET", f"/api/v1/runs/{run['id']}/log").body.decode()
        assert run["state"] == "succeeded", (log, run)
        return log

    def directory(self, name):
        (path := self.volumes / name).mkdir(0o755, parents=True)
        os.chown(path, UID, GID)
        return path


@pytest.fixture(scope="module")
def team(tmp_path_factory):
    home = tmp_path_factory.mktemp("rights")
    with private_runtime() as runtime, tempfile.TemporaryDirectory() as volumes:
        Path(volumes).chmod(0o755)
        changes = ("USER 1234", 'ENTRYPOINT ["false"]', 'CMD ["extra"]')
        runtime.build(ODD_IMAGE, *changes, files=ODD_ACCOUNTS)
        (home / PROGRAM).write_text(
            f'#!/bin/sh\n(echo "$@"; env) >> {home}/calls\nexec {runtime.path} "$@"\n'
        )
        (home / PROGRAM).chmod(0o700)
        variables = {"PATH": f"{home}:{os.environ['PATH']}", "ftp_proxy": "proxy-of-the-host"}
        options = (
            f"--container-runtime={PROGRAM}",
            f"--container-volume={volumes}",
            "--label=team=a",
        )
        fleet = Fleet(home, 1, *options)
        fleet["n1"].start(environment=runtime.environment | variables)
        with fleet:
            yield Team(fleet, runtime, Path(volumes))
        assert runtime.containers() == {}


def test_grant_limits_the_user_and_nodes_of_a_container_job(team):
    for fields in ({"user": ""}, {"user": "root"}, {"user": "daemon"}, {"target": {}}):
        assert team.save("true", **fields).status == 403, fields
    assert team.save("true", user="", token=team.new_token()).status == 403


def test_grant_applies_to_test_runs_and_to_changes_of_only_the_container(team):
    limited = {"Authorization": f"Bearer {team.token}"}
    unlimited = team.new_token(run_as=["*"])
    change = {"container": {"image": ODD_IMAGE, "network": "none", "pull": "never"}}
    job = {"name": "trial", "script": "true", "tags": ["a"], "user": "nobody", **change}
    job["target"] = {"labels": {"team": "a"}}
    for fields in ({"user": ""}, {"user": "root"}, {"target": {}}):
        assert team.node.call("POST", "/api/v1/jobs:try", job | fields, **limited).status == 403
        path = f"/api/v1/jobs/{team.save('true', token=unlimited, **fields).json()['name']}"
        for patch in (change, {"container": None}):
            assert team.node.call("PATCH", path, patch, **limited).status == 403


def test_image_cannot_change_the_user_or_gain_privileges(team):
    script = (
        "id -u; id -G; awk '/^(Cap|NoNewPrivs)/ {print $2 ~ /^0+$/ ? 0 : $2}' /proc/self/status"
    )
    found = team.output(script, image=ODD_IMAGE).split()
    assert found == [str(UID), str(GID), *"00000", "1"]


def test_user_of_the_image_applies_only_without_a_user(team):
    fields = {"image": ODD_IMAGE, "token": team.new_token(run_as=["*"])}
    assert team.output('id -u; touch "$CRONCORD_FILES/a"', user="", **fields) == "1234\n"
    assert team.output("", command=["id"], user="root", **fields).startswith("uid=0(")
    assert team.run("true", user="me", **fields)["reason"] == "start_failed"


def test_image_cannot_redefine_the_primary_group(team):
    image = team.runtime.build("localhost/groups:1", files={"etc/group": f"{GID}:x:0:\n"})
    (private := team.directory("groups") / "private").touch()
    private.chmod(0o660)
    run = team.run("echo x > /v/private", image=image, volumes=["groups:/v"])
    assert private.read_text() == ""
    # From runc 1.3, the script starts with the correct groups.
    assert "would run with group 0" in str(run) or run["exit_code"] == 1, run


@on_podman
@pytest.mark.parametrize("image", [IMAGE, ODD_IMAGE])
def test_supplementary_groups_are_those_of_the_host(team, tmp_path, image):
    request = LaunchRequest(
        key=LogKey("groups", 1),
        script=b"",
        environment={},
        working_directory="",
        user="nobody",
        timeout_seconds=None,
        kill_grace_seconds=0,
        log_bytes=0,
        container=Container(image=image, network="none", volumes=(f"{team.volumes}:/v",)),
    )
    account = Account("nobody", "/", "", UID, GID, (GID, EXTRA_GID), is_other=True)
    settings = ContainerSettings(PROGRAM, {team.volumes: False}, {}, tmp_path)
    arguments = create_arguments(settings, request, account, [], ["id", "-G"])
    name = team.runtime("init", team.runtime("create", *arguments))
    pid = int(team.runtime("inspect", "--format={{.State.Pid}}", name))
    if image == ODD_IMAGE:
        with pytest.raises(StartRefused, match="group 0"):
            check_process_groups(pid, account.groups)
    else:
        check_process_groups(pid, account.groups)
        assert team.runtime("start", "--attach", name) == f"{GID} {EXTRA_GID}"
    team.runtime("rm", "--force", name)


def test_volume_paths_stay_text_and_keep_their_permissions(team):
    # With Docker, commas and quotes are refused.
    source, target = ("a source=b:d", "/x y") if IS_DOCKER else ('a,source=b,"c":d', '/x,"y')
    odd = team.directory(source)
    (team.volumes / "link").symlink_to(odd)
    (odd / "private").touch(0o660)
    script = f"touch '{target}/made' && ! touch /ro/denied && ! cat /ro/private"
    team.output(script, volumes=[f"link:{target}", "link:/ro:ro"], umask="027")
    made = (odd / "made").stat()
    assert (made.st_uid, made.st_gid, made.st_mode & 0o777) == (UID, GID, 0o640)


def test_volume_cannot_reach_what_the_user_or_node_does_not_allow(team):
    team.directory("closed/open").parent.chmod(0o750)
    (team.directory("own") / "data").symlink_to(team.node.data_dir)
    team.directory("own/replaceable")
    for path, cause in (
        ("closed/open", "nobody cannot reach it"),
        ("own/data", "container_volume"),
        ("own/replaceable", "another user can replace"),
    ):
        run = team.run("true", volumes=[f"{path}:/v"])
        assert (run["reason"], cause in str(run)) == ("start_failed", True), run


@pytest.mark.parametrize(
    ("name", "changes", "files", "fields"),
    [
        ("start", [], {}, {"working_directory": "/v/new"}),
        ("workdir", ["WORKDIR /v/new"], {}, {}),
        ("volume", ["VOLUME /v/new"], {}, {}),
        ("linked", [], {"croncord": Path("/v")}, {}),
    ],
)
def test_runtime_creates_nothing_in_a_volume(team, name, changes, files, fields):
    (team.volumes / name).mkdir(0o755)
    image = team.runtime.build(f"localhost/{name}:1", *changes, files=files)
    run = team.run("true", image=image, volumes=[f"{name}:/v"], **fields)
    assert list((team.volumes / name).iterdir()) == []
    assert (run["reason"], "is inside /v" in run["detail"]) == ("start_failed", True)


def test_artifact_link_does_not_read_a_host_file(team):
    (private := team.fleet.directory / "private").write_text("only for root")
    run = team.run(f'cd "$CRONCORD_FILES"; ln -s {private} link; echo a > plain')
    files = f"/api/v1/runs/{run['id']}/files"
    assert [team.node.call("GET", f"{files}/{it}").status for it in ("plain", "link")] == [200, 404]


def read_environment(path):
    return dict(it.split("=", 1) for it in path.read_bytes().decode().split("\0") if it)


def test_variables_reach_the_container_but_not_the_cli_or_the_disk(team):
    out = team.directory("variables")
    plain = dict.fromkeys(("LD_PRELOAD", "HOME", "CONTAINERS_CONF"), "/of-the-job")
    plain |= {"PATH": "/bin:/of-the-job", "BASH_ENV": "of-the-job\n", "ODD": ' "#$a=\\ ', "NO": ""}
    secrets = {
        "KEY": f"classified{PEM}",
        "LONG": "classified" + "€" * 22_000,
        "TMPDIR": "/classified",
    }
    for name, value in secrets.items():
        team.node.change("PUT", f"/api/v1/secrets/{name}", {"value": value, "tags": ["a"]})
    values = {"DOCKER_CONFIG": "/classified", "XDG_RUNTIME_DIR": "/of-the-job"}
    team.output(
        "cat /proc/$$/environ - > /out/environment",
        volumes=["variables:/out"],
        environment=plain,
        secrets=list(secrets),
        parameters=[{"name": "DOCKER_CONFIG", "kind": "secret"}, {"name": "XDG_RUNTIME_DIR"}],
        values=values,
    )
    found, wanted = read_environment(out / "environment"), plain | secrets | values
    assert {name: found[name] for name in wanted} == wanted
    assert not found.get("ftp_proxy")
    calls = (team.fleet.directory / "calls").read_text()
    assert ("--entrypoint" in calls, "of-the-job" in calls) == (True, False)
    search = ["grep", "-rl", "classified", *team.runtime.stores, team.fleet.directory]
    stored = subprocess.run(search, capture_output=True, check=False, timeout=HANG_SECONDS)
    assert stored.stdout == b""


def test_command_gets_a_pem_key_without_a_shell(team):
    out = team.directory("pem")
    command = ["cp", "/proc/self/environ", "/out/environment"]
    team.output("", command=command, volumes=["pem:/out"], environment={"A_PEM": PEM})
    found = read_environment(out / "environment")
    assert (found["A_PEM"], "SHLVL" in found) == (PEM, False)


def test_limits_reach_the_kernel(team):
    script = (
        "ulimit -Hn; cd /sys/fs/cgroup; if [ -e pids.max ]; then cat memory.max pids.max cpu.max"
    )
    script += "; else cat memory/memory.limit_in_bytes pids/pids.max cpu/cpu.cfs_quota_us; fi"
    limits = {"open_files": 64, "memory_bytes": 2**26, "processes": 30, "cpu_percent": 150}
    assert team.output(script, limits=limits).split()[:4] == ["64", str(2**26), "31", "150000"]
