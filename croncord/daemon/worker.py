"""The worker daemon: runs jobs, stores no cluster data and needs no open port.

It uses the same agent as a member, and reaches the cluster through a single connection. It imports
few modules to keep its footprint small.
"""

import asyncio
import logging
import os
import secrets
import signal
import ssl
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from functools import cached_property, partial
from typing import Any, Final, NoReturn

import msgspec

from croncord import __version__
from croncord.clock import SystemClock, to_milliseconds
from croncord.config.data_files import AUTONOMOUS_STORE
from croncord.config.last_failure import recording_failure
from croncord.config.settings import Settings
from croncord.daemon.bootstrap import (
    RETRY_SECONDS,
    matches_stored_node,
    prepare_data_dir,
)
from croncord.daemon.container import shutdown
from croncord.daemon.container.probes import Probes
from croncord.daemon.daemon_log import configure_log
from croncord.daemon.data_dir import (
    DataDir,
    check_worker_files,
    cluster_secret,
    rejoin_hint,
    removal_message,
)
from croncord.daemon.log_level import LogLevelControl
from croncord.daemon.restart import restart
from croncord.daemon.sd_notify import ServiceManager
from croncord.daemon.unix_users import exposure
from croncord.daemon.watchdog import Watchdog
from croncord.domain.expiry import Expiry
from croncord.domain.feature_level import LEVEL
from croncord.domain.node_model import Node
from croncord.errors import ConfigError, CronCordError, NodeRemoved, OutcomeUnknown
from croncord.features.discovery.host_process import HostProcess, why_left_to_host
from croncord.node.execution import build_execution
from croncord.node.host.instance import DuplicateMark, instance_id
from croncord.node.process.job_users import JobUsers
from croncord.node.secret_stores.stores import ExternalStores
from croncord.node.shim.kill import boot_id
from croncord.node.worker.connection import Attachment
from croncord.node.worker.credentials import WorkerCredentials
from croncord.node.worker.remote_logs import RemoteLogs
from croncord.protocol.ports import LogKey, Vault
from croncord.protocol.vitals import Vitals
from croncord.protocol.worker import Attach, Dismissed
from croncord.state.cluster.nodes import PutNode, RemoveNode
from croncord.storage.file_modes import chown_hint
from croncord.text.os_errors import os_error_text
from croncord.tls.caller import ca_expiries, calling_context, verifying_context
from croncord.tls.file_watch import FileWatch
from croncord.upgrades import former_user
from croncord.upgrades.host import repair_host

log = logging.getLogger(__name__)

DRAIN_SECONDS: Final = 3.0
DEREGISTER_SECONDS: Final = 5.0
_MEMBER_ROLES: Final = ("voter", "observer")


async def serve_worker(
    settings: Settings, *, echo: Callable[[str], None], reread: Callable[[], Settings]
) -> int:
    """Run a worker until SIGTERM or SIGINT, and return the exit status.

    `reread` reloads the settings on SIGHUP. Raises ConfigError, StoreError.
    """
    configure_log(settings.log_level, settings.log_format)
    with (
        prepare_data_dir(settings.data_dir),
        recording_failure(settings.data_dir, SystemClock().now),
    ):
        node_dir = DataDir(settings.data_dir)
        node_dir.delete_member_stores()
        node_dir.check_not_removed()
        check_worker_files(settings, node_dir)
        node_dir.stay_worker()
        probes = Probes()
        async with probes.served_at("health_http", settings.health_http):
            if not node_dir.is_worker_dir or _has_only_token(settings, node_dir):
                await _join(settings, node_dir)
            _store_identity(settings, node_dir)
            log.info("starting CronCord %s as worker %s", __version__, settings.name)
            environment = dict(os.environ)
            worker = Worker(settings, node_dir, echo, reread)
            probes.not_ready = worker.not_ready
            status = await worker.run()
    if worker.starts_again:
        restart(environment)
    return status


def _has_only_token(settings: Settings, node_dir: DataDir) -> bool:
    """Return whether a worker has lost its key and has a join token to get a new one."""
    has_credential = node_dir.worker_key() or cluster_secret(settings, node_dir)
    return not has_credential and bool(settings.read_join_token())


