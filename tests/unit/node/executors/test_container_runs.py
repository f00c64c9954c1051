"""The runner with a real runtime: results, kills, crashes and cleanup of container jobs."""

import asyncio
import fcntl
import json
import os
import shutil
import signal
import socket
import subprocess
import threading
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from croncord.clock import SystemClock
from croncord.domain.model import Container
from croncord.node.executors import container, container_options
from croncord.node.executors.container_options import ContainerSettings, container_name
from croncord.node.process.job_users import JobUsers
from croncord.node.process.runner import ProcessRunner
from croncord.node.shim.kill import below, look
from croncord.node.shim.rundir import StartRefused
from tests.support.system.container_runtimes import (
    IMAGE,
    IS_DOCKER,
    IS_ROOTLESS,
    PROGRAM,
    as_root,
    on_podman,
    private_runtime,
)
from tests.support.system.unix_users import ANY_USER
from tests.support.waiting import HANG_SECONDS, eventually

pytestmark = [pytest.mark.heavy, pytest.mark.full]

SLEEP = "echo ready; sleep 1000"
GATED = 'echo ready; until [ -e "$CRONCORD_FILES/go" ]; do sleep 0.05; done; '
LONG = 1000
MEMORY = 32 * 1024 * 1024


class Node:
    """A runner whose runtime is a wrapper, so that a test can break single commands."""

    def __init__(self, directory, runtime, logs, request):
        self.directory, self.logs, self._request = directory, logs, request
        self.program, self.wrapper = runtime.path, directory / PROGRAM
        self.wrapper.write_text(
            f'#!/bin/sh\n[ -e "$0-$1" ] && . "$0-$1"\nexec {runtime.path} "$@"\n'
        )
        self.wrapper.chmod(0o700)
        environment = runtime.variables | {"PATH": f"{directory}:{os.environ['PATH']}"}
        self.settings = ContainerSettings(PROGRAM, {}, environment, directory)
        self.users = ANY_USER
        self.runner = None

    def before(self, command, script):
        (self.directory / f"{PROGRAM}-{command}").write_text(script)

    async def restart(self):
        if self.runner:
            await self.runner.stop()
        runs = self.directory / "runs"
        self.runner = ProcessRunner(
            runs, self.logs, SystemClock(), users=self.users, containers=self.settings
        )
        await self.runner.start()

    def request(
        self, script, image=IMAGE, pull="missing", command=(), volumes=(), container=None, **changes
    ):
        fields = {"image": image, "pull": pull, "command": command, "volumes": volumes}
        spec = Container(**(fields | {"network": "none"} | (container or {})))
        return self._request(script, container=spec, files_bytes=10_000, **changes)

    async def launch(self, script, **changes):
        await self.runner.launch(request := self.request(script, **changes))
        return request.key

    async def ready(self, script=SLEEP, **changes):
        key = await self.launch(script, **changes)
        await self.logs.until_output(key, b"ready")
        return key

    async def end(self, key):
        return await asyncio.wait_for(self.runner.wait(key), HANG_SECONDS)

    async def run(self, script, **changes):
        return await self.end(await self.launch(script, **changes))

    async def kill(self, key, grace_seconds=LONG):
        await self.runner.kill(key, grace_seconds=grace_seconds)
        return await self.end(key)

    def path(self, key, name=""):
        return self.directory / "runs" / f"{key.run_id}.{key.attempt}" / name

    def pid(self, key, role):
        if role == "client":
            children = below([self.pid(key, "driver")])
            return next(it.pid for it in children if b"--attach" in command_line(it.pid))
        return json.loads(self.path(key, "meta" if role == "shim" else "main").read_text())["pid"]

    def crash(self, key, *roles):
        pids = [self.pid(key, role) for role in roles]
        for number in (signal.SIGSTOP, signal.SIGKILL):
            for pid in pids:
                os.kill(pid, number)


def command_line(pid):
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError:
        return b""


def is_gone(pid):
    process = look(pid)
    return process is None or not process.is_alive


@pytest.fixture(scope="module")
def runtime():
    with private_runtime() as it:
        yield it


@pytest.fixture
async def node(tmp_path, runtime, memory_logs, bench_request):
    it = Node(tmp_path, runtime, memory_logs, bench_request)
    await it.restart()
    yield it
    await it.runner.stop()
    if left := runtime.containers():
        runtime.remove_all()
    assert [path.read_text() for path in tmp_path.glob("runs/*/trouble") if path.read_text()] == []
    assert left == {}


