"""The driver: pulls the image, then creates, starts, stops, inspects and removes one container.

The container shim forks it, so that a slow runtime never blocks logs or kill requests. They share
a socket. The shim sends a grace period to request a stop, and its exit also requests one. The
driver sends JSON: a string for the run's log, a list of notes for it, or its `Report`.

With a `helper_user`, the driver is that user, because it acts on what the runtime reports.

Imported by the container shim: standard library only.
"""

# Paths are strings because importing pathlib would cost memory in every shim.
# ruff: noqa: PTH110

import contextlib
import ctypes
import json
import math
import os
import select
import signal
import socket
import subprocess
import time
from collections.abc import Iterator, Sequence
from functools import cache, partial
from typing import Any, BinaryIO, Final, NamedTuple

from croncord.node.executors.container_command import complete_command
from croncord.node.executors.container_groups import check_process_groups, check_runc_version
from croncord.node.executors.container_helper import has_foreign_files, helper_arguments
from croncord.node.executors.container_image import (
    check_image,
    check_paths,
    image_config,
    links_below,
)
from croncord.node.executors.container_limits import check_limits
from croncord.node.executors.container_proxies import without_proxies
from croncord.node.executors.container_runtime import (
    Runtime,
    RuntimeFailure,
    RuntimeTimeout,
    State,
    last_error,
)
from croncord.node.executors.container_tree import ChangeWatch, ContainerTree, find_tree
from croncord.node.executors.container_variables import (
    SHELL_TEST_EXIT_CODE,
    Variables,
    pass_variables,
)
from croncord.node.shim import rundir
from croncord.node.shim.order import Order
from croncord.storage.memory_file import create_memory_file

PULL_SECONDS: Final = 3600.0
SETUP_SECONDS: Final = 600.0
"""Timeout of `create` and of the start. Some storage drivers copy the whole image."""
CALLS_TO_END: Final = 10
"""An upper bound for the calls and waits between a stop request and the driver's exit."""
LOG_GAP: Final = "the connection to Docker was interrupted, so lines of the log may be missing"
REMOVED_BEFORE_START: Final = (
    "another program, such as `container prune`, removed the container before it started; "
    "run the job again, and prune with `--filter label!=croncord.run`"
)

_NO_DAEMON = "the Docker daemon stopped responding while the container was running"
_DOCKER_CONFIG = "docker-config"
_OOM_FILE = "oom"
_CLIENT_FAILURE = 125
_POLL_SECONDS = 0.1
_INSPECT_SECONDS = 0.5
_INSPECT_TRIES = 3
_ATTACHES_MAX = 20
_BUSY_PERIODS = 20
_OUTPUT_BYTES = 4096
_SIGNAL_EXIT_CODES = 128
_PR_SET_PDEATHSIG = 1
_prctl = ctypes.CDLL(None).prctl


class Report(NamedTuple):
    """The driver's findings so far."""

    image_digest: str = ""
    may_exist: bool = False
    """Whether this attempt may have a container."""
    may_run: bool = False
    """Set before the start, and cleared when the runtime confirms the end."""
    program: str = ""
    has_prelude: bool = False
    """These two are those of `Command`."""
    warnings: Sequence[str] = ()
    """The lines that `create` printed. `start` may repeat them in the run's stderr."""
    start_error: str = ""
    is_start_rejected: bool = False
    """`start` failed. Its message is at the end of the run's stderr."""
    is_interrupted: bool = False
    """A stop request arrived before the container had exited."""
    is_removed: bool = False
    """Another program removed the container, so `exit_code` is that of `start`."""
    has_log_gap: bool = False
    limit: str = ""
    lost: str = ""
    """Why the run's result or a part of its log is unknown."""
    exit_code: int | None = None
    runtime_error: str = ""
    note: str = ""
    is_complete: bool = False


class _Interrupted(Exception):
    """A stop was requested before the container started."""


