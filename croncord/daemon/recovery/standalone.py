"""Runs only a member's autonomous jobs, while it cannot start or a recovery has abandoned it.

A member also runs this way while it waits for lost Raft data, as `systemctl status` shows. The only
member exits instead. An abandoned member deletes its credentials when it reaches the cluster.
"""

import asyncio
import logging
import signal
from collections.abc import Callable, Coroutine
from contextlib import closing, suppress
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from croncord.clock import SystemClock
from croncord.clock.own_thread import in_own_thread
from croncord.config.data_files import AUTONOMOUS_STORE
from croncord.config.settings import Settings
from croncord.daemon.container import shutdown
from croncord.daemon.container.probes import Probes
from croncord.daemon.data_dir import DataDir, RemovalNote, cluster_secret, new_cluster_secret
from croncord.daemon.disk_space import DiskSpace
from croncord.daemon.joining import ask_for_jobs_left
from croncord.daemon.recovery.advice import Advice
from croncord.daemon.recovery.damage import check_essential_files, wait_for_intact_members
from croncord.daemon.renewal import load_tls, node_tls
from croncord.daemon.setup.config_check import check_address
from croncord.daemon.unix_users import exposure
from croncord.daemon.watchdog import Watchdog
from croncord.daemon.worker import DRAIN_SECONDS
from croncord.errors import ConfigError
from croncord.features.discovery.host_process import why_left_to_host
from croncord.node.autonomous.journal import Journal
from croncord.node.autonomous.store import FileStore
from croncord.node.execution import build_execution
from croncord.node.host.instance import DuplicateMark, instance_id
from croncord.node.secret_stores.stores import ExternalStores
from croncord.node.vault import SecretVault
from croncord.node.worker.connection import Attachment
from croncord.node.worker.credentials import WorkerCredentials
from croncord.node.worker.remote_logs import RemoteLogs
from croncord.protocol.worker import Attach
from croncord.upgrades.host import repair_host

log = logging.getLogger(__name__)

CHECK_SECONDS: Final = 2.0


async def run_until_startable(settings: Settings, advice: Advice, liveness: Watchdog) -> bool:
    """Return False if the node was stopped meanwhile. Raises ConfigError."""
    node_dir = DataDir(settings.data_dir)
    clock = SystemClock()
    if (
        (note := node_dir.removal())
        and note.disk
        and not await _run_while_awaited(settings, note, liveness)
    ):
        return False
    node_dir.check_not_removed()
    if (secret := cluster_secret(settings, node_dir)) is None:
        return True
    vault = SecretVault(secret, accepted=settings.read_accepted_secrets())
    check = partial(_start_problem, settings, node_dir, vault)
    if problem := await in_own_thread(check):
        log.error("%s Until then, this node runs only its autonomous jobs.", problem)
    elif not node_dir.has_lost_journal:
        return True

    async def until_startable() -> None:
        nonlocal problem
        while problem:
            await clock.sleep(CHECK_SECONDS)
            problem = await in_own_thread(check)
        if node_dir.has_lost_journal:
            check_essential_files(settings, advice)  # the only member has nobody to wait for
            problem = "this node has lost its Raft data, and waits for the other members"
            probes = Probes()
            async with (
                probes.served_at("health_http", settings.health_http),
                probes.served_at("http", settings.http),
            ):
                await wait_for_intact_members(settings, advice, clock)

    if not problem:  # fail before the node reports to systemd that it has started
        check_essential_files(settings, advice)
    liveness.serving(lambda: f"running only autonomous jobs: {problem}")
    return await run_jobs(settings, vault, liveness, until=until_startable)