async def test_logs_are_live_masked_and_complete(node, runtime):
    script = f'{GATED} echo "$TOKEN" >&2; seq 100000; echo "::output rows=$ROWS"; printf last'
    key = await node.ready(script, secrets={"TOKEN": "hunter2-secret"}, environment={"ROWS": "7"})
    assert runtime.containers() == {container_name(key): "running"}
    stored = [path.read_bytes() for path in node.path(key).iterdir() if path.is_file()]
    assert b"hunter2" not in b"".join(stored)
    node.path(key, "files/go").touch()
    end = await node.end(key)
    assert (end.outcome, end.exit_code, end.detail) == ("exited", 0, "")
    numbers = b"".join(b"%d\n" % it for it in range(1, 100_001))
    assert node.logs.output(key) == b"ready\n" + numbers + b"::output rows=7\nlast"
    assert node.logs.output(key, 2) == b"***\n"
    assert end.messages.outputs == {"rows": "7"}
    assert end.image_digest == runtime.digest(IMAGE)
    assert (end.cpu_seconds, end.max_rss_bytes) == (None, None)
    assert (end.execution.interpreter, end.execution.path) == ("/bin/sh", "")


@pytest.mark.parametrize("code", [125, 126, 127, 137])
async def test_exit_codes_that_the_runtime_also_uses_are_ordinary(node, code):
    limit = None if IS_ROOTLESS else MEMORY
    end = await node.run("", command=("sh", "-c", f"exit {code}"), memory_bytes=limit)
    assert (end.outcome, end.exit_code, end.detail) == ("exited", code, "")


@pytest.mark.parametrize(
    ("script", "changes", "cause"),
    [
        ("#!/bin/python\n", {}, "cannot start '/bin/python' in the image"),
        ("", {"command": ("/etc",)}, "Permission denied"),
        ("", {"command": ("absent",), "environment": {"A": "1\n2"}}, "cannot start 'absent'"),
        # Docker creates the directory.
        pytest.param(
            "true", {"working_directory": "/absent"}, '"/absent" does not exist', marks=on_podman
        ),
        ("true", {"image": "localhost/absent:1", "pull": "never"}, "is not on this node"),
    ],
)
async def test_start_failure_names_its_cause(node, script, changes, cause):
    end = await node.run(script, **changes)
    assert (end.outcome, end.exit_code, end.started_at) == ("start_failed", None, None)
    assert cause in end.detail


async def test_output_with_an_external_secret_is_rejected(node):
    script = "echo ::output key=$TOKEN"
    end = await node.run(script, secrets={"TOKEN": "hunter2"}, external_secrets=("TOKEN",))
    assert "contains the external secret TOKEN" in end.detail
    assert not end.unmasked_outputs


def files_with(text, *directories):
    return subprocess.run(
        ["grep", "-rl", text, *directories], capture_output=True, check=False
    ).stdout


@pytest.mark.parametrize("shell", ["busybox", "absent"])
async def test_runtime_stores_secrets_only_for_an_image_without_a_shell(node, runtime, shell):
    image = runtime.build(f"localhost/shell:{shell}", files={"bin/sh": Path(shell)})
    value, is_stored = f"classified-{shell}", shell == "absent"
    key = await node.ready(
        f"#!/bin/ash\n{GATED} echo $TOKEN", image=image, secrets={"TOKEN": value}
    )
    assert bool(files_with(value, *runtime.stores, node.directory)) == is_stored
    node.path(key, "files/go").touch()
    assert ((await node.end(key)).exit_code, node.logs.output(key)) == (0, b"ready\n***\n")
    assert (" stores the values of TOKEN" in "".join(node.logs.system(key))) == is_stored
    assert is_stored or not files_with(value, *runtime.stores, node.directory)


async def test_placeholder_for_the_shell_is_no_success(node, runtime):
    image = runtime.build("localhost/placeholder:1", files={"bin/sh": "#!/bin/true\n"})
    end = await node.run("", command=("absent",), image=image, secrets={"TOKEN": "hunter2"})
    assert (end.outcome, "cannot start 'absent'" in end.detail) == ("start_failed", True)


@pytest.mark.parametrize("code", [0, 125])
async def test_failed_shell_test_stores_no_secret(node, runtime, code):
    node.before("start", f"exit {code}")
    end = await node.run("", command=("true",), secrets={"TOKEN": "never-stored"})
    assert (end.outcome, files_with("never-stored", *runtime.stores)) == ("start_failed", b"")