class Driver:
    def __init__(
        self,
        order: Order,
        directory: str,
        report: Report,
        shim: socket.socket | None = None,
    ) -> None:
        self.report = report
        self._order = order
        self._spec = order["container"]
        self._name = self._spec["name"]
        self._runtime = Runtime(**self._spec["runtime"])._replace(keeps_waiting=self._keeps_waiting)
        self._directory = directory
        self._runtime_files = f"{directory}/{rundir.RUNTIME}"
        self._shim = shim
        self._tree: ContainerTree | None = None
        self._process_limit: ChangeWatch | None = None
        self._stop_requested_at = math.inf
        self._kill_at = math.inf
        self._warnings: list[str] = []
        self._checked_image = ""

    def run(self, stdout: int, stderr: int) -> None:
        try:
            image = self._pull()
            if self._runtime.program == "docker":
                place = f"{self._runtime_files}/{_DOCKER_CONFIG}"
                environment = without_proxies(self._runtime.environment, place)
                self._runtime = self._runtime._replace(environment=environment)
            self._warn_of_new_volumes()
            self._check_paths_with_docker(image)
            arguments = self._spec["arguments"]
            piped = self._spec["piped"]
            if (test := self._spec["shell_test"]) and not self._has_shell(test["arguments"]):
                warning = (
                    f"the image has no usable /bin/sh, so {self._runtime.program} stores the values "
                    f"of {', '.join(piped)} unencrypted on this node's disk; "
                    "to avoid that, use an image with a shell"
                )
                self._send([warning])
                arguments = test["fallback"]
                piped = []
            command = complete_command(self._order, arguments, image)
            self._update(program=command.program, has_prelude=command.has_prelude)
            passed = pass_variables(self._order["environment"], piped)
            self._create(command.arguments, passed)
            self._initialize()
            self._check_interruption()
            client = self._start(passed.stdin, stdout, stderr)
        except _Interrupted:
            self._update(is_interrupted=True, note="the container was not started")
        except RuntimeTimeout as error:
            advice = f"check that `{self._runtime.program} ps` responds on the node"
            self._update(start_error=f"{error}; {advice}", is_interrupted=self._is_stopping)
        except (RuntimeFailure, rundir.StartRefused, OSError) as error:
            self._update(start_error=str(error), may_run=False)
        except Exception as error:  # noqa: BLE001  nothing was started, so the run is not lost
            self._update(
                start_error=f"cannot prepare the container: {error!r}; {self._runtime.program} "
                "may have sent an unexpected answer, so report this with its version",
                may_run=False,
            )
        else:
            self._supervise(client, stdout, stderr)
        self._remove()

    def recover(self) -> None:
        """Stop and remove the container of a driver that died."""
        if self.report.may_run:
            self._request_stop(self._order["kill_grace_seconds"])
            try:
                self._stop()
            except RuntimeFailure as error:
                self._update(runtime_error=str(error))
        self._remove()

    # Before the start

    def _pull(self) -> dict[str, Any]:
        """Return the result of `image inspect`."""
        image = self._spec["image"]
        policy = self._spec["pull"]
        program = self._runtime.program
        if policy in ("missing", "never") and (local := self._runtime.find_image(image)):
            return local
        if policy == "never":
            raise RuntimeFailure(
                f'the image {image} is not on this node, and container.pull is "never"; '
                f"run `{program} pull` there as the runtime's user, or change container.pull"
            )
        self._check_interruption()
        self._send(f"pulling the image {image}\n")
        error = self._logged_call(["pull", "--", image], PULL_SECONDS, 0.0, variables=os.environ)
        local = self._runtime.find_image(image)
        if local and not error:
            self._send(f"pulled the image {image}\n")
        elif local and policy == "newer":
            self._send(f"using the node's copy of the image {image}\n")
            self._note(f"cannot pull the image {image}, so the node's copy is used: {error}")
        else:
            raise RuntimeFailure(
                f"cannot pull the image {image}: {error or 'it was removed at once'}. Check "
                f"container.image; for a private registry, run `{program} login` on the node as the "
                "runtime's user, or check its credential helper"
                + ('. To use the copy on the node, set container.pull to "newer"' if local else "")
            )
        return local

    def _warn_of_new_volumes(self) -> None:
        """Warn of each volume that the runtime will create, since its name may be misspelled."""
        for name in self._spec["named_volumes"]:
            if self._runtime.inspect("volume", name) is None:
                self._note(f"the volume {name} did not exist on this node, so it is new and empty")

    def _has_shell(self, arguments: list[str]) -> bool:
        """Try /bin/sh in a container of its own. A failure of the runtime is not a "no"."""
        self._create(arguments, pass_variables({}, ()))
        self._check_interruption()
        error = self._logged_call(
            ["start", self._name],
            SETUP_SECONDS,
            self._runtime.call_seconds,
            stdout=subprocess.DEVNULL,
        )
        if error:
            raise RuntimeFailure(
                f"cannot start the container: {error}. Check the job's user, limits and image"
            )
        deadline = time.monotonic() + self._runtime.call_seconds
        while (state := self._inspect()).is_running and time.monotonic() < deadline:
            self._pause(_POLL_SECONDS)
            self._check_interruption()
        if state.is_removed:
            raise RuntimeFailure(REMOVED_BEFORE_START)
        if not state.has_exit_code or state.exit_code > _SIGNAL_EXIT_CODES:
            raise RuntimeFailure(
                "the test of the image's /bin/sh, which passes secrets to the job, hung or was "
                "killed; check the image and the job's limits"
            )
        self._runtime.remove(self._name)
        self._tree = None
        return state.exit_code == SHELL_TEST_EXIT_CODE

    def _create_only(self, arguments: list[str], passed: Variables | None = None) -> None:
        passed = passed or pass_variables({}, ())
        self._check_interruption()
        with _memory_file(passed.env_file) as file:
            self._update(may_exist=True)
            # An interrupted `create` can leave storage behind, so it gets time to finish.
            error = self._logged_call(
                ["create", "--env-file=/dev/stdin", *passed.arguments, *arguments],
                SETUP_SECONDS,
                self._runtime.call_seconds,
                variables=passed.cli_environment,
                stdin=file,
                stdout=subprocess.DEVNULL,
            )
        if "already in use" in error:
            self._update(may_exist=False)
            raise RuntimeFailure(
                f"a container named {self._name} already exists, so this attempt was not started "
                "again; check whether a copy of this node uses the same runtime"
            )
        if error:
            raise RuntimeFailure(
                f"cannot create the container: {error}. Check the job's container settings and limits"
            )

    def _create(self, arguments: list[str], passed: Variables) -> None:
        self._create_only(arguments, passed)
        state = self._inspect()
        if state.is_removed:
            raise RuntimeFailure(REMOVED_BEFORE_START)
        self._update(image_digest=self._runtime.image_digest(state))
        check_limits(arguments, state.host_config)
        if self._spec["is_limited_user"]:
            self._check_image(state)

    def _check_image(self, state: State) -> None:
        image = self._runtime.image(state)
        check_image(image)
        if not self._spec["paths"]["volumes"]:
            return
        if self._runtime.program == "docker":
            if state.image_id != self._checked_image:
                raise RuntimeFailure("the image changed while it was checked; run the job again")
            return
        root = self._runtime.call("mount", self._name).strip()  # `rm` unmounts it
        if not os.path.exists(root):
            raise RuntimeFailure(
                "cannot read the image's files to check the job's volumes; "
                "run podman on the same host and file system as the daemon"
            )
        check_paths(image_config(image), links_below(root), **self._spec["paths"])

    def _check_paths_with_docker(self, image: dict[str, Any]) -> None:
        """Read the image's links in a container without volumes, because `cp` would mount them.

        This temporary container makes a job with a volume start later.
        """
        spec = self._spec
        if self._runtime.program != "docker" or not spec["is_limited_user"]:
            return
        if not spec["paths"]["volumes"]:
            return
        config = image_config(image)
        self._create_only([*spec["identity"], "--entrypoint=none", "--", image["Id"]])
        check_paths(config, cache(partial(self._runtime.link_target, self._name)), **spec["paths"])
        self._runtime.remove(self._name)
        self._checked_image = image["Id"]

    def _initialize(self) -> None:
        """Verify the groups and watch the process limit before the job's command can run."""
        groups = self._spec["groups"]
        processes = self._order["processes"]
        if groups and self._runtime.program == "docker":
            check_runc_version(self._runtime)
        if self._runtime.program == "docker" or not (groups or processes):
            return
        if error := self._logged_call(
            ["init", self._name],
            SETUP_SECONDS,
            self._runtime.call_seconds,
            stdout=subprocess.DEVNULL,
        ):
            raise RuntimeFailure(
                f"cannot start the container: {error}. "
                "Check the job's working_directory, user, limits and container settings"
            )
        state = self._inspect()
        if groups:
            check_process_groups(state.pid, groups)
        if processes and (tree := find_tree(state)):
            self._process_limit = tree.watch_process_limit()

    def _logged_call(
        self, arguments: list[str], seconds: float, seconds_after_stop: float, **options: Any
    ) -> str:
        """Run a command with its output in the run's log, and return its error message, if any."""
        is_live = arguments[0] == "pull"
        deadline = time.monotonic() + seconds
        recent = b""
        source, sink = os.pipe()
        with contextlib.ExitStack() as stack:
            stack.callback(os.close, source)
            with os.fdopen(sink, "wb"):
                process = self._spawn(*arguments, **({"stdout": sink, "stderr": sink} | options))
            stack.callback(_end_process, process)
            while True:
                has_exited = process.poll() is not None
                data = os.read(source, _OUTPUT_BYTES) if self._pause(_POLL_SECONDS, source) else b""
                if data:
                    if is_live:
                        self._send(data.decode(errors="surrogateescape"))
                    recent = (recent + data)[-_OUTPUT_BYTES:]
                elif has_exited:
                    break
                else:
                    _has_exited(process, _POLL_SECONDS)
                if time.monotonic() >= self._stop_requested_at + seconds_after_stop:
                    raise _Interrupted
                if time.monotonic() >= deadline:
                    return str(self._runtime.timeout(arguments[0], seconds))
        if recent and not is_live:
            lines = recent.decode(errors="replace").splitlines()
            self._send(lines)
            if arguments[0] == "create":
                self._warnings = lines
        if process.returncode < 0:
            return f"{self._runtime.program} was killed by signal {-process.returncode}"
        return last_error(recent) or f"exit code {process.returncode}" if process.returncode else ""

    def _start(self, stdin: bytes, stdout: int, stderr: int) -> subprocess.Popen[bytes]:
        self._update(may_run=True, warnings=self._warnings)
        options = ("--interactive", "--detach-keys=") if stdin else ()
        arguments = ("start", "--attach", *options, self._name)
        with _memory_file(stdin) as file:
            return self._spawn(*arguments, stdin=file, stdout=stdout, stderr=stderr)

    def _spawn(self, command: str, /, *arguments: str, **options: Any) -> subprocess.Popen[bytes]:
        # An interrupted start leaves processes that Podman does not know about, so it outlives a
        # killed driver. It ends when the container is removed.
        if command not in ("init", "start"):
            options["preexec_fn"] = lambda: _prctl(_PR_SET_PDEATHSIG, signal.SIGTERM, 0, 0, 0)
        if self._runtime.program == "podman":  # it repeats its warnings, such as on cgroup v1
            arguments = ("--log-level=error", *arguments)
        return self._runtime.spawn(command, *arguments, cwd=self._runtime_files, **options)

    # From the start to the end

    def _supervise(self, client: subprocess.Popen[bytes], stdout: int, stderr: int) -> None:
        try:
            self._watch(client)
            for _ in range(_ATTACHES_MAX):
                if not self._outlives_docker_daemon(client):
                    break
                options = ("--no-stdin", "--sig-proxy=false")
                client = self._spawn("attach", *options, self._name, stdout=stdout, stderr=stderr)
                self._watch(client)
            if client.poll() is None or self.report.lost == _NO_DAEMON:
                self._update(is_interrupted=self._is_stopping)
            elif self._inspect_after(client).is_running:
                self._update(
                    is_interrupted=self._is_stopping,
                    lost=f"`{self._runtime.program} start --attach`, which carries the logs, "
                    "ended while the container was running",
                )
            else:
                return
            self._request_stop(0 if self.report.limit else self._order["kill_grace_seconds"])
            if self._stop().has_started:
                _has_exited(client, self._runtime.call_seconds)  # it still copies the last lines
        except RuntimeFailure as error:
            self._update(runtime_error=str(error))
        finally:
            client.kill()

    def _outlives_docker_daemon(self, client: subprocess.Popen[bytes]) -> bool:
        """Wait for a Docker daemon that restarts, and return whether the container still runs."""
        if self._runtime.program != "docker" or (client.poll() or 0) <= 0:
            return False
        deadline = time.monotonic() + SETUP_SECONDS
        state = None
        was_down = False
        while state is None:
            if limit := self._exceeded_limit():
                self._update(limit=limit)
            if self._is_stopping or self.report.limit or time.monotonic() >= deadline:
                if self._tree is None or self._tree.is_alive:
                    self._update(lost=_NO_DAEMON)
                return False
            try:
                state = self._inspect(tries=1)
            except RuntimeFailure as error:
                if not was_down:
                    self._send([f"waiting for the Docker daemon: {error}"])
                was_down = True
                self._pause(_INSPECT_SECONDS)
        has_failed = was_down or client.returncode == _CLIENT_FAILURE
        is_cut_off = has_failed and state.has_exit_code and state.exit_code != client.returncode
        if (state.is_running or is_cut_off) and not self.report.has_log_gap:
            self._update(has_log_gap=True)
        return state.is_running

    def _watch(self, client: subprocess.Popen[bytes]) -> None:
        """Return when the client has exited or the container must be stopped."""
        call_seconds = self._runtime.call_seconds
        begun = time.monotonic()
        has_started = False
        inspect_at = begun + _POLL_SECONDS
        ended_at = math.inf
        has_limits = self._order["memory_bytes"] or self._order["processes"]
        while client.poll() is None:
            now = time.monotonic()
            if now >= self._stop_requested_at + (0 if has_started else call_seconds):
                return
            if limit := self._exceeded_limit():
                self._update(limit=limit)
                return
            if now >= (ended_at + call_seconds if has_started else begun + SETUP_SECONDS):
                self._update(lost=f"`{self._runtime.program} start --attach` stopped responding")
                return
            if now >= inspect_at and not (self._tree and self._tree.is_alive):
                try:
                    state = self._inspect()
                except RuntimeFailure as error:  # no reason to end a job that may be healthy
                    self._send(f"{error}\n")
                    has_started = True
                else:
                    has_started = state.has_started
                    if has_started and not state.is_running:
                        ended_at = min(ended_at, time.monotonic())
                inspect_at = time.monotonic() + (call_seconds if has_started else (now - begun) / 2)
            else:
                self._pause(_POLL_SECONDS if has_limits or now < begun + 10 else _INSPECT_SECONDS)

    def _inspect_after(self, client: subprocess.Popen[bytes]) -> State:
        """Record the result of a container whose client has exited, unless it still runs.

        After a prune, the client's exit code counts, unless it is 125, which the runtime also uses
        for its own errors.
        """
        limit = self._exceeded_limit()
        state = self._inspect()
        if state.is_running:
            return state
        if state.is_oom_killed or self._has_oom_file():
            if self._order["memory_bytes"] is None:
                self._note("a process in the container was killed for lack of memory")
            else:
                limit = "limit_memory"
        program = self._runtime.program
        lost = ""
        is_own_failure = client.returncode < 0 or client.returncode == _CLIENT_FAILURE
        if state.is_removed and not (is_own_failure or self.report.has_log_gap):
            self._update(limit=limit, is_removed=True, may_run=False, exit_code=client.returncode)
            return state
        if not state.has_started and client.returncode >= 0:
            self._update(is_start_rejected=True)
        elif state.has_started and not state.has_exit_code:
            self._update(is_removed=state.is_removed)
            lost = (
                f"{program} has no exit code for the container, which was removed or lost its "
                f"monitor process; see `{program} events` on the node"
            )
        elif client.returncode < 0 or (
            client.returncode and not (state.exit_code or self.report.has_log_gap)
        ):
            lost = f"`{program} start --attach` failed, so logs and outputs may be incomplete"
        self._update(limit=limit or self.report.limit, lost=lost)
        self._record_end(state)
        return state

    def _exceeded_limit(self) -> str:
        memory, processes = (self._order[it] is not None for it in ("memory_bytes", "processes"))
        if memory and self._has_oom_file():
            return "limit_memory"
        if self._process_limit and self._process_limit.has_changed():
            return "limit_processes"
        return self._tree.group.broken(memory=memory, processes=processes) if self._tree else ""

    def _has_oom_file(self) -> bool:
        """Podman 4.3 never sets `OOMKilled`, but conmon creates a file in its working directory."""
        return os.path.exists(f"{self._runtime_files}/{_OOM_FILE}")

    def _stop(self) -> State:
        """Send SIGTERM, then SIGKILL after the grace period, and wait for the confirmation."""
        if self._is_running():
            if not (self._tree and self._tree.terminate()):
                self._runtime.signal(self._name, "TERM")
            while (left := self._kill_at - time.monotonic()) > 0 and self._is_running():
                self._pause(min(left, _POLL_SECONDS if self._tree else _INSPECT_SECONDS))
        if self._tree:
            self._tree.kill()
        deadline = time.monotonic() + self._runtime.call_seconds
        while (state := self._inspect()).is_running:
            if time.monotonic() >= deadline:
                raise RuntimeFailure(f"the container is still {state.status} after SIGKILL")
            self._runtime.signal(self._name, "KILL")
            self._pause(_POLL_SECONDS)
        self._record_end(state)
        return state

    def _record_end(self, state: State) -> None:
        # A start may still be in progress. Only the removal rules that out.
        exit_code = state.exit_code if state.has_exit_code else None
        self._update(may_run=not state.has_started, exit_code=exit_code)

    def _is_running(self) -> bool:
        return self._tree.is_alive if self._tree else self._inspect().is_running

    def _inspect(self, tries: int = _INSPECT_TRIES) -> State:
        try:
            state = self._runtime.state(self._name)
        except RuntimeFailure as error:
            if tries == 1 or isinstance(error, RuntimeTimeout):
                raise
            self._pause(_INSPECT_SECONDS)
            return self._inspect(tries - 1)
        # Root must not signal a process that the runtime of another user names.
        is_trusted = not (self._runtime.ids and os.geteuid() == 0)
        if state.is_running and self._tree is None and is_trusted:
            self._tree = find_tree(state)
        return state

    def _remove(self) -> None:
        if self._tree:
            self._tree.kill()
        if self.report.may_exist:
            try:
                self._runtime.remove(self._name)
            except RuntimeFailure as error:
                self._update(runtime_error=str(error))
            else:
                self._update(may_exist=False, may_run=False)
                self._reclaim_files()
        self._update(is_complete=True)

    def _reclaim_files(self) -> None:
        """Take back the files that other users of the container created."""
        if os.geteuid() == 0 or not has_foreign_files(self._spec["writable"]):
            return
        try:
            if reclaim := self._spec.get("reclaim"):
                arguments = helper_arguments(
                    self._runtime, reclaim["options"], *reclaim["arguments"]
                )
                self._runtime.call("run", "--rm", *arguments)
            else:
                self._runtime.call("unshare", "chown", "-hR", "0:0", *self._spec["writable"])
        except RuntimeFailure as error:
            self._note(f"cannot take ownership of the container's files: {error}")

    # The connection to the shim

    @property
    def _is_stopping(self) -> bool:
        return self._stop_requested_at < math.inf

    def _request_stop(self, grace_seconds: float) -> None:
        """Begin to stop, unless the shim has already requested that with its own grace period."""
        if not self._is_stopping:
            self._stop_requested_at = time.monotonic()
            self._kill_at = self._stop_requested_at + grace_seconds

    def _keeps_waiting(self, periods: int) -> bool:
        """Wait for a busy runtime until a stop request. Podman locks its storage during a pull.

        That delays the start and the result of other containers, and can leave a kill unconfirmed.
        """
        self._pause(0.0)
        if self._is_stopping or periods >= _BUSY_PERIODS:
            return False
        if periods == 1:
            self._send([f"{self._runtime.program} is busy, possibly with a large pull; waiting"])
        return True

    def _check_interruption(self) -> None:
        self._pause(0.0)
        if self._is_stopping:
            raise _Interrupted

    def _pause(self, seconds: float, *descriptors: int) -> bool:
        """Wait for a message from the shim, and return whether a descriptor became readable."""
        shim = [self._shim.fileno()] if self._shim else []
        ready, _, _ = select.select([*shim, *descriptors], (), (), seconds)
        if self._shim and shim[0] in ready:
            try:
                message = self._shim.recv(64)
            except ConnectionError:
                message = b""
            if message:
                self._request_stop(float(message))
                self._kill_at = min(self._kill_at, time.monotonic() + float(message))
            else:
                self._shim = None
                self._request_stop(self._order["kill_grace_seconds"])
        return any(descriptor in ready for descriptor in descriptors)

    def _update(self, **changes: Any) -> None:
        self.report = self.report._replace(**changes)
        self._send(self.report._asdict())
        # Only needed if the shim dies. `start_error` is left out, since it is not masked yet.
        with contextlib.suppress(OSError), _as_daemon():
            stored = self.report._replace(start_error="")
            rundir.write_json(self._directory, rundir.CONTAINER, stored._asdict())

    def _note(self, text: str) -> None:
        """Warn in the run's log and record."""
        self._send([text])
        self._update(note="; ".join(filter(None, (self.report.note, text))))

    def _send(self, message: str | list[str] | dict[str, Any]) -> None:
        if self._shim:
            with contextlib.suppress(ConnectionError):  # `_pause` detects that the shim died
                self._shim.send(json.dumps(message).encode())


