"""Starts and supervises scripts: the ports `Runner` and `LocalRunner`, built on shims.

The directory `RUNS/<run id>.<attempt>` holds all state of an attempt, so a restarted daemon
recovers its attempts from there. See `croncord.node.shim.rundir` for the layout.
"""

import asyncio
import contextlib
import logging
import os
import shutil
from collections.abc import Callable, Collection, Coroutine, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from croncord.clock import Clock, SystemClock, sleep_in_step
from croncord.clock.identity import Identity
from croncord.domain.runs.record import Run, milliseconds
from croncord.errors import Conflict, CronCordError, NotFound
from croncord.node.executors.container_options import ContainerSettings, cli_variables
from croncord.node.executors.executor import Executor
from croncord.node.executors.process import ProcessExecutor
from croncord.node.host.shutdown_watch import ShutdownWatch
from croncord.node.pace import FifoThrottle
from croncord.node.process import launch_spec, upstream_artifacts
from croncord.node.process.burst import Burst
from croncord.node.process.cgroup_root import NO_GROUPS, CgroupRoot
from croncord.node.process.ended_attempts import EndedAttempts
from croncord.node.process.job_home import JobHome
from croncord.node.process.job_users import JobUsers
from croncord.node.process.launcher import Launcher
from croncord.node.process.orphaned_attempt import plain_result
from croncord.node.process.supervision import Conclusion, Supervision, process_end
from croncord.node.shim import rundir
from croncord.node.shim.cgroup import group_of
from croncord.node.shim.order import read_order
from croncord.node.shim.rundir import StartRefused
from croncord.protocol.artifacts import StoredFiles
from croncord.protocol.ports import LaunchRequest, LogKey, ProcessEnd, ScriptOutputs, UpstreamFiles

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
_CONCLUDE_SECONDS = 5.0


class _Attempt(NamedTuple):
    """In-memory state of one attempt, kept until `forget` is called."""

    supervision: Supervision
    launched: asyncio.Event
    end: asyncio.Task[ProcessEnd]
    job_id: str

    def has_script(self) -> bool:
        return not (self.end.done() or (self.launched.is_set() and self.supervision.has_ended()))


class _LocalKeys(Collection[LogKey]):
    """A view, so that a lookup does not list thousands of directories."""

    def __init__(self, in_memory: Collection[LogKey], ended: EndedAttempts) -> None:
        self._in_memory = in_memory
        self._ended = ended

    def __contains__(self, key: object) -> bool:
        return isinstance(key, LogKey) and (key in self._in_memory or key in self._ended)

    def __iter__(self) -> Iterator[LogKey]:
        yield from self._in_memory
        yield from (it for it in self._ended if it not in self._in_memory)

    def __len__(self) -> int:
        return sum(1 for _ in self)


