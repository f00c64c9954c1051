"""The runner with a real runtime: what works with `docker run` works as a job."""

import json
import os
import subprocess
import tempfile
from pathlib import Path

import pytest

from croncord.node.executors.container_options import container_name
from tests.support.nodes.fleet import wait_for
from tests.support.system.container_runtimes import IMAGE, PROGRAM, RUNTIME
from tests.support.waiting import HANG_SECONDS, eventually
from tests.unit.node.executors import test_container_runs as runs
from tests.unit.node.executors.test_container_runs import GATED, SLEEP

pytestmark = [pytest.mark.heavy if RUNTIME == "podman" else pytest.mark.slow, pytest.mark.full]
node, runtime = runs.node, runs.runtime

SECRET = {"secrets": {"TOKEN": "hunter2"}}
ENTRYPOINT = '#!/bin/sh\nexport MODE="set-up${TOKEN:+-with-token}"\nexec "$@"\n'
ACCOUNTS = {"etc/passwd": "root:x:0:0::/root:/bin/sh\napp:x:1000:1000::/home/app:/bin/sh\n"}
PRIVATE_FILES = 'umask 077; cd "$CRONCORD_FILES"; mkdir deep; echo 12345 > deep/kept'


@pytest.fixture(scope="module")
def with_entrypoint(runtime):
    changes = ('ENTRYPOINT ["/entry"]', 'CMD ["sh", "-c", "echo $MODE"]')
    return runtime.build("localhost/entry:1", *changes, files={"entry": ENTRYPOINT})


async def output(node, script="", **changes):
    end = await node.run(script, **changes)
    assert (end.outcome, end.exit_code) == ("exited", 0), (end.detail, end.excerpt)
    return node.logs.output(end.key).decode()


@pytest.mark.parametrize(
    ("script", "container", "changes", "expected"),
    [
        ("", {}, {}, "set-up\n"),
        ("", {}, SECRET, "set-up-with-token\n"),
        ("", {"args": ("echo", "--a", "$b")}, {"umask": 0o027}, "--a $b\n"),
        ("echo $MODE", {"use_entrypoint": True}, SECRET, "set-up-with-token\n"),
    ],
)
async def test_entrypoint_runs(node, with_entrypoint, script, container, changes, expected):
    found = await output(node, script, image=with_entrypoint, container=container, **changes)
    assert found == expected


@pytest.mark.parametrize(
    ("change", "script", "cause"),
    [
        ("USER 0", "", "no ENTRYPOINT or CMD"),
        ('ENTRYPOINT ["/bin/sh", "-c", "true"]', "false", "ignores arguments"),
        ('ENTRYPOINT ["/absent"]', "", "cannot start '/absent'"),
    ],
)
async def test_image_that_would_not_run_the_job_is_no_success(node, runtime, change, script, cause):
    image = runtime.build("localhost/broken:1", change)
    fields = {"use_entrypoint": bool(script)}
    end = await node.run(script, image=image, container=fields, environment={"A": "1\n2"})
    assert (end.outcome, cause in end.detail) == ("start_failed", True), end.detail


@pytest.mark.slow
async def test_named_volume_keeps_its_files_and_shared_memory_has_its_size(node, runtime):
    node.settings = node.settings._replace(allowed_names=("container-volume:cache",))
    await node.restart()
    image = runtime.build("localhost/filled:1", files={"v/planted": ""})
    script = "ls /v; ! touch /v/denied"
    first = await node.run(script, image=image, volumes=("cache:/v:ro",))
    assert (first.exit_code, b"planted" in node.logs.output(first.key)) == (0, False)
    assert "the volume cache did not exist" in first.detail
    script = "df -k /dev/shm | awk 'END {print $2}' > /v/size"
    await output(node, script, volumes=("cache:/v",), container={"shm_size": 200 * 2**20})
    assert runtime("run", "--rm", "--network=none", "-v", "cache:/v", IMAGE, "cat", "/v/size") == (
        "204800"
    )
    assert "container_volume other" in (await node.run("true", volumes=("other:/v",))).detail


@pytest.mark.runtimes("docker", "podman-5")
async def test_named_network_reaches_another_container_by_name(node, runtime):
    node.settings = node.settings._replace(allowed_names=("container-network:shop",))
    await node.restart()
    runtime("network", "create", "shop")
    serve = ("nc", "-ll", "-p", "5432", "-e", "echo", "hello")
    runtime("run", "--detach", "--name=db", "--network=shop", IMAGE, *serve)
    script = "for i in $(seq 100); do nc db 5432 && exit; sleep 0.2; done; exit 1"
    found = await output(node, script, container={"network": "bridge", "network_name": "shop"})
    runtime.remove("db")
    assert found == "hello\n"


@pytest.mark.slow
async def test_user_of_the_image_applies_and_its_files_are_stored_and_removed(node, runtime):
    image = runtime.build("localhost/app:1", "USER app", files=ACCOUNTS)
    end = await node.run(f"echo $(id -u) $HOME; {PRIVATE_FILES}", image=image)
    assert (node.logs.output(end.key), end.detail) == (b"1000 /home/app\n", "")
    assert (end.files.count, end.files.bytes, end.files.left_out) == (1, 6, 0)
    await node.runner.forget(end.key)
    assert not node.path(end.key).exists()
    script = "touch /a && chown app /a && su app -c 'id -u'"
    assert await output(node, script, image=image, container={"user": "root"}) == "1000\n"