def become_runtime_user(ids: Sequence[int]) -> None:
    """Switch users, but keep the saved ID for `_as_daemon`. The programs that it starts lose that."""
    if ids:
        uid, gid, *groups = ids
        os.setgroups(groups)
        os.setgid(gid)
        os.setresuid(uid, uid, -1)


@contextlib.contextmanager
def _as_daemon() -> Iterator[None]:
    _, effective, saved = os.getresuid()
    if effective == saved:
        yield
        return
    os.seteuid(saved)
    try:
        yield
    finally:
        os.seteuid(effective)


def cleanup_note(order: Order, report: Report) -> str:
    """Describe a container that is left over; empty if there is none."""
    if not report.may_exist:
        return ""
    spec = order["container"]
    problem = "may still be running" if report.may_run else "was not removed"
    cause = f" ({report.runtime_error})" if report.runtime_error else ""
    return (
        f"the container {spec['name']} {problem}{cause}. The node keeps trying to remove it; "
        f"check `{spec['runtime']['program']} ps --all` there"
    )


def result_fields(report: Report) -> dict[str, Any]:
    """Return the fields that a container adds to a shim's result."""
    return {
        "image_digest": report.image_digest,
        "kill_proof": "none" if report.may_run else "runtime",
        "log_gap": LOG_GAP if report.has_log_gap else "",
    }


def _memory_file(content: bytes) -> BinaryIO:
    file = os.fdopen(create_memory_file("variables"), "w+b")
    file.write(content)
    file.seek(0)
    return file


def _has_exited(process: subprocess.Popen[bytes], seconds: float) -> bool:
    try:
        process.wait(seconds)
    except subprocess.TimeoutExpired:
        return False
    return True


def _end_process(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    if not _has_exited(process, 2.0):
        process.kill()