async def test_kill_ends_a_hung_shell_test(node, runtime):
    image = runtime.build("localhost/hung:1", files={"bin/sh": "#!/bin/ash\nsleep 1000"})
    key = await node.launch("", command=("true",), image=image, secrets={"TOKEN": "hunter2"})
    await eventually(lambda: "running" in runtime.containers().values(), "the shell")
    end = await node.kill(key)
    assert (end.outcome, end.kill_proof) == ("killed", "runtime")


async def test_create_error_is_masked(node):
    node.before("create", 'echo "Error: bad TOKEN=hunter2-secret" >&2; exit 125')
    end = await node.run("", command=("true",), secrets={"TOKEN": "hunter2-secret"})
    assert end.outcome == "start_failed"
    assert "cannot create the container: bad TOKEN=***" in end.detail
    assert b"hunter2" not in node.logs.held[end.key]


async def test_node_without_a_runtime_does_not_run_the_script_on_the_host(node):
    node.settings = None
    await node.restart()
    end = await node.run("true")
    assert end.outcome == "start_failed"
    assert "container_runtime" in end.detail


async def test_client_that_starts_nothing_is_no_success(node):
    node.before("start", "exit 0")
    assert (await node.run("true")).outcome == "start_failed"


async def test_existing_container_is_neither_started_nor_removed(node, runtime):
    request = node.request("true")
    name = container_name(request.key)
    runtime("create", f"--name={name}", "--network=none", IMAGE, "true")
    await node.runner.launch(request)
    assert "already exists" in (await node.end(request.key)).detail
    assert runtime.containers() == {name: "created"}
    runtime("rm", name)


async def test_pull_progress_and_errors_are_logged(node, runtime):
    with runtime.registry() as address:
        pulled = await node.run("echo hello", image=f"{address}/busybox:1")
        absent = await node.run("true", image=f"{address}/absent:1")
    assert (pulled.exit_code, node.logs.output(pulled.key)) == (0, b"hello\n")
    progress = b"Pulling from busybox" if IS_DOCKER else b"Writing manifest"
    assert progress in node.logs.output(pulled.key, stream=2)
    assert absent.outcome == "start_failed"
    assert "manifest unknown" in absent.detail
    assert "manifest unknown" in absent.excerpt


async def test_timeout_interrupts_a_pull(node):
    with socket.create_server(("127.0.0.1", 0)) as mute:
        image = f"127.0.0.1:{mute.getsockname()[1]}/busybox:1"
        end = await node.run("true", image=image, timeout_seconds=1, kill_grace_seconds=LONG)
    assert (end.outcome, end.detail) == ("timed_out", "the container was not started")


@pytest.mark.parametrize("command", ["create", "start"])
async def test_kill_during_setup(node, command):
    held = node.directory / "held"
    node.before(command, f"touch {held}; while [ -e {held} ]; do sleep 0.05; done")
    key = await node.launch(SLEEP)
    await eventually(held.exists, command)
    await node.runner.kill(key, grace_seconds=0)
    held.unlink()
    end = await node.end(key)
    assert (end.outcome, end.kill_proof) == ("killed", "runtime")
    assert command == "start" or node.logs.output(key) == b""


async def test_files_are_usable_by_the_images_user_only(node, runtime, tmp_path):
    for name in ("given/DATA/in.txt", "upstream/job/up.txt"):
        (tmp_path / name).parent.mkdir(0o700, parents=True)
        (tmp_path / name).write_text(f"{name}\n")
        (tmp_path / name).chmod(0o600)
    end = await node.run(
        'set -e; id -u; cat "$DATA" "$CRONCORD_UPSTREAM_FILES"/*/* "$CRONCORD_UPSTREAM_RUNS"\n'
        f'cd "$CRONCORD_FILES"; echo 12345 > kept; ln -s {node.wrapper} link; mkfifo pipe',
        image=runtime.build("localhost/user:1", "USER 1234"),
        given_files=tmp_path / "given",
        upstream_files=tmp_path / "upstream",
        upstream_runs=b"[]",
    )
    assert node.logs.output(end.key) == b"1234\ngiven/DATA/in.txt\nupstream/job/up.txt\n[]"
    assert (end.exit_code, end.files.count, end.files.bytes, end.files.left_out) == (0, 1, 6, 2)
    assert node.path(end.key).stat().st_mode & 0o777 == 0o700
    await node.runner.forget(end.key)
    assert not node.path(end.key).exists()
    assert node.wrapper.exists()


