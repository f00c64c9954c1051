"""Periodic health checks of this node's container runtime, volumes and secret stores."""

import asyncio
import logging
import os
from collections.abc import Callable, Coroutine, Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final

from croncord.clock import Clock
from croncord.clock.bounded_process import TimedOut, run_bounded
from croncord.clock.own_thread import in_own_thread
from croncord.config.settings import Settings
from croncord.domain.capabilities import CONTAINERS, SECRET_COMMAND, VAULT
from croncord.node.executors.container_options import ContainerSettings, container_settings
from croncord.node.host.vitals import VitalsProbe
from croncord.node.process.job_users import Account, JobUsers, can_enter, permits
from croncord.node.secret_stores.stores import ExternalStores
from croncord.protocol.capability_faults import VAULT_LEASES, VOLUMES, bounded_faults
from croncord.storage.memory_file import create_memory_file
from croncord.text.os_errors import os_error_text

log = logging.getLogger(__name__)

INTERVAL_SECONDS: Final = 60.0
RECHECK_SECONDS: Final = 15.0
"""The interval after a fault."""
TIMEOUT_SECONDS: Final = 20.0
_STDERR_BYTES: Final = 16 * 1024

Check = Callable[[], Coroutine[Any, Any, str]]
"""Returns the fault; empty if there is none."""


def checks_for(
    settings: Settings, environment: Mapping[str, str], stores: ExternalStores
) -> dict[str, Check]:
    """Return the checks by their keys in `Vitals.faults`. `environment` is the daemon's."""
    checks: dict[str, Check] = {}
    if containers := container_settings(settings, environment):
        checks[CONTAINERS] = _RuntimeCheck(containers)
        checks[VOLUMES] = _FileCheck("container_volume", _missing, containers.allowed_volumes)
    if settings.vault_address:
        checks[VAULT] = stores.vault_fault
        checks[VAULT_LEASES] = stores.lease_fault
    examine = partial(_not_executable, JobUsers.of(settings).helpers_account())
    for name, path in settings.secret_commands.items():
        setting = f"secret_command {name}"
        checks[SECRET_COMMAND + name] = _FileCheck(setting, examine, [Path(path)])
    return checks


async def watch_capabilities(checks: Mapping[str, Check], probe: VitalsProbe, clock: Clock) -> None:
    """Keep `probe.faults` current until cancelled. A slow check delays no other."""
    faults = dict.fromkeys(checks, "")

    async def repeat(key: str) -> None:
        while True:
            fault = await checks[key]()
            if fault and not faults[key]:
                log.warning("the health check of %s failed: %s", key, fault)
            elif faults[key] and not fault:
                log.info("the health check of %s passes again", key)
            faults[key] = fault
            probe.faults = bounded_faults({name: it for name, it in faults.items() if it})
            await clock.sleep(RECHECK_SECONDS if fault else INTERVAL_SECONDS)

    async with asyncio.TaskGroup() as group:
        for key in checks:
            group.create_task(repeat(key))


class _RuntimeCheck:
    """Checks that the runtime responds, and once that it sees the node's files."""

    def __init__(self, settings: ContainerSettings) -> None:
        self._settings = settings
        self._sees_files = False

    async def __call__(self) -> str:
        fault = await _runtime_fault(self._settings)
        if not (fault or self._sees_files):
            fault = await in_own_thread(self._files_fault)
            self._sees_files = not fault
        return fault

    def _files_fault(self) -> str:
        # Nodes without a container runtime do not load this code.
        from croncord.node.executors.container_host import mount_fault  # noqa: PLC0415

        return mount_fault(self._settings, TIMEOUT_SECONDS)


async def _runtime_fault(settings: ContainerSettings) -> str:
    """List this node's containers, which needs podman's storage or the Docker daemon."""
    runtime = settings.runtime
    try:
        # Not a pipe: a background process of the runtime could keep that open.
        with os.fdopen(create_memory_file("stderr"), "rb") as errors:
            status, _, _ = await run_bounded(
                (runtime, "ps", "--quiet", f"--filter=label={settings.owner_label}"),
                seconds=TIMEOUT_SECONDS,
                stderr_file=errors,
                env=settings.cli.variables,
                ids=settings.cli.ids,
                new_session=True,
            )
            text = os.pread(errors.fileno(), _STDERR_BYTES, 0).decode(errors="replace")
    except TimedOut:
        return f"{runtime} did not respond within {TIMEOUT_SECONDS:g} s"
    except FileNotFoundError:
        return f"{runtime} is not installed, or not in the daemon's PATH"
    except OSError as error:
        return f"{runtime} cannot be started: {os_error_text(error)}"
    last_line = text.strip().rpartition("\n")[2]
    return f"`{runtime} ps` failed: {last_line or f'exit code {status}'}" if status else ""


class _FileCheck:
    """Examines paths in one daemon thread, so that a hung mount blocks neither runs nor shutdown."""

    def __init__(self, setting: str, examine: Callable[[Path], str], paths: Iterable[Path]) -> None:
        self._setting = setting
        self._examine = examine
        self._paths = tuple(paths)
        self._result: asyncio.Future[str] | None = None

    async def __call__(self) -> str:
        if self._result is None or self._result.done():
            try:
                self._result = in_own_thread(self._fault)
            except RuntimeError as error:
                return f"{self._setting} cannot be checked: {error}"
        await asyncio.wait([self._result], timeout=TIMEOUT_SECONDS)
        if not self._result.done():
            return f"{self._setting}: the file system did not respond within {TIMEOUT_SECONDS:g} s"
        return self._result.result()

    def _fault(self) -> str:
        faults = "; ".join(filter(None, map(self._examine, self._paths)))
        return faults and f"{self._setting}: {faults}"


def _missing(path: Path) -> str:
    try:
        path.stat()
    except OSError as error:
        return f"{path}: {os_error_text(error)}"
    return ""


def _not_executable(user: Account, path: Path) -> str:
    if not (os.access(path, os.X_OK) and path.is_file()):
        return _missing(path) or f"{path} is not an executable file"
    if not user.is_other:
        return ""
    is_open = can_enter(user, path.resolve().parent) and permits(user, path.stat(), os.X_OK)
    return "" if is_open else f"{user.name} cannot execute {path}"
