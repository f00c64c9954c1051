"""Starts and supervises scripts: the `Runner` port, built on the zygote and shims.

The directory `RUNS/<run id>.<attempt>` holds all state of an attempt, so a restarted daemon
recovers its attempts from there. See `croncord.node.shim.rundir` for the layout.
"""

import asyncio
import contextlib
import logging
import shutil
import sys
from collections.abc import Coroutine, Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from croncord.clock import Clock, SystemClock, sleep_in_step
from croncord.domain.runs.record import Run, milliseconds
from croncord.errors import Conflict, CronCordError, NotFound
from croncord.node.executors.executor import Executor
from croncord.node.executors.process import ProcessExecutor
from croncord.node.pace import FifoThrottle
from croncord.node.process import launch_spec, upstream_artifacts
from croncord.node.process.burst import Burst
from croncord.node.process.cgroup_root import NO_GROUPS, CgroupRoot
from croncord.node.process.job_home import JobHome
from croncord.node.process.launcher import Launcher
from croncord.node.process.orphaned_attempt import plain_result
from croncord.node.process.supervision import Supervision, process_end
from croncord.node.shim import rundir
from croncord.node.shim.cgroup import group_of
from croncord.node.shim.order import read_order
from croncord.node.shim.rundir import StartRefused
from croncord.protocol.artifacts import StoredFiles
from croncord.protocol.ports import LaunchRequest, LogKey, ProcessEnd, ScriptOutputs, UpstreamFiles

if TYPE_CHECKING:
    from croncord.node.executors.container_options import ContainerSettings

log = logging.getLogger(__name__)

_USERS_MAX = 100
PROGRESS_MAX: Final = 200
"""Maximum number of runs that report live progress, because the table is sent to every node."""

STOPPED_CHECK_SECONDS: Final = 1.0
"""Interval of the check for stopped shims. A script can stop its own shim."""

BEGINNING_SECONDS: Final = 0.003
"""Delay before supervision starts. The daemon wakes up on the script's CPU and would otherwise
compete with it."""

_WAKE_SECONDS = 0.2


class _Attempt(NamedTuple):
    """In-memory state of one attempt, kept until `forget` is called."""

    supervision: Supervision
    launched: asyncio.Event
    end: asyncio.Task[ProcessEnd]


