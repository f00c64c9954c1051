"""The components that run jobs on a node, which members and workers share."""

import logging
import os
from collections.abc import Callable
from datetime import datetime
from typing import NamedTuple

from croncord import __version__
from croncord.clock import Clock
from croncord.config.data_files import AUTONOMOUS_STORE, RUNS
from croncord.config.settings import Settings
from croncord.domain.health import HealthCheck
from croncord.domain.runs.record import Run
from croncord.node.agent.agent import Agent
from croncord.node.agent.journal import FileJournal
from croncord.node.autonomous.ports import LocalHost
from croncord.node.autonomous.store import FileStore
from croncord.node.executors.container_options import container_settings
from croncord.node.files.processes import ScanProcesses
from croncord.node.files.watcher import FileWatcher
from croncord.node.host.instance import DuplicateMark, instance_timer
from croncord.node.host.systemd import MountWait, OwnUnit
from croncord.node.host.vitals import VitalsProbe
from croncord.node.process.cgroup_root import find_home, label_of
from croncord.node.process.ended_attempts import EndedAttempts
from croncord.node.process.job_home import configured_files
from croncord.node.process.job_users import JobUsers
from croncord.node.process.runner import ProcessRunner
from croncord.node.shim.kill import boot_id
from croncord.protocol.ports import ScriptOutputs, SecretStores, Vault
from croncord.state.cluster.python_shims import PythonShimTargets
from croncord.state.port import ReplicatedState

log = logging.getLogger(__name__)


class Execution(NamedTuple):
    runner: ProcessRunner
    journal: FileJournal
    store: FileStore
    scans: ScanProcesses
    files: FileWatcher
    probe: VitalsProbe
    agent: Agent
    mounts: MountWait
    """Wait for it before the node reports its boot ID, which starts the `on_boot` jobs."""

    def stop_taking_runs(self) -> None:
        self.probe.withheld = self.probe.pressure = "shutting down"
        self.agent.stop_claiming()


def _start_zygote_ahead(name: str, replica: ReplicatedState, runner: ProcessRunner) -> None:
    """Watch the jobs. A worker knows only some, so its member also sends `expects_python_shim`."""
    targets = PythonShimTargets()

    def on_state_change(*_: object) -> None:
        targets.update(replica.state)
        if targets.include(replica.state, name):
            runner.expect_python_shims()

    replica.subscribe(on_state_change)
    replica.on_restored(on_state_change)


def build_execution(
    settings: Settings,
    *,
    unit: OwnUnit,
    exposure: str,
    replica: ReplicatedState,
    logs: ScriptOutputs,
    clock: Clock,
    offset: Callable[[], int],
    vault: Vault,
    stores: SecretStores,
    ended_run: Callable[[str], Run | None],
    instance: str,
    skip_cause: Callable[[Run], str],
    release_cause: Callable[[Run], str],
    duplicate: DuplicateMark,
    may_be_refused: Callable[[], bool] = bool,
    checks: Callable[[], tuple[HealthCheck, ...]] = tuple,
    counts: Callable[[], bool] = lambda: True,
    certificate_end: Callable[[], datetime | None] = lambda: None,
) -> Execution:
    """Connect the components. The caller opens the journal, and starts and stops the others.

    `Agent`, `JobUsers`, `LocalHost` and `VitalsProbe` describe the arguments. Only a member has the
    last four.
    """
    runs = settings.data_dir / RUNS
    mounts = MountWait()
    groups = find_home(
        label_of(runs), is_service=unit.is_main, may_move=unit.is_main and not unit.fault
    )
    users = JobUsers.of(settings, exposure)
    if exposure and settings.run_jobs:
        log.warning("jobs on this node get the cluster's keys: %s", exposure)
    runner = ProcessRunner(
        runs,
        logs,
        clock,
        users=users,
        groups=groups,
        containers=container_settings(settings, os.environ),
        node_files=configured_files(settings),
        on_host_shutdown=lambda: execution.stop_taking_runs(),  # noqa: PLW0108  defined below
    )
    _start_zygote_ahead(settings.name, replica, runner)
    if (settings.data_dir / AUTONOMOUS_STORE).exists():
        EndedAttempts(runs).keep_room()  # opening the journal needs space too
    journal = FileJournal(settings.data_dir / "agent.journal", boot=boot_id())
    scans = ScanProcesses(users)
    files = FileWatcher(
        name=settings.name, replica=replica, clock=clock, offset=offset, check=scans.check
    )
    probe = VitalsProbe(
        name=settings.name,
        version=__version__,
        directory=settings.data_dir,
        clock=clock,
        groups=groups,
        progress=runner.progress,
        script_seconds=runner.script_seconds,
        users=users,
        requested_users=runner.requested_users,
        awaited_files=files.statuses,
        clock_offset_ms=offset,
        checks=checks,
        counts=counts,
        certificate_end=certificate_end,
        mount_wait=lambda: mounts.reason,
        unit_fault=unit.fault,
    )
    store = FileStore(settings.data_dir / AUTONOMOUS_STORE)

    def obstacle() -> str:
        if store.is_closed:
            return "the node is leaving the cluster"
        if duplicate.is_for_join:
            return "the node has not reached the cluster since it joined"
        if duplicate.is_set:
            return "the cluster refuses this copy of the node"
        if may_be_refused():
            return "the node is checking with the cluster that it is not a copy"
        if not settings.run_jobs:
            return "the node is configured to run no jobs"
        return mounts.reason and f"the node is {mounts.reason}"

    local = LocalHost(
        store=store,
        runner=runner,
        instance_seconds=instance_timer(settings.data_dir),
        off_periods=probe.boots.off_periods,
        obstacle=obstacle,
        is_refused=lambda: duplicate.is_set,
        note_unrecorded=probe.note_unrecorded,
        release_cause=release_cause,
    )
    agent = Agent(
        name=settings.name,
        replica=replica,
        runner=runner,
        clock=clock,
        journal=journal,
        offset=offset,
        pressure=lambda: probe.pressure,
        vault=vault,
        stores=stores,
        ended_run=ended_run,
        instance=instance,
        skip_cause=skip_cause,
        runs_jobs=settings.run_jobs,
        capabilities=settings.capabilities,
        check_files=scans.check,
        local=local,
    )
    execution = Execution(runner, journal, store, scans, files, probe, agent, mounts)
    return execution