@as_root
@pytest.mark.parametrize(
    ("script", "limits", "outcome"),
    [
        ("exec tail /dev/zero", {"memory_bytes": MEMORY}, "limit_memory"),
        ("tail /dev/zero; exit 0", {"memory_bytes": MEMORY}, "limit_memory"),
        ("tail /dev/zero; sleep 1000", {"memory_bytes": MEMORY}, "limit_memory"),
        ("(while :; do sleep 1000 & done); exec sleep 1000", {"processes": 20}, "limit_processes"),
    ],
)
async def test_limits(node, script, limits, outcome):
    assert (await node.run(script, **limits)).outcome == outcome


async def test_log_limit(node):
    assert (await node.run("yes", log_bytes=10_000, on_limit="kill")).outcome == "limit_log"


@pytest.mark.runtimes("podman-rootless")
@pytest.mark.parametrize("limit", ["memory_bytes", "processes", "cpu_percent"])
async def test_limit_that_the_runtime_cannot_enforce_fails_the_start(node, limit):
    end = await node.run("true", **{limit: MEMORY if limit == "memory_bytes" else 50})
    assert (end.outcome, f"cannot enforce limits.{limit}" in end.detail) == ("start_failed", True)


@pytest.mark.runtimes("podman", "podman-5")  # Docker creates the group only with the process
@pytest.mark.parametrize(("children", "outcome"), [(18, "exited"), (19, "limit_processes")])
async def test_process_limit_is_detected_after_the_control_group_is_gone(node, children, outcome):
    run = f'{node.program} "$@"'
    node.before("start", f"kill -STOP $PPID; {run}; kill -CONT $PPID; exit")
    end = await node.run(f"({'sleep 1000 & ' * children}) || exit 0", processes=20)
    assert (end.outcome, end.exit_code) == (outcome, 0)


async def test_hung_volume_fails_only_its_own_runs(node, monkeypatch, bench_request):
    responds, checks = threading.Event(), []

    def resolve_volume(text, *_):
        checks.append(text)
        responds.wait(HANG_SECONDS)
        raise StartRefused("responded")

    monkeypatch.setattr(container_options, "resolve_volume", resolve_volume)
    monkeypatch.setattr(container, "VOLUME_SECONDS", 0.1)
    run = partial(node.run, "true", volumes=("/hung:/hung",))
    for end in await asyncio.gather(*(run() for _ in range(40))):
        assert (end.outcome, "/hung" in end.detail) == ("start_failed", True)
    await node.runner.launch(plain := bench_request("true"))
    assert (await node.end(plain.key)).exit_code == (await node.run("true")).exit_code == 0
    assert ("/hung" in (await run()).detail, len(checks)) == (True, 1)
    monkeypatch.setattr(container, "VOLUME_SECONDS", HANG_SECONDS)
    responds.set()
    assert (await run()).detail == "responded"


async def test_kill_reaches_the_foreground_child_and_logs_the_trap(node):
    key = await node.ready(f"trap 'echo cleanup; exit 0' TERM; sh -c '{SLEEP}'; exit 9")
    end = await node.kill(key)
    assert (end.outcome, end.kill_proof, end.survivors, end.detail) == ("killed", "runtime", (), "")
    assert node.logs.output(key) == b"ready\ncleanup\n"


@pytest.mark.parametrize("is_visible", [True, False])
async def test_second_kill_shortens_the_grace_period(node, is_visible):
    if not is_visible:  # as with a runtime in a virtual machine
        inspect = f'found=$({node.program} "$@") || exit'
        hide = """sed 's/"Pid": [0-9]*/"Pid": 0/'"""
        node.before("inspect", f'{inspect}; printf %s "$found" | {hide}; exit')
    key = await node.ready("trap 'echo term' TERM; echo ready; while :; do sleep 0.05 || :; done")
    await node.runner.kill(key, grace_seconds=LONG)
    await node.logs.until_output(key, b"term")
    end = await node.kill(key, 0)
    assert (end.outcome, end.exit_code, end.kill_proof) == ("killed", 137, "runtime")
    assert node.logs.output(key) == b"ready\nterm\n"


async def test_kill_after_the_exit_keeps_the_result(node):
    held = node.directory / "held"
    node.before("rm", f"touch {held}; while [ -e {held} ]; do sleep 0.05; done")
    key = await node.launch("exit 3")
    await eventually(held.exists, "rm")
    await node.runner.kill(key, grace_seconds=0)
    held.unlink()
    end = await node.end(key)
    assert (end.outcome, end.exit_code) == ("exited", 3)