class ProcessRunner:
    """Runs scripts on this host.

    `runs` is a directory in the data directory that only the runner uses. `groups` is the parent of
    the runs' cgroups. `node_files` are kept out of the scripts' home directory.
    """

    def __init__(
        self,
        runs: Path,
        logs: ScriptOutputs,
        clock: Clock,
        *,
        groups: CgroupRoot = NO_GROUPS,
        containers: "ContainerSettings | None" = None,
        node_files: Iterable[Path] = (),
        python: str = sys.executable,
    ) -> None:
        self._runs = runs
        self._logs = logs
        self._clock = clock
        self._groups = groups
        self._pace = FifoThrottle()
        self._users: dict[str, None] = {}
        self._forker = Launcher(python, runs)
        home = JobHome(runs, node_files)
        self._processes: Executor = ProcessExecutor(runs, home, groups, self._forker, self._pace)
        self._containers: Executor | None = None
        if containers is not None:
            # Nodes without a container runtime do not load this code.
            from croncord.node.executors.container import ContainerExecutor  # noqa: PLC0415

            self._containers = ContainerExecutor(
                runs, containers, python, self._pace, self._unfinished
            )
        self._attempts: dict[LogKey, _Attempt] = {}
        self._burst = Burst(0.0)
        self._is_host_stopping = False
        self._watch: asyncio.Task[None] | None = None

    def active_attempts(self) -> list[LogKey]:
        """Return all attempts that have a run directory, including those from before a restart."""
        names = [path.name for path in self._runs.iterdir()] if self._runs.is_dir() else []
        return [key for key in map(launch_spec.key_of, names) if key is not None]

    @property
    def running(self) -> int:
        """Number of unfinished attempts."""
        return len(self._unfinished())

    @property
    def zygote_pid(self) -> int:
        """PID of the process that most shims are forked from, or 0 if there is none."""
        return self._forker.pid

    def progress(self) -> dict[str, float]:
        """Return the `::progress` percentage of running scripts, by run ID."""
        percentages: dict[str, float] = {}
        for key, attempt in self._attempts.items():
            percent = attempt.supervision.progress
            if percent is not None and not attempt.end.done():
                percentages[key.run_id] = percent
                if len(percentages) >= PROGRESS_MAX:
                    break
        return percentages

    def requested_users(self) -> tuple[str, ...]:
        """Return the users that recent attempts named, whether or not they exist."""
        return tuple(self._users)

    def _note_user(self, user: str) -> None:
        if user:
            self._users[user] = self._users.pop(user, None)
        if len(self._users) > _USERS_MAX:
            del self._users[next(iter(self._users))]

    def script_seconds(self) -> dict[str, float]:
        """Return the elapsed time of each running script, by run ID."""
        return {
            key.run_id: seconds
            for key, attempt in self._attempts.items()
            if attempt.launched.is_set() and not attempt.end.done()
            if (seconds := attempt.supervision.shim.script_seconds()) is not None
        }

    async def start(self) -> list[LogKey]:
        """Start the zygote, then adopt and return the attempts from before a restart."""
        keys = await asyncio.to_thread(self._recover_attempts)
        await self._processes.start()
        if not self._groups.is_used:
            log.info("runs will not use cgroups: %s", self._groups.lacking)
        self._watch = asyncio.create_task(self._keep_awake(), name="shims-awake")
        for key in keys:
            supervision, launched = self._supervision(key), asyncio.Event()
            launched.set()
            self._admit(supervision, launched, supervision.supervise())
        if self._containers is not None:  # only now, or it would remove the adopted containers
            await self._containers.start()
        return keys

    async def launch(self, request: LaunchRequest) -> None:
        """Start a script. Returns once it is running or has failed to start (see `wait`)."""
        attempt = self._attempts.get(request.key)
        if attempt is None:
            supervision, launched = self._supervision(request.key), asyncio.Event()
            self._note_user(request.user)
            lifecycle = self._run(request, supervision, launched)
            attempt = self._admit(supervision, launched, lifecycle)
        await attempt.launched.wait()

    async def fetch_files(self, key: LogKey, before: Sequence[Run]) -> UpstreamFiles:
        """Download the artifacts of upstream runs for that attempt. Raises CronCordError, OSError."""
        place = launch_spec.new_files_directory(self._runs, key, rundir.UPSTREAM)
        try:
            return await upstream_artifacts.download(self._logs, before, place)
        except (CronCordError, OSError):
            await asyncio.to_thread(shutil.rmtree, place, ignore_errors=True)
            raise

    async def fetch_input_files(self, key: LogKey, run: Run) -> Path:
        """Download the run's input files into a new directory and return its path.

        Each parameter gets a subdirectory. Raises CronCordError, OSError.
        """
        place = launch_spec.new_files_directory(self._runs, key, rundir.GIVEN)
        if (given := run.given) is not None:
            kept = LogKey(given.run, 0)
            stored = StoredFiles(self._logs, kept, given.files, given.replicas)
            listing = await stored.listing()
            # A workflow step shares the stored files of the first step, but may declare only some.
            names = [it.name for it in listing.files if it.name.partition("/")[0] in given.names]
            await stored.save(place, listing, {name: name for name in names})
        return place

    async def wait(self, key: LogKey) -> ProcessEnd:
        """Wait for the attempt to finish. Raises NotFound for an unknown attempt."""
        return await asyncio.shield(self._known(key).end)

    def is_alive(self, key: LogKey) -> bool:
        """Check whether the attempt's shim is running."""
        attempt = self._attempts.get(key)
        return attempt is not None and attempt.supervision.shim.process() is not None

    async def kill(self, key: LogKey, *, grace_seconds: int) -> None:
        """Send SIGTERM to the process tree, and SIGKILL after the grace period.

        Returns once SIGTERM is sent. Does nothing if the attempt has finished. Raises NotFound for
        an unknown attempt.
        """
        attempt = self._known(key)
        shim = attempt.supervision.shim
        # A shim that is waiting for its scheduled start time already accepts connections.
        while not attempt.launched.is_set() and (shim.wake() is None or await shim.link() is None):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_WAKE_SECONDS):
                    await attempt.launched.wait()
        if not attempt.end.done():
            await shim.kill(grace_seconds)

    async def terminate(self, key: LogKey, *, grace_seconds: int) -> None:
        """Like `kill`, but because the node shuts down: the outcome is `node_stopped`."""
        self._known(key).supervision.note_shutdown()
        await self.kill(key, grace_seconds=grace_seconds)

    def note_host_shutdown(self) -> None:
        """Name the host's shutdown in the results of the attempts that end from now on."""
        self._is_host_stopping = True

    async def forget(self, *keys: LogKey) -> None:
        """Remove the directories of ended attempts. Raises Conflict when one still runs."""
        running = [key for key in keys if self._is_running(key)]
        ended = [key for key in keys if key not in running]
        for key in ended:
            self._attempts.pop(key, None)
        await asyncio.to_thread(self._remove, ended)
        if running:
            raise Conflict(
                f"these runs have not finished: {', '.join(map(launch_spec.directory_name, running))}"
            )

    def _unfinished(self) -> list[LogKey]:
        return [key for key, attempt in self._attempts.items() if not attempt.end.done()]

    def _is_running(self, key: LogKey) -> bool:
        attempt = self._attempts.get(key)
        return attempt is not None and not attempt.end.done()

    async def stop(self) -> None:
        """Stop supervising. Running scripts continue under their shims."""
        if self._containers is not None:  # first, or it would see its containers as leftovers
            await self._containers.stop()
        tasks: list[asyncio.Task[Any]] = [attempt.end for attempt in self._attempts.values()]
        if self._watch is not None:
            tasks.append(self._watch)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._attempts.clear()
        await self._processes.stop()
        await asyncio.to_thread(self._groups.close)

    def _admit(
        self,
        supervision: Supervision,
        launched: asyncio.Event,
        lifecycle: Coroutine[Any, Any, ProcessEnd],
    ) -> _Attempt:
        end = asyncio.create_task(lifecycle)
        end.add_done_callback(lambda _: supervision.close())
        attempt = self._attempts[supervision.key] = _Attempt(supervision, launched, end)
        return attempt

    async def _run(
        self, request: LaunchRequest, supervision: Supervision, launched: asyncio.Event
    ) -> ProcessEnd:
        now_ms = milliseconds(self._clock.now())
        burst = self._burst = self._burst.joined_by(request.not_before)
        try:
            try:
                answer = await self._executor(request).launch(request, now_ms, supervision)
                supervision.shim.meta = await answer()
            finally:
                launched.set()
                burst.note_start()
        except (StartRefused, OSError) as error:
            reason = (
                error
                if isinstance(error, StartRefused)
                else f"cannot prepare the run directory: {error}"
            )
            result = plain_result("start_failed", str(reason), now_ms)
            try:
                await asyncio.to_thread(
                    launch_spec.write_end, self._runs, request.key, result, now_ms
                )
            except OSError:  # report the result even if the disk is full
                return process_end(request.key, result)
        await asyncio.sleep(BEGINNING_SECONDS)
        await burst.all_started()
        await self._pace.turn()
        return await supervision.supervise()

    def _executor(self, request: LaunchRequest) -> Executor:
        if not request.container.image:
            return self._processes
        if self._containers is None:
            raise StartRefused(
                "this node does not run container jobs; set its `container_runtime` setting"
            )
        return self._containers

    async def _keep_awake(self) -> None:
        while True:
            await sleep_in_step(SystemClock(), STOPPED_CHECK_SECONDS)
            for attempt in tuple(self._attempts.values()):
                if not attempt.end.done():
                    # Possibly out of file descriptors. The next check retries.
                    with contextlib.suppress(OSError):
                        attempt.supervision.shim.keep_awake()

    def _recover_attempts(self) -> list[LogKey]:
        """Return the attempts from before a restart, and remove those that never started."""
        self._runs.mkdir(mode=0o711, parents=True, exist_ok=True)
        launch_spec.remove_drafts(self._runs)
        keys = []
        for directory in sorted(self._runs.iterdir()):
            key = launch_spec.key_of(directory.name)
            if key is None:
                log.warning("ignoring %s: not a run directory", directory)
            elif rundir.take(str(directory), {}):
                log.warning("attempt %d of run %s was prepared but never started", *_names(key))
                launch_spec.remove_directory(directory)
            else:
                keys.append(key)
                _restore_limits(directory)
        self._groups.tidy(launch_spec.directory_name(key) for key in keys)
        return keys

    def _remove(self, keys: Iterable[LogKey]) -> None:
        for key in keys:
            launch_spec.remove_directory(self._directory(key))
            self._groups.let_go(launch_spec.directory_name(key))

    def _known(self, key: LogKey) -> _Attempt:
        attempt = self._attempts.get(key)
        if attempt is None:
            raise NotFound(f"attempt {key.attempt} of run {key.run_id} was not found on this node")
        return attempt

    def _supervision(self, key: LogKey) -> Supervision:
        return Supervision(
            key,
            self._directory(key),
            self._logs,
            self._groups.memory,
            lambda: self._is_host_stopping,
        )

    def _directory(self, key: LogKey) -> Path:
        return self._runs / launch_spec.directory_name(key)


def _restore_limits(directory: Path) -> None:
    """Set a run's limits again: the service turns its cgroup controllers off when it stops."""
    order = read_order(str(directory))
    group = group_of(order)
    if group is None or not group.pids():
        return
    try:
        group.limit(order)
    except OSError as error:
        log.warning("cannot restore the resource limits of run %s: %s", order["run_id"], error)


def _names(key: LogKey) -> tuple[int, str]:
    return key.attempt, key.run_id