@pytest.mark.runtimes("podman-rootless")
async def test_host_path_of_the_daemons_user_stays_writable(node, runtime):
    with tempfile.TemporaryDirectory() as private:
        node.settings = node.settings._replace(allowed_volumes={Path(private): False})
        await node.restart()
        image = runtime.build("localhost/app:1", "USER app", files=ACCOUNTS)
        await output(node, "touch /v/made", image=image, volumes=(f"{private}:/v",))
        assert os.lstat(f"{private}/made").st_uid == os.geteuid()


async def test_warnings_of_the_runtime_are_no_part_of_stderr(node):
    for command in ("create", "start"):
        node.before(command, """echo "time=\\"$$\\" level=warning msg=old" >&2""")
    end = await node.run("echo own >&2")
    assert node.logs.output(end.key, 2) == b"own\n"
    assert "".join(node.logs.system(end.key)).count("msg=old") == 1
    node.before("start", "echo 'WARNING: only at the start' >&2")
    end = await node.run("", command=("absent",))
    assert (end.outcome, "cannot start 'absent'" in end.detail) == ("start_failed", True)


async def test_pull_gets_the_daemons_environment_and_can_fall_back(node, monkeypatch):
    monkeypatch.setenv("AWS_PROFILE", "reports")
    monkeypatch.setenv("CRONCORD_PRIVATE", "setting")
    await node.restart()
    node.before("pull", 'echo "Error: no login for $AWS_PROFILE$CRONCORD_PRIVATE." >&2; exit 125')
    end = await node.run("true", pull="always")
    assert (end.outcome, "no login for reports." in end.detail) == ("start_failed", True)
    assert "reports" not in node.path(end.key, "order").read_text()
    node.before("create", '[ -z "$AWS_PROFILE" ] || exit 125')
    end = await node.run("true", pull="newer")
    assert (end.exit_code, "the node's copy is used" in end.detail) == (0, True)
    end = await node.run("echo quota reached; exit 1", pull="newer")
    assert end.error == "quota reached"
    absent = await node.run("true", image="localhost/absent:1", pull="newer")
    assert absent.outcome == "start_failed"


async def test_log_texts_apply_to_the_container_but_not_to_the_runtime(node):
    node.before("pull", 'echo "Error: the registry is down" >&2; exit 125')
    end = await node.run("echo fine", pull="newer", fail_on_text=("Error",))
    assert b"Error: the registry is down" in node.logs.output(end.key, 2)
    assert (end.exit_code, end.has_failure_text) == (0, False)
    end = await node.run("echo Error: no rows >&2", pull="newer", fail_on_text=("Error",))
    assert (end.exit_code, end.has_failure_text, end.error) == (0, True, "Error: no rows")


@pytest.mark.parametrize(
    ("answer", "cause"),
    [
        ('{"Config": null}', "no configuration for the image"),
        ('{"Config": {"Cmd": 1}}', "TypeError"),
    ],
)
async def test_unexpected_answer_before_the_start_fails_the_start(node, answer, cause):
    node.before("inspect", f"""[ "$2" = --type=image ] && echo '[{answer}]' && exit""")
    end = await node.run("")
    assert (end.outcome, cause in end.detail) == ("start_failed", True), end.detail


@pytest.mark.parametrize("code", [0, 3])
async def test_prune_after_the_exit_keeps_the_result(node, code):
    prune = f"{node.program} container prune --force >/dev/null 2>&1"
    node.before("start", f'{node.program} "$@"; code=$?; {prune}; exit $code')
    end = await node.run(f"echo done; exit {code}")
    assert (end.outcome, end.exit_code, node.logs.output(end.key)) == ("exited", code, b"done\n")


async def test_prune_before_the_start_fails_the_start(node):
    prune = f"{node.program} container prune --force >/dev/null 2>&1"
    for command, script in (("start", prune), ("create", f'{node.program} "$@"; {prune}; exit')):
        node.before(command, script)
        end = await node.run("true")
        assert (end.outcome, "container prune" in end.detail) == ("start_failed", True), end.detail


async def test_container_of_an_older_stored_order_is_cleaned_up(node):
    key = await node.ready(f"{PRIVATE_FILES}; {SLEEP}", kill_grace_seconds=0)
    await node.runner.stop()
    node.crash(key, "client", "driver", "shim")
    order = json.loads(node.path(key, "order").read_text())
    del order["container"]["reclaim"], order["container"]["entrypoint_arguments"]
    node.path(key, "order").write_text(json.dumps(order))
    node.path(key, "container").write_text('{"may_run": true, "lacks_shell": false}')
    await node.restart()
    end = await node.end(key)
    assert (end.outcome, end.kill_proof, end.files.count) == ("runner_killed", "runtime", 1)


