"""The executor for container jobs: the launch spec, the mounted files, and leftover containers.

The run directory is open only to the runtime's user. The files in it that are mounted can therefore
be open to everyone, which any user in the container needs.
"""

import asyncio
import contextlib
import logging
import os
import pkgutil
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from typing import IO, Final
from weakref import WeakValueDictionary

from msgspec.structs import replace

from croncord.clock.own_thread import in_own_thread
from croncord.domain.auth.credentials import DEFAULT_JOB_USER
from croncord.domain.jobs.container_rules import Volume, parse_volume
from croncord.node import executors
from croncord.node.executors.container_host import may_be_separated, with_node_mounts
from croncord.node.executors.container_options import (
    ContainerSettings,
    container_name,
    container_user,
    create_arguments,
    has_host_user,
    host_groups,
    identity_options,
    is_limited,
    is_shell_optional,
    piped_variables,
    reclaim_options,
    shell_test_arguments,
    uses_entrypoint,
)
from croncord.node.executors.container_runtime import RuntimeFailure
from croncord.node.helper_environment import helper_environment
from croncord.node.pace import FifoThrottle
from croncord.node.process import launch_spec
from croncord.node.process.forker import Forker
from croncord.node.process.job_users import Account, JobUsers, can_enter, find_account
from croncord.node.process.launcher import Answer
from croncord.node.process.script import prepare_script
from croncord.node.process.shim_code import copy_code, python_forker
from croncord.node.process.supervision import Supervision
from croncord.node.shim import rundir
from croncord.node.shim.order import Order, ShellTest
from croncord.protocol.ports import LaunchRequest, LogKey

log = logging.getLogger(__name__)

CALL_SECONDS: Final = 30.0
"""Timeout of the runtime's quick commands, such as `inspect`, `kill` and `rm`."""
VOLUME_SECONDS: Final = 30.0
SWEEP_SECONDS: Final = 60.0
MOUNT_POINT: Final = "/croncord"

_ZYGOTE = "from croncord.node.executors.container_shim import main; main()"
_READ_ONLY = (rundir.SCRIPT, rundir.UPSTREAM_RUNS)
_Prepared = tuple[launch_spec.Draft, list[Volume]]


def _shim_modules() -> list[str]:
    """Return what a container's shim needs besides the plain shim's modules."""
    own = pkgutil.iter_modules(executors.__path__, f"{executors.__name__}.")
    storage = ("croncord.storage", "croncord.storage.memory_file")
    return [executors.__name__, *(it.name for it in own), *storage]