async def _run_while_awaited(settings: Settings, note: RemovalNote, liveness: Watchdog) -> bool:
    """Run until a user has removed or replaced the node, or taken one of its jobs back."""
    node_dir = DataDir(settings.data_dir)
    clock = SystemClock()
    with closing(FileStore(settings.data_dir / AUTONOMOUS_STORE)) as store:
        journal = Journal(store)
        journal.load()
    own = {it.id for it in journal.jobs.values() if not it.terms.is_recalled}

    async def may_continue(*, if_unknown: bool) -> bool:
        left = await ask_for_jobs_left(note.urls, note.disk)
        return if_unknown if left is None else bool(own) and own.issubset(left)

    async def until_dismissed() -> None:
        while await may_continue(if_unknown=True):  # it has no connection
            await clock.sleep(CHECK_SECONDS)

    if await may_continue(if_unknown=note.is_awaited):
        node_dir.store_removal(replace(note, is_awaited=True))
        status = (
            "running only autonomous jobs until this node joins again: the cluster was recovered "
            f"without it; run `croncord cluster join-token --name {note.name}` on a member"
        )
        log.warning("%s", status)
        liveness.serving(lambda: status)
        vault = SecretVault(new_cluster_secret())  # autonomous jobs have no secrets
        if not await run_jobs(settings, vault, liveness, until=until_dismissed):
            return False
    node_dir.store_removal(replace(note, disk="", is_awaited=False))
    return True


async def run_jobs(
    settings: Settings,
    vault: SecretVault,
    liveness: Watchdog,
    *,
    until: Callable[[], Coroutine[Any, Any, None]],
) -> bool:
    """Act like a worker that knows no member. Return False if the node was stopped meanwhile."""
    clock = SystemClock()
    stores = ExternalStores(settings)
    must_stop = asyncio.Event()
    cluster = Attachment(
        greeting=Attach(name=settings.name, disk="", cluster_id=""),
        credentials=WorkerCredentials(
            key=None, cluster_secret=None, store_key=lambda _: None, delete_secret=bool
        ),
        clock=clock,
        urls=(),
        tls=lambda _: None,
        active_attempts=tuple,
        on_members=lambda _: None,
        on_dismissed=lambda _: None,
        stores=stores,
    )
    execution = build_execution(
        settings,
        exposure=exposure(settings),
        unit=repair_host(),
        replica=cluster,
        logs=RemoteLogs(cluster),
        clock=clock,
        offset=int,
        vault=vault,
        stores=stores,
        ended_run=cluster.ended_run,
        instance=instance_id(settings.data_dir),
        skip_cause=lambda _: "",
        release_cause=partial(why_left_to_host, settings, is_adopted=True),
        duplicate=DuplicateMark(settings.data_dir),
    )
    loop = asyncio.get_running_loop()
    signals = (signal.SIGTERM, signal.SIGINT)
    for number in signals:
        loop.add_signal_handler(number, must_stop.set)
    loop.add_signal_handler(signal.SIGHUP, log.warning, "restart the node to change its settings")
    with closing(execution.store):
        async with asyncio.TaskGroup() as group:
            parts = execution.agent.run(), execution.mounts.wait(clock), liveness.run()
            tasks = [group.create_task(it) for it in parts]
            waiting = asyncio.create_task(until())
            stopping = group.create_task(must_stop.wait())
            await asyncio.wait([waiting, stopping], return_when=asyncio.FIRST_COMPLETED)
            waiting.cancel()
            seconds = await shutdown.begin(settings, execution) if must_stop.is_set() else None
            if seconds is not None:
                liveness.waiting_for_runs(seconds + shutdown.AFTER_WAIT_SECONDS)
                await shutdown.end_runs(seconds, execution, cluster, clock)
            await execution.agent.drain(timeout_seconds=DRAIN_SECONDS)
            for task in (*tasks, stopping):
                task.cancel()
    with suppress(asyncio.CancelledError):  # the node was stopped
        await waiting
    for number in signals:
        loop.remove_signal_handler(number)
    return not must_stop.is_set()


def _start_problem(settings: Settings, node_dir: DataDir, vault: SecretVault) -> str:
    try:
        if full := DiskSpace(settings.data_dir).start_error():
            return f"{full.message}. {full.hint}"
        check_address(settings.data_dir, "http", settings.http)
        check_address(settings.data_dir, "raft", settings.raft)
        node_tls(settings, SystemClock(), received_ca_file=node_dir.authority_file)
        if settings.tls_auto:
            from croncord.daemon.auto_tls import AutoTls  # noqa: PLC0415  # only with TLS

            auto = AutoTls(settings, node_dir, vault, SystemClock().now())
            load_tls(settings, auto.files, SystemClock())
    except ConfigError as error:
        return f"{error.message}. {error.hint}"
    except OSError as error:
        return f"{error}. Repair the disk or free up space."
    return ""