async def test_only_the_job_and_its_image_set_proxies(node, runtime):
    (client := node.directory / "client").mkdir()
    proxies = dict.fromkeys(("httpProxy", "httpsProxy", "ftpProxy"), "http://of-the-node")
    (client / "config.json").write_text(json.dumps({"proxies": {"default": proxies}}))
    own = {"DOCKER_CONFIG": str(client), "ftp_proxy": "http://of-the-node"}
    node.settings = node.settings._replace(cli_environment=node.settings.cli_environment | own)
    await node.restart()
    image = runtime.build("localhost/proxy:1", "ENV HTTP_PROXY=of-the-image")
    found = await output(
        node, "env | grep -i _proxy | sort", image=image, environment={"HTTPS_PROXY": "of-the-job"}
    )
    assert found == "HTTPS_PROXY=of-the-job\nHTTP_PROXY=of-the-image\n"


@pytest.mark.runtimes("docker")
async def test_kill_reaches_the_foreground_child_of_an_invisible_container(node):
    hide = """sed 's/"Pid": [0-9]*/"Pid": 0/'"""
    node.before(
        "inspect", f'found=$({node.program} "$@") || exit; printf %s "$found" | {hide}; exit'
    )
    key = await node.ready(f"trap 'echo cleanup; exit 0' TERM; sh -c '{SLEEP}'; exit 9")
    assert (await node.kill(key)).outcome == "killed"
    assert node.logs.output(key) == b"ready\ncleanup\n"


class LiveRestoreDaemon:
    """A second Docker daemon, which a test may restart."""

    def __init__(self, directory):
        self.host, self._directory, self._process = f"unix://{directory}/socket", directory, None

    def docker(self, *arguments, **options):
        command = [PROGRAM, f"--host={self.host}", *arguments]
        return subprocess.run(command, capture_output=True, check=False, **options)

    def start(self):
        paths = (f"--{it}={self._directory}/{it}" for it in ("data-root", "exec-root", "pidfile"))
        options = ("--live-restore", "--bridge=none", "--iptables=false", f"--host={self.host}")
        command = ["dockerd", "--cgroup-parent=/croncord-test-docker", *options, *paths]
        self._process = subprocess.Popen(command, stderr=subprocess.DEVNULL)
        wait_for(lambda: self.docker("version").returncode == 0, what="dockerd")

    def stop(self):
        self._process.terminate()
        self._process.wait(HANG_SECONDS)


@pytest.fixture
async def daemon(node, runtime):
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        it = LiveRestoreDaemon(directory)
        it.start()
        try:
            runtime("save", f"--output={directory}/image", IMAGE)
            assert it.docker("load", f"--input={directory}/image").returncode == 0
            cli = node.settings.cli_environment | {"DOCKER_HOST": it.host}
            node.settings = node.settings._replace(cli_environment=cli)
            await node.restart()
            yield it
        finally:
            it.stop()


async def stop_docker_during(node, daemon, script, tmp_path):
    """Docker keeps only a container that it lists as running, which is later than its output."""
    seen, answer = tmp_path / "seen-running", f"{tmp_path}/answer.$$"
    note = f"""grep -q '"Running": true' {answer} && touch {seen}"""
    node.before("inspect", f'{node.program} "$@" >{answer}; s=$?; cat {answer}; {note}; exit $s')
    key = await node.ready(script, fail_on_text=("Fatal",))
    await eventually(seen.exists, "the driver to see the running container")
    daemon.stop()
    await eventually(lambda: "waiting for the Docker" in "".join(node.logs.system(key)), "the note")
    return key


@pytest.mark.runtimes("docker")
@pytest.mark.parametrize("ends_meanwhile", [False, True])
async def test_container_survives_a_restart_of_docker(node, daemon, tmp_path, ends_meanwhile):
    script = 'echo ready; until [ -e "$CRONCORD_FILES/go" ]; do '
    script += (
        '[ -e "$CRONCORD_FILES/talk" ] && echo again; sleep 0.05; done; rm "$CRONCORD_FILES/go"'
    )
    key = await stop_docker_during(node, daemon, script, tmp_path)
    if ends_meanwhile:
        node.path(key, "files/go").touch()
        await eventually(lambda: not node.path(key, "files/go").exists(), "the script's end")
    daemon.start()
    if not ends_meanwhile:
        node.path(key, "files/talk").touch()
        await node.logs.until_output(key, b"again")
        node.path(key, "files/go").touch()
    end = await node.end(key)
    assert (end.outcome, end.exit_code) == ("exited", 0), end.detail
    assert "lines of the log may be missing" in end.detail
    assert end.messages.items_error
    assert end.fault.reason == "log_not_searched"
    assert any(frame.is_gap for frame in node.logs.frames(key))
    assert daemon.docker("inspect", container_name(key)).returncode


@pytest.mark.runtimes("docker")
async def test_kill_ends_the_container_while_docker_is_down(node, daemon, tmp_path):
    script = f"trap 'touch $CRONCORD_FILES/cleaned; exit' TERM; {GATED}"
    key = await stop_docker_during(node, daemon, script, tmp_path)
    end = await node.kill(key)
    assert (end.outcome, end.files.count) == ("killed", 1), end.detail