class ContainerExecutor:
    def __init__(
        self,
        runs: Path,
        settings: ContainerSettings,
        users: JobUsers,
        pace: FifoThrottle,
        unfinished: Callable[[], Iterable[LogKey]],
    ) -> None:
        """`unfinished` returns the attempts whose containers must stay."""
        self._runs = runs.absolute()
        self._settings = settings
        self._runtime = settings.client(CALL_SECONDS)
        self._unfinished = unfinished
        self._users = users
        self._pace = pace
        self._volume_checks: WeakValueDictionary[tuple[str, ...], asyncio.Lock] = (
            WeakValueDictionary()
        )
        self._code: IO[bytes] | None = None
        self._forker: Forker | None = None
        self._lacks_node_mounts = may_be_separated(settings)
        self._node_mounts_search: asyncio.Future[ContainerSettings] | None = None
        self._sweeper: asyncio.Task[None] | None = None

    async def start(self) -> None:
        self._code = copy_code(self._runs, _shim_modules())
        # Only `pull` gets this environment, for credential helpers. It stays out of the launch spec.
        self._forker = python_forker(self._code, _ZYGOTE, helper_environment(self._settings.cli))
        self._forker.start()
        self._sweeper = asyncio.create_task(self._keep_sweeping(), name="leftover-containers")

    async def launch(self, request: LaunchRequest, now_ms: int, supervision: Supervision) -> Answer:
        try:
            await self._find_node_mounts()
        except RuntimeFailure as error:
            raise rundir.StartRefused(f"cannot inspect the node's own container: {error}") from None
        if request.container.volumes:
            draft, mounts = await self._draw_up_with_volumes(request, now_ms)
        else:
            draft, mounts = await self._pace.to_thread(partial(self._draw_up, request, now_ms))
        return await self._pace.to_thread(partial(self._launch, draft, mounts, supervision))

    def _launch(
        self, draft: launch_spec.Draft, mounts: list[Volume], supervision: Supervision
    ) -> Answer:
        launch_spec.write(draft)
        for mount in mounts:
            _open_to_all(Path(mount.source))
        Path(draft.directory, rundir.RUNTIME).mkdir(mode=0o700)
        if self._settings.helper:
            _share(Path(draft.directory), mounts, self._settings.helper)
        supervision.order = draft.order
        supervision.open_spool()
        assert self._forker is not None, "it was started"
        return partial(self._forker.answer, self._forker.ask(draft.directory, ""))

    async def stop(self) -> None:
        if self._sweeper is not None:
            self._sweeper.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self._sweeper
        if self._forker is not None:
            await self._forker.stop()
        if self._code is not None:
            self._code.close()

    async def _find_node_mounts(self) -> None:
        """Complete the settings, with one search at a time. Raises RuntimeFailure, StartRefused."""
        if not self._lacks_node_mounts:
            return
        search = self._node_mounts_search
        if search is None or search.done():
            search = in_own_thread(partial(with_node_mounts, self._settings, self._runtime))
            self._node_mounts_search = search
        self._settings = await asyncio.shield(search)
        self._lacks_node_mounts = False

    async def _draw_up_with_volumes(self, request: LaunchRequest, now_ms: int) -> _Prepared:
        """Let a hung file system block one thread per list of volumes, outside the shared pool."""
        volumes = request.container.volumes
        lock = self._volume_checks.setdefault(volumes, asyncio.Lock())
        try:
            async with asyncio.timeout(VOLUME_SECONDS):
                await lock.acquire()
                check = in_own_thread(partial(self._draw_up, request, now_ms))
                check.add_done_callback(lambda _: lock.release())
                check.add_done_callback(asyncio.Future.exception)  # obsolete after the timeout
                return await asyncio.shield(check)
        except TimeoutError:
            raise rundir.StartRefused(
                f"the check of the volumes {', '.join(volumes)} did not finish within "
                f"{VOLUME_SECONDS:g} s; look for a hung file system among them and in the node's "
                "container_volume setting"
            ) from None

    def _draw_up(self, request: LaunchRequest, now_ms: int) -> _Prepared:
        account = _job_account(self._users, request)
        request = replace(request, user=_named_user(self._users, request, account))
        settings = self._settings
        owner = find_account("")
        runtime_user = settings.helper or owner
        self._check_access()
        script = prepare_script(request)
        directory = f"{self._runs}/{launch_spec.directory_name(request.key)}"
        files = launch_spec.named_files(request)
        mounts = [
            Volume(f"{directory}/{name}", f"{MOUNT_POINT}/{name}", name in _READ_ONLY)
            for name in sorted({rundir.SCRIPT, *(it.partition("/")[0] for it in files.values())})
        ]
        writable = [mount for mount in mounts if not mount.is_read_only]
        own_command = request.container.command
        if request.script and not own_command:
            own_command = script.arguments(f"{MOUNT_POINT}/{rundir.SCRIPT}")
        command = own_command or request.container.args
        paths = {variable: f"{MOUNT_POINT}/{path}" for variable, path in files.items()}
        arguments = partial(create_arguments, settings, request, account, mounts, command)
        shell_test: ShellTest | None = None
        if is_shell_optional(request, command):
            shell_test = {
                "arguments": shell_test_arguments(settings, request, account),
                "fallback": arguments(has_shell=False),
            }
        order: Order = launch_spec.common_fields(request, now_ms) | {
            "argv": list(own_command) or [""],
            "environment": launch_spec.job_environment(request) | paths,
            "files": f"{directory}/{rundir.FILES}" if files else None,
            "uid": runtime_user.uid if runtime_user.is_other else None,
            "user": container_user(settings, request, account),
            "directory": request.working_directory and str(Path("/", request.working_directory)),
            "container": {
                "runtime": self._runtime._asdict(),
                "name": container_name(request.key),
                "identity": identity_options(settings, request),
                "image": request.container.image,
                "pull": request.container.pull,
                "arguments": arguments(),
                "entrypoint_arguments": list(command) if uses_entrypoint(request) else None,
                "shell_test": shell_test,
                "is_limited_user": is_limited(settings, account),
                "paths": {
                    "volumes": _guarded_volumes(settings, request, account),
                    "own_mounts": [mount.target for mount in mounts],
                    "working_directory": request.working_directory,
                },
                "groups": host_groups(settings, request, account),
                "piped": piped_variables(request),
                "named_volumes": [
                    it.source for it in map(parse_volume, request.container.volumes) if it.is_named
                ],
                "writable": [mount.source for mount in writable],
                "reclaim": reclaim_options(settings, runtime_user, writable),
            },
        }
        return launch_spec.Draft(directory, order, request, owner, script.content), mounts

    def _check_access(self) -> None:
        """Rootless Podman mounts the run's files with the rights of its user."""
        helper = self._settings.helper
        if helper and not can_enter(helper, self._runs):
            raise rundir.StartRefused(
                f"the node's helper_user {helper.name}, who runs {self._settings.runtime}, cannot "
                f"reach {self._runs}; run `chmod o+x` for each closed directory above it"
            )

    async def _keep_sweeping(self) -> None:
        logged: set[str] = set()
        while True:
            errors = await self._sweep()
            for error in errors - logged:
                log.warning("cannot remove leftover containers, and will keep trying: %s", error)
            logged = errors
            await asyncio.sleep(SWEEP_SECONDS)

    async def _sweep(self) -> set[str]:
        """Remove this node's containers that no attempt owns, and return the errors."""
        owners = set(self._unfinished())
        try:
            await self._find_node_mounts()  # without them, other nodes can have the same label
            names = await in_own_thread(partial(self._runtime.names, self._settings.owner_label))
        except (RuntimeFailure, rundir.StartRefused) as error:
            return {str(error)}
        owners.update(self._unfinished())
        errors = set()
        for name in set(names) - set(map(container_name, owners)):
            try:
                await in_own_thread(partial(self._remove, name))
            except RuntimeFailure as error:
                errors.add(f"{name}: {error}")
            else:
                log.info("removed the container %s, which no active run owns", name)
        return errors

    def _remove(self, name: str) -> None:
        with contextlib.suppress(RuntimeFailure):  # only saves the 10 s that `podman rm` would wait
            self._runtime.signal(name, "KILL")
        self._runtime.remove(name)