async def test_kill_spares_helpers_of_the_runtime(node):
    node.before("start", f"(setsid sleep 1000 & echo $! > {node.directory}/helper)")
    end = await node.kill(await node.ready(), 0)
    helper = int((node.directory / "helper").read_text())
    assert not is_gone(helper)
    os.kill(helper, signal.SIGKILL)
    assert (end.outcome, end.survivors, end.detail) == ("killed", (), "")


async def test_kill_is_unconfirmed_until_the_runtime_works_again(node, runtime, monkeypatch):
    monkeypatch.setattr(container, "SWEEP_SECONDS", 0.5)
    await node.restart()
    key = await node.ready()
    for command in ("inspect", "kill", "rm"):
        node.before(command, "echo 'Error: database is locked' >&2; exit 125")
    end = await node.kill(key, 0)
    assert (end.outcome, end.kill_proof) == ("killed", "none")
    assert "may still be running" in end.detail
    assert "database is locked" in end.detail
    assert b"may still be running" in node.logs.output(key, 3)
    for command in ("inspect", "kill", "rm"):
        node.before(command, "")
    await eventually(lambda: not runtime.containers(), "the removal")


async def test_hung_runtime_fails_the_start(node, monkeypatch):
    monkeypatch.setattr(container, "CALL_SECONDS", 0.05)
    for command in ("ps", "inspect"):
        node.before(command, f"exec sleep {LONG}")
    await node.restart()
    end = await node.run("true")
    assert end.outcome == "start_failed"
    assert f"`{PROGRAM} inspect` did not finish within 1 s; check" in end.detail


@contextmanager
def locked_storage(runtime):
    """Hold the lock that Podman holds while it unpacks a layer."""
    layers = runtime("info", "--format={{.Store.GraphRoot}}/{{.Store.GraphDriverName}}-layers")
    with Path(layers, "layers.lock").open("r+") as file:
        fcntl.lockf(file, fcntl.LOCK_EX)
        yield


@on_podman
async def test_busy_runtime_delays_runs_without_failing_them(node, runtime, monkeypatch):
    monkeypatch.setattr(container, "CALL_SECONDS", 5)
    await node.restart()
    ending = await node.ready(f"{GATED} exit 3")
    with locked_storage(runtime):
        node.path(ending, "files/go").touch()
        starting, killed = await node.launch("exit 4"), await node.launch("echo started")
        await eventually(lambda: "is busy" in "".join(node.logs.system(starting)), "the notice")
        assert (await node.kill(killed)).outcome == "killed"
    ends = [await node.end(key) for key in (ending, starting)]
    assert [(it.outcome, it.exit_code) for it in ends] == [("exited", 3), ("exited", 4)]
    assert node.logs.output(killed) == b""


async def test_timeout_needs_no_daemon(node, runtime):
    key = await node.launch(SLEEP, timeout_seconds=2)
    await node.runner.stop()
    await eventually(lambda: is_gone(node.pid(key, "shim")), "the timeout")
    assert runtime.containers() == {}
    await node.restart()
    end = await node.end(key)
    assert (end.outcome, end.kill_proof) == ("timed_out", "runtime")


async def test_restart_adopts_its_run_and_removes_only_its_own_leftovers(node, runtime):
    key = await node.ready(f"{GATED} echo done; exit 4")
    await node.runner.stop()
    for name, suffix in (("croncord-own-1", ""), ("croncord-other-1", "2")):
        label = f"--label={node.settings.owner_label}{suffix}"
        runtime("run", "-d", f"--name={name}", label, "--network=none", IMAGE, "sleep", "1000")
    await node.restart()
    await eventually(lambda: "croncord-own-1" not in runtime.containers(), "the removal")
    node.path(key, "files/go").touch()
    end = await node.end(key)
    assert (end.outcome, end.exit_code, node.logs.output(key)) == ("exited", 4, b"ready\ndone\n")
    assert runtime.containers() == {"croncord-other-1": "running"}
    runtime.remove("croncord-other-1")


@pytest.mark.parametrize("roles", ["shim", "driver", "client", "client driver shim"])
async def test_killed_supervisor_ends_the_container(node, roles):
    script = f"trap 'touch $CRONCORD_FILES/cleaned; exit 0' TERM; sh -c '{SLEEP}'; exit 9"
    key = await node.ready(script, kill_grace_seconds=LONG)
    node.crash(key, *roles.split())
    end = await node.end(key)
    assert (end.outcome, end.exit_code, end.kill_proof) == ("runner_killed", None, "runtime")
    assert end.image_digest
    assert end.files.count == 1