async def _join(settings: Settings, node_dir: DataDir) -> NoReturn:
    """Join the cluster, then re-execute to drop the modules that only joining needs."""
    from croncord.daemon.cluster_entry import join  # noqa: PLC0415  # see above
    from croncord.daemon.disk_space import DiskSpace  # noqa: PLC0415  # likewise
    from croncord.daemon.renewal import node_tls  # noqa: PLC0415  # likewise

    if not settings.join and not node_dir.record().joins_anew:
        raise ConfigError(
            "a worker must join an existing cluster",
            hint="Specify a member of the cluster: --join https://HOST:8470",
        )
    clock = SystemClock()
    node_tls(settings, clock, received_ca_file=node_dir.authority_file)  # fail early on bad files
    # Joining uses up the token, so there must be space for the key that replaces it.
    if full := DiskSpace(settings.data_dir).start_error():
        raise full
    await join(settings, node_dir, clock)
    log.info("%s joined the cluster", settings.name)
    restart(os.environ)


def _store_identity(settings: Settings, node_dir: DataDir) -> None:
    """Store the node name and disk ID, which an interrupted start may not have written."""
    record = node_dir.record()
    disk = record.disk or secrets.token_hex(8)
    node_dir.store_cluster_record(
        msgspec.structs.replace(record, disk=disk, worker_name=settings.name)
    )
    identity = node_dir.place().identity  # a former member keeps its addresses
    node_dir.store_identity(msgspec.structs.replace(identity, name=settings.name))


class _LazyVault:
    """A vault that defers its imports until the first job with secrets."""

    def __init__(self, secret: bytes) -> None:
        self._secret = secret

    @cached_property
    def _vault(self) -> Vault:
        from croncord.node.vault import SecretVault  # noqa: PLC0415  # see above

        return SecretVault(self._secret)

    @property
    def key_id(self) -> str:
        return self._vault.key_id

    def opens(self, key_id: str) -> bool:
        return self._vault.opens(key_id)

    def seal(self, name: str, value: str) -> bytes:
        return self._vault.seal(name, value)

    def open(self, name: str, sealed: bytes) -> str:
        return self._vault.open(name, sealed)

    def digests(self, data: bytes) -> Sequence[bytes]:
        return self._vault.digests(data)