def _job_account(users: JobUsers, request: LaunchRequest) -> Account:
    try:
        return users.account(request.user, needs_own_user=request.needs_own_user)
    except rundir.StartRefused as error:
        if request.needs_own_user:
            raise
        raise rundir.StartRefused(
            f"{error}; for a user of the image, set container.user instead of user"
        ) from None


def _named_user(users: JobUsers, request: LaunchRequest, account: Account) -> str:
    """Return the job's `user` if it asks for more than the host's default; otherwise empty."""
    if request.is_user_implied or request.user == DEFAULT_JOB_USER:
        return ""
    # Root always replaces the image's user, even on a host whose job user it is.
    return "" if request.user == users.default and account.uid != 0 else request.user


def _guarded_volumes(
    settings: ContainerSettings, request: LaunchRequest, account: Account
) -> list[str]:
    """Return the mount points in which the runtime must not act for the image."""
    if not has_host_user(settings, request, account):
        return []  # the image may choose root, who can do the same in a named volume
    return [parse_volume(it).target for it in request.container.volumes]


def _share(directory: Path, mounts: Iterable[Volume], helper: Account) -> None:
    """Give the runtime's user its files, and only then a way in, since it could plant links."""
    for top in (directory / rundir.RUNTIME, *(Path(it.source) for it in mounts)):
        for path in (top, *top.rglob("*")):
            os.chown(path, helper.uid, helper.gid)
    os.chown(directory, -1, helper.gid)
    directory.chmod(0o710)


def _open_to_all(top: Path) -> None:
    """Give everyone the owner's permissions."""
    for path in (top, *top.rglob("*")):
        path.chmod((path.stat().st_mode >> 6 & 0o7) * 0o111)