class ProcessRunner:
    """Runs scripts on this host.

    `runs` is a directory in the data directory that only the runner uses. `groups` is the parent of
    the runs' cgroups. `node_files` are kept out of the scripts' home directory.
    `on_host_shutdown` is called if a script's end reveals that the host is shutting down.
    """

    def __init__(
        self,
        runs: Path,
        logs: ScriptOutputs,
        clock: Clock,
        *,
        users: JobUsers,
        groups: CgroupRoot = NO_GROUPS,
        containers: ContainerSettings | None = None,
        node_files: Iterable[Path] = (),
        on_host_shutdown: Callable[[], None] = lambda: None,
    ) -> None:
        self._runs = runs
        self._logs = logs
        self._clock = clock
        self._groups = groups
        self._pace = FifoThrottle()
        self._allows_root = users.allows_others
        self._users: dict[str, None] = {}
        self._forker = Launcher(runs)
        home = JobHome(runs, node_files)
        self._processes: Executor = ProcessExecutor(home, users, groups, self._forker, self._pace)
        self._runtime_cli = containers.cli if containers else _former_runtime_cli(users)
        self._containers: Executor | None = None
        if containers is not None:
            # Nodes without a container runtime do not load this code.
            from croncord.node.executors.container import ContainerExecutor  # noqa: PLC0415

            self._containers = ContainerExecutor(
                runs, containers, users, self._pace, self._unfinished
            )
        self._attempts: dict[LogKey, _Attempt] = {}
        self._awaited: dict[LogKey, asyncio.Future[None]] = {}
        """For the local ones among them: done once `wait` was called."""
        self._ended = EndedAttempts(runs)
        self._directories = self._ended.directories
        self._changing_ended = asyncio.Lock()
        self._burst = Burst(0.0)
        self._host = ShutdownWatch(on_host_shutdown)
        self._watch: asyncio.Task[None] | None = None

    def active_attempts(self) -> list[LogKey]:
        """Return all attempts, also from before a restart, except local ones before their `wait`."""
        names = [path.name for path in self._runs.iterdir()] if self._runs.is_dir() else []
        keys = filter(None, map(launch_spec.key_of, names))
        ordinary = [it for it in keys if it not in self._awaited and it not in self._ended.unsaved]
        return [*ordinary, *filter(self._is_awaited, self._awaited)]

    def local_attempts(self) -> Collection[LogKey]:
        return _LocalKeys(self._awaited, self._ended)

    def local_scripts(self) -> list[LogKey]:
        return [
            key
            for key in self._awaited
            if self._attempts[key].has_script() and key not in self._ended
        ]

    def scripts_of(self, job_id: str) -> list[LogKey]:
        return [
            key for key, it in self._attempts.items() if it.job_id == job_id and it.has_script()
        ]

    @property
    def running(self) -> int:
        """Number of unfinished attempts."""
        return len(self._unfinished())

    @property
    def zygote_pid(self) -> int:
        """PID of the process that most shims are forked from, or 0 if there is none."""
        return self._forker.pid

    def expect_python_shims(self) -> None:
        self._forker.expect_python_shims()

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
            supervision = self._supervision(key)
            order = supervision.order = read_order(str(self._directories.of(key)))
            if order.get("is_local"):
                self._awaited[key] = asyncio.Future()
            self._admit(supervision, self._supervise(supervision), order.get("job_id", ""))
        keys = [key for key in keys if key not in self._awaited]
        if self._containers is not None:  # only now, or it would remove the adopted containers
            await self._containers.start()
        return keys

    async def launch(self, request: LaunchRequest) -> None:
        """Start a script. Returns once it is running or has failed to start (see `wait`)."""
        await self._launch(request, None)

    async def _launch(self, request: LaunchRequest, directory: Path | None) -> None:
        attempt = self._attempts.get(request.key)
        if attempt is None:
            supervision = self._supervision(request.key, directory)
            launched = asyncio.Event()
            request = self._with_implied_user(request)
            self._note_user(request.user)
            lifecycle = self._run(request, supervision, launched)
            attempt = self._admit(supervision, lifecycle, request.job_id, launched)
        await attempt.launched.wait()

    def _with_implied_user(self, request: LaunchRequest) -> LaunchRequest:
        if request.user or not request.is_user_implied:
            return request
        if self._allows_root and not request.needs_own_user:
            return msgspec.structs.replace(request, user="root")
        return msgspec.structs.replace(request, is_user_implied=False)

    async def launch_local(self, request: LaunchRequest) -> None:
        if request.key not in self._attempts and request.key not in self._ended:
            self._awaited[request.key] = asyncio.Future()
            directory = None
            if not request.container.image:  # its runtime needs the disk anyway
                directory = self._directories.instead_of_full_disk(request.key)
            if directory is None:
                self._ended.keep_room()
            await self._launch(msgspec.structs.replace(request, is_local=True), directory)

    async def rename(self, key: LogKey, new: LogKey) -> None:
        await self._put_aside([key])
        async with self._changing_ended:
            await asyncio.to_thread(self._ended.rename, key, new)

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
        if self._is_aside(key):
            self._awaited[key] = asyncio.Future()
            self._admit(self._supervision(key), self._deliver(key), "")
        if key in self._awaited and not self._is_awaited(key):
            self._awaited[key].set_result(None)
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
        if self._is_aside(key):
            return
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
        if key not in self._ended:
            self._known(key).supervision.note_shutdown()
            await self.kill(key, grace_seconds=grace_seconds)

    def note_host_shutdown(self) -> None:
        """Name the host's shutdown in the results of the attempts that end from now on."""
        self._host.is_stopping = True

    async def forget(self, *keys: LogKey) -> None:
        """Remove the directories of ended attempts. Raises Conflict when one still runs."""
        await self._put_aside(keys)
        running = [key for key in keys if self._is_running(key)]
        ended = [key for key in keys if key not in running]
        for key in ended:
            self._attempts.pop(key, None)
            self._awaited.pop(key, None)
        await asyncio.to_thread(self._remove, ended)
        if running:
            raise Conflict(
                f"these runs have not finished: {', '.join(map(launch_spec.directory_name, running))}"
            )

    def _is_awaited(self, key: LogKey) -> bool:
        return (awaited := self._awaited.get(key)) is not None and awaited.done()

    def _is_aside(self, key: LogKey) -> bool:
        return key not in self._attempts and key in self._ended

    async def _put_aside(self, keys: Iterable[LogKey], seconds: float | None = None) -> None:
        """Wait for those of the attempts that are on their way to `EndedAttempts`."""
        local = [
            self._attempts[it] for it in keys if it in self._awaited and not self._is_awaited(it)
        ]
        if ends := [it.end for it in local if not it.has_script()]:
            await asyncio.wait(ends, timeout=seconds)

    def _unfinished(self) -> list[LogKey]:
        return [key for key, attempt in self._attempts.items() if not attempt.end.done()]

    def _is_running(self, key: LogKey) -> bool:
        attempt = self._attempts.get(key)
        return attempt is not None and not attempt.end.done()

    async def stop(self) -> None:
        """Stop supervising. Running scripts continue under their shims."""
        await self._put_aside(self._awaited, _CONCLUDE_SECONDS)
        if self._containers is not None:  # first, or it would see its containers as leftovers
            await self._containers.stop()
        tasks: list[asyncio.Task[Any]] = [attempt.end for attempt in self._attempts.values()]
        if self._watch is not None:
            tasks.append(self._watch)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._attempts.clear()
        self._awaited.clear()
        await self._processes.stop()
        await asyncio.to_thread(self._groups.close)
        self._directories.close()

    def _admit(
        self,
        supervision: Supervision,
        lifecycle: Coroutine[Any, Any, ProcessEnd],
        job_id: str,
        launched: asyncio.Event | None = None,
    ) -> _Attempt:
        if launched is None:
            launched = asyncio.Event()
            launched.set()
        end = asyncio.create_task(lifecycle)
        end.add_done_callback(lambda _: supervision.close())
        attempt = self._attempts[supervision.key] = _Attempt(supervision, launched, end, job_id)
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
            if isinstance(error, StartRefused):
                reason = str(error)
            else:
                reason = f"cannot prepare the run directory: {error}"
            result = plain_result("start_failed", reason, now_ms)
            try:
                runs = supervision.directory.parent
                await asyncio.to_thread(launch_spec.write_end, runs, request, result, now_ms)
            except OSError:  # report the result even if the disk is full
                end = process_end(request.key, result)
                return await self._keep(supervision, Conclusion(end)) if request.is_local else end
        # Supervision can wait, so that it delays neither this script nor others that are due with it.
        await asyncio.sleep(BEGINNING_SECONDS)
        await burst.all_started()
        await self._pace.turn()
        return await self._supervise(supervision)

    async def _supervise(self, supervision: Supervision) -> ProcessEnd:
        awaited = self._awaited.get(supervision.key)
        if awaited is not None and not awaited.done():
            exited = asyncio.create_task(supervision.shim.exited())
            try:
                await asyncio.wait((awaited, exited), return_when=asyncio.FIRST_COMPLETED)
            finally:
                exited.cancel()
            if not awaited.done():
                return await self._keep(supervision, await supervision.conclude())
        return await supervision.supervise()

    async def _keep(self, supervision: Supervision, conclusion: Conclusion) -> ProcessEnd:
        """Move a local attempt to `EndedAttempts`, unless `wait` is called before its turn."""
        key = supervision.key
        async with self._changing_ended:
            if not self._is_awaited(key):
                await asyncio.to_thread(self._move_to_ended, key, conclusion)
        if not self._is_awaited(key):
            del self._attempts[key], self._awaited[key]
            return conclusion.end
        return await (self._deliver(key) if key in self._ended else supervision.deliver(conclusion))

    def _move_to_ended(self, key: LogKey, conclusion: Conclusion) -> None:
        self._ended.add(key, conclusion)
        if key not in self._ended.unsaved:
            self._clean_up(key)
        self._ended.trim(self._is_awaited)

    async def _deliver(self, key: LogKey) -> ProcessEnd:
        await self._pace.turn()
        async with self._changing_ended:  # its log may be being dropped
            conclusion = self._ended.conclusion(key)
        with contextlib.closing(self._supervision(key, self._ended.directory(key))) as supervision:
            return await supervision.deliver(conclusion)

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
        found: set[Path] = set()
        for root in self._directories.roots():
            launch_spec.remove_drafts(root)
            found.update(root.iterdir())
        keys = []
        for directory in sorted(found - {self._ended.root}):
            key = launch_spec.key_of(directory.name)
            if key is None:
                log.warning("ignoring %s: not a run directory", directory)
            elif key in self._ended:
                launch_spec.remove_directory(directory)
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
            self._clean_up(key)
            self._ended.remove(key)

    def _clean_up(self, key: LogKey) -> None:
        launch_spec.remove_directory(self._directories.of(key))
        self._groups.let_go(launch_spec.directory_name(key))

    def _known(self, key: LogKey) -> _Attempt:
        attempt = self._attempts.get(key)
        if attempt is None:
            raise NotFound(f"attempt {key.attempt} of run {key.run_id} was not found on this node")
        return attempt

    def _supervision(self, key: LogKey, directory: Path | None = None) -> Supervision:
        return Supervision(
            key,
            directory or self._directories.of(key),
            self._logs,
            self._groups.memory,
            self._host,
            runtime_cli=self._runtime_cli,
        )


def _former_runtime_cli(users: JobUsers) -> Identity:
    """Return the CLI for the containers of runs that began while the node had a runtime."""
    helper = users.helpers_account().identity
    return Identity(helper.ids, {**cli_variables(os.environ), **helper.variables})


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