@on_podman
@pytest.mark.parametrize("processes", [None, pytest.param(20, marks=as_root)])
async def test_driver_killed_during_the_start_leaves_no_process(node, processes):
    runc, held = node.directory / "runc", node.directory / "held"
    runc.write_text(
        f'#!/bin/sh\n{shutil.which("runc")} "$@" || exit\ncase "$*" in *"create --bundle"*)\n'
        f"echo $PPID > {held}; while [ -e {held} ]; do /bin/sleep 0.05; done;; esac"
    )
    runc.chmod(0o700)
    node.before("create", f'set -- --runtime={runc} "$@"')
    key = await node.launch(SLEEP, processes=processes, kill_grace_seconds=0)
    await eventually(lambda: held.exists() and held.read_text(), "the container's first process")
    monitor, driver = int(held.read_text()), node.pid(key, "driver")
    node.crash(key, "driver")
    await eventually(lambda: is_gone(driver), "the driver's exit")
    held.unlink()
    assert (await node.end(key)).outcome == "runner_killed"
    await eventually(lambda: is_gone(monitor), "the exit of conmon")


async def test_reboot_is_lost_even_if_the_runtime_is_no_longer_configured(
    node, runtime, monkeypatch
):
    for name, value in runtime.variables.items():
        monkeypatch.setenv(name, value)
    key = await node.ready()
    await node.runner.stop()
    node.crash(key, "client", "driver", "shim")
    runtime("stop", "-t", "0", container_name(key))
    node.path(key, "meta").write_text('{"boot": "earlier"}')
    node.path(key, "container").write_text("")
    node.settings = None
    await node.restart()
    end = await node.end(key)
    assert (end.outcome, end.detail) == ("lost", "the host rebooted during the run")


async def test_recovery_takes_no_program_or_name_from_the_launch_spec(node, runtime, tmp_path):
    key = await node.ready(kill_grace_seconds=0)
    await node.runner.stop()
    node.crash(key, "client", "driver", "shim")
    order = json.loads(node.path(key, "order").read_text())
    order["container"]["name"] = "another"
    order["container"]["runtime"]["environment"]["PATH"] = str(tmp_path / "absent")
    node.path(key, "order").write_text(json.dumps(order))
    await node.restart()
    assert (await node.end(key)).kill_proof == "runtime"
    assert runtime.containers() == {}


@as_root
@pytest.mark.parametrize(
    ("changes", "uid"),
    [
        ({"user": "nobody"}, 1234),
        ({"user": "croncord", "container": {"user": "7"}}, 7),
        ({"user": "root", "is_user_implied": True}, 1234),
        ({"user": "root", "is_user_implied": True, "container": {"user": "7"}}, 7),
        ({"user": "root"}, 0),
        ({"container": {"network": "host"}, "secrets": {"TOKEN": "a-long-secret"}}, 65534),
    ],
)
async def test_user_of_a_container_beside_an_unprivileged_job_user(node, runtime, changes, uid):
    node.users = JobUsers("nobody", allows_others=True)
    await node.restart()
    image = runtime.build("localhost/app:1", "USER 1234")
    key = await node.launch("", image=image, command=("id", "-u"), **changes)
    end = await node.end(key)
    assert (end.exit_code, node.logs.output(key)) == (0, b"%d\n" % uid), end


async def test_removal_by_an_admin_is_no_success(node, runtime):
    key = await node.ready()
    runtime.remove(container_name(key))
    end = await node.end(key)
    assert (end.outcome, end.exit_code) in (("runner_killed", None), ("exited", 137))


async def test_failed_container_reports_its_error_and_directory(node):
    end = await node.run("set -e; trap 'seq 50' EXIT; pg_dumpx", working_directory="/bin")
    assert (end.exit_code, end.error) == (127, "line 1: pg_dumpx: not found")
    assert end.execution.directory == "/bin"


async def test_a_script_without_a_shebang_stops_at_a_failure_inside_a_pipe(node):
    healthy = await node.run("yes | head -n 1\necho a | grep b | wc -l")
    assert (healthy.exit_code, healthy.excerpt) == (0, "y\n0")
    failed = await node.run("echo start\ncat /absent | wc -l\necho end")
    assert (failed.exit_code, "end" in failed.excerpt) == (1, False)
    assert failed.error.startswith("cat: ")