class Worker:
    """The components of a worker node."""

    def __init__(
        self,
        settings: Settings,
        node_dir: DataDir,
        echo: Callable[[str], None],
        reread: Callable[[], Settings],
    ) -> None:
        self._settings = settings
        self._node_dir = node_dir
        self._say = echo
        self._reread = reread
        self._clock = SystemClock()
        self._record = node_dir.record()
        self._credentials = self._read_credentials()
        self._tls: ssl.SSLContext | None = None
        self._tls_without_key: ssl.SSLContext | None = None
        self._expiries: tuple[Expiry, ...] = ()
        ca_file = settings.tls_ca or node_dir.authority_file
        self._tls_files = FileWatch((ca_file, settings.tls_cert, settings.tls_key))
        self._load_tls()
        instance = instance_id(settings.data_dir)
        self._log_level = LogLevelControl(settings.log_level, self._clock)
        stores = self._stores = ExternalStores(settings)
        self._attachment = Attachment(
            greeting=Attach(
                name=settings.name,
                disk=self._record.disk,
                cluster_id=self._record.cluster_id,
                instance=instance,
            ),
            credentials=self._credentials,
            clock=self._clock,
            urls=(*self._record.urls, *settings.join),
            tls=self._context_for,
            active_attempts=self._active_attempts,
            on_members=self._store_member_urls,
            on_dismissed=self._leave,
            stores=stores,
            ask_host=HostProcess(
                settings, user=JobUsers.of(settings).admins_account().identity
            ).answer,
        )
        self._outputs = RemoteLogs(self._attachment)
        duplicate = DuplicateMark(settings.data_dir)
        self._execution = build_execution(
            settings,
            unit=repair_host(),
            exposure=exposure(settings) if self._has_cluster_secret else "",
            replica=self._attachment,
            skip_cause=lambda run: why_left_to_host(
                settings, run, is_adopted=run.job_id in self._attachment.adopted_jobs
            ),
            release_cause=partial(why_left_to_host, settings, is_adopted=True),
            duplicate=duplicate,
            logs=self._outputs,
            clock=self._clock,
            offset=self._attachment.ahead_of_leader_ms,
            vault=_LazyVault(self._credentials.session_key),
            stores=stores,
            ended_run=self._attachment.ended_run,
            instance=instance,
        )
        self._agent = self._execution.agent
        self._probe = self._execution.probe
        self._attachment.on_file_watches = self._execution.files.update
        self._attachment.on_python_shim_expected = self._execution.runner.expect_python_shims
        self._attachment.on_duplicate = duplicate.update
        self._attachment.has_autonomous_jobs = (settings.data_dir / AUTONOMOUS_STORE).exists
        self._attachment.has_unreported_times = self._agent.has_unreported_times
        self._is_dismissed = asyncio.Event()
        self._must_stop = asyncio.Event()
        self.starts_again = False
        """Whether the process is to start again and join, as a member or as a new worker."""
        self._exit_status: asyncio.Future[int] = asyncio.get_running_loop().create_future()

    def _active_attempts(self) -> set[LogKey]:
        return {*self._execution.runner.active_attempts(), *self._execution.journal.keys()}

    def _read_credentials(self) -> WorkerCredentials:
        """Return the credentials. Raises ConfigError if they do not suffice for the node's role."""
        settings = self._settings
        node_dir = self._node_dir
        key = node_dir.worker_key()
        secret = cluster_secret(settings, node_dir)
        if key is None and secret is None:
            raise ConfigError(
                "this worker has no key of its own, and was started without the cluster secret",
                hint="If it ran with --secret-file, pass the same file as before. Otherwise worker.key "
                f"was lost. {rejoin_hint(settings.name)}",
            )
        if settings.role in _MEMBER_ROLES and secret is None and not settings.read_join_token():
            raise ConfigError(
                f"a worker needs a join token to become a member with the role {settings.role}",
                hint=f"Run `croncord cluster join-token --role {settings.role} --name "
                f"{settings.name}` on a member and pass the token in CRONCORD_JOIN_TOKEN, or start "
                "this node with --role worker.",
            )
        return WorkerCredentials(
            key=key,
            cluster_secret=secret,
            store_key=node_dir.store_worker_key,
            delete_secret=self._delete_secret,
        )

    def _delete_secret(self) -> bool:
        given = self._settings.secret_file
        stored = self._node_dir.secret_file
        if given is None or given.resolve() != stored.resolve():
            stored.unlink(missing_ok=True)
        return given is None

    @property
    def _has_cluster_secret(self) -> bool:
        return bool(self._credentials.cluster_secret or self._settings.accept_secret_file)

    def _measure(self, running_runs: int, applied_index: int) -> Vitals:
        vitals = self._probe.measure(running_runs, applied_index)
        return msgspec.structs.replace(
            vitals, has_cluster_secret=self._has_cluster_secret, expiries=self._expiries
        )

    async def run(self) -> int:
        """Run until stopped, and return the exit status."""
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._must_stop.set)
        loop.add_signal_handler(signal.SIGHUP, self._renew)
        self._execution.journal.open()
        manager = ServiceManager.from_environment(os.environ, os.getpid())
        liveness = Watchdog(manager, self._clock)
        agent = asyncio.create_task(self._agent.run(), name="agent")
        parts = [agent, *map(asyncio.create_task, (*self._parts(), self._stop_on_signal(liveness)))]
        watching = asyncio.create_task(liveness.run())
        liveness.serving(self._status_line)
        self._say(f"CronCord is running as a worker of cluster {self._record.cluster_id}")
        try:
            either: set[asyncio.Future[Any]] = {self._exit_status, *parts}
            await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
            for part in parts:
                if part.done():
                    part.result()  # raises, because these tasks end only on failure
            return await self._exit_status
        finally:
            liveness.ending(changes_role=self.starts_again)
            await self._agent.drain(timeout_seconds=DRAIN_SECONDS)
            await self._deregister()
            for part in (*parts, watching):  # the agent first: it may still have to report
                part.cancel()
                await asyncio.wait([part])
            await self._outputs.stop()
            await self._execution.scans.stop()
            self._execution.journal.close()
            self._execution.store.close()

    def _parts(self) -> list[Coroutine[Any, Any, None]]:
        parts = [
            self._attachment.run(self._measure),
            self._introduce(),
            self._execution.files.run(),
            self._log_level.follow(self._settings.name, self._attachment),
        ]
        if self._settings.role in _MEMBER_ROLES:
            parts.append(self._become_member())
        if former_user.is_former_user():
            parts.append(self._restart_as_root())
        if self._tls is not None:
            parts.append(self._tls_files.run(self._reload_tls, self._clock))
        if self._settings.capabilities:
            from croncord.node.host import capability_checks  # noqa: PLC0415 - keeps others small

            checks = capability_checks.checks_for(self._settings, os.environ, self._stores)
            parts.append(capability_checks.watch_capabilities(checks, self._probe, self._clock))
        return parts

    async def _become_member(self) -> None:
        """Stop accepting runs, finish the active ones, and restart to join as a member."""
        self._probe.withheld = "about to become a member"
        log.info(
            "this worker has stopped accepting runs and will become a Raft member when its active runs finish"
        )
        await self._agent.finish()
        self._execution.store.close()
        self._node_dir.prepare_join_as_member()
        self.starts_again = not self._must_stop.is_set()
        self._end()

    async def _restart_as_root(self) -> None:
        is_due = await former_user.wait_for_turn(self._settings.name, self._attachment, self._clock)
        if is_due and not self._must_stop.is_set() and not self._exit_status.done():
            former_user.end_stay()
            self.starts_again = True
            self._end()
        await asyncio.Event().wait()  # a part that ends counts as failed

    async def _introduce(self) -> None:
        """Keep this worker's attributes up to date in the replicated state."""
        settings = self._settings
        await self._execution.mounts.wait(self._clock)
        while True:
            known = self._attachment.state.nodes.get(settings.name)
            if known is not None:
                now = to_milliseconds(self._clock.now())
                node = Node(
                    name=settings.name,
                    http="",
                    raft="",
                    role="worker",
                    disk=self._record.disk,
                    labels=settings.labels,
                    version=__version__,
                    level=LEVEL,
                    boot=boot_id(),
                    max_runs=settings.max_runs,
                    capabilities=settings.capabilities,
                    service_user=settings.service_user,
                    joined_at=now,
                    changed_at=now,
                )
                if not matches_stored_node(node, known):
                    try:
                        by = f"node:{settings.name}"
                        await self._attachment.propose(PutNode(at=now, by=by, node=node))
                    except CronCordError as error:
                        log.info(
                            "this worker is not registered with the cluster yet: %s", error.message
                        )
            await self._clock.sleep(RETRY_SECONDS)

    def not_ready(self) -> str:
        """Return why this worker cannot take runs from the cluster; empty if it can."""
        if self._must_stop.is_set():
            return "this worker is shutting down"
        if self._attachment.link is None:
            return self._connection_failure()
        return "" if self._agent.is_caught_up() else "this worker is not accepting runs"

    def _connection_failure(self) -> str:
        return self._attachment.refusal or "cannot reach any member"

    def _status_line(self) -> str:
        link = self._attachment.link
        runs = len(self._execution.runner.active_attempts())
        # The Ansible role matches on "connected to ".
        status = f"connected to {link.url}" if link else self._connection_failure()
        return f"{status}; active runs: {runs}"

    # TLS

    def _load_tls(self) -> None:
        """Load the CA, and the certificate if the worker has no key yet. Raises ConfigError."""
        settings = self._settings
        stored = self._node_dir.authority_file
        authority = settings.tls_ca or (stored if stored.exists() else None)
        copy_hint = f"Copy DATA_DIR/ca.pem from a member to {stored}, and start the worker again."
        if authority is None:
            if {url.partition(":")[0] for url in (*self._record.urls, *settings.join)} == {"https"}:
                raise ConfigError(
                    f"the cluster requires TLS, but {stored} is missing", hint=copy_hint
                )
            return
        name = "tls_ca"
        path = authority
        try:
            with_key = verifying_context(authority)
            without_key = None
            if self._credentials.key is None:
                if settings.tls_cert is None or settings.tls_key is None:
                    raise ConfigError(
                        "the cluster requires TLS, but this worker has no certificate",
                        hint="A worker needs one until it has its own key. "
                        "Create it with `croncord cluster init-tls` on the host that has the cluster's "
                        "CA, then start the worker with --tls-cert and --tls-key.",
                    )
                name = "tls_cert"
                path = settings.tls_cert
                without_key = calling_context(settings.tls_cert, settings.tls_key, authority)
        except (ssl.SSLError, OSError) as error:
            if path == stored:
                hint = copy_hint
            else:
                hint = "Use the files created by `croncord cluster init-tls`."
            raise ConfigError(
                f"{name}: {path} cannot be used: {os_error_text(error)}",
                hint=chown_hint(path) or hint,
            ) from None
        self._tls = with_key
        self._tls_without_key = without_key
        self._expiries = ca_expiries(with_key)

    def _reload_tls(self) -> None:
        self._load_tls()
        log.info("reloaded the TLS files for new connections")

    def _context_for(self, url: str) -> ssl.SSLContext | None:
        if self._settings.tls_mode != "require" and not url.startswith("https:"):
            return None
        return self._tls if self._credentials.key else self._tls_without_key

    def _renew(self) -> None:
        """Reload the log level and certificate. Errors are logged and keep the old values."""
        try:
            settings = self._reread()
            configure_log(settings.log_level, settings.log_format)
            self._log_level.set_configured_level(settings.log_level)
            self._load_tls()
        except CronCordError as error:
            log.error("could not reload the configuration: %s", error.message)  # noqa: TRY400
        else:
            log.info("the log level is %s", settings.log_level)

    # Membership and shutdown

    def _store_member_urls(self, members: Mapping[str, str]) -> None:
        urls = tuple(members.values())
        try:
            self._node_dir.store_cluster_record(
                msgspec.structs.replace(self._node_dir.record(), urls=urls)
            )
        except OSError as error:
            log.warning("cannot store the members' URLs for the next start: %s", error)

    async def _stop_on_signal(self, liveness: Watchdog) -> None:
        await self._must_stop.wait()
        if (seconds := await shutdown.begin(self._settings, self._execution)) is not None:
            liveness.waiting_for_runs(seconds + shutdown.AFTER_WAIT_SECONDS)
            await shutdown.end_runs(seconds, self._execution, self._attachment, self._clock)
        self._end()
        await asyncio.Event().wait()  # a part that ends counts as failed

    async def _deregister(self) -> None:
        """Remove an ephemeral worker on shutdown, unless active runs suggest a restart."""
        name = self._settings.name
        node = self._attachment.state.nodes.get(name)
        if node is None or not node.ephemeral_seconds or not self._node_dir.is_worker_dir:
            return
        if former_user.must_restart():
            return
        if self._agent.is_busy():
            log.warning("this ephemeral worker stays registered, because it has active runs")
            return
        now = to_milliseconds(self._clock.now())
        command = RemoveNode(at=now, by=f"node:{name}", name=name, force=True, deregisters=True)
        try:
            async with asyncio.timeout(DEREGISTER_SECONDS):
                with suppress(OutcomeUnknown):  # the removal closes the connection
                    await self._attachment.propose(command)
                await self._is_dismissed.wait()
        except (CronCordError, TimeoutError) as error:
            if not self._is_dismissed.is_set():
                log.warning("could not deregister: %s", str(error) or "timed out")

    def _leave(self, notice: Dismissed) -> None:
        name = self._settings.name
        if self._is_dismissed.is_set():
            return
        self._is_dismissed.set()
        self._execution.store.close()
        if notice.may_rejoin:
            self._node_dir.deregister()
            self._say(f"{name} has deregistered from the cluster")
            self.starts_again = not self._exit_status.done() and not self._must_stop.is_set()
            self._end()
        else:
            if self._attachment.has_reported_all():  # otherwise it needs its journal to join again
                self._node_dir.delete_delegations()
            self._node_dir.leave(name=name, at=self._clock.now())
            self._say(removal_message(name))
            self._end(NodeRemoved.exit_code)

    def _end(self, status: int = 0) -> None:
        if not self._exit_status.done():
            self._exit_status.set_result(status)
