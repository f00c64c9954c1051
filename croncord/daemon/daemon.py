"""The member daemon: builds the components, starts them in order and stops them in reverse.

On shutdown the node stops accepting work, transfers leadership, closes the HTTP server, and finally
stops the replica and the stores. Running scripts continue; the next start adopts them. When the
host or container stops they cannot, so the node first ends them (`container.shutdown`).
"""

import asyncio
import contextlib
import logging
import os
import signal
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from croncord import __version__
from croncord.clock import SystemClock
from croncord.clock.cluster import ClusterClock
from croncord.clock.own_thread import in_own_thread
from croncord.config.data_files import AUTONOMOUS_STORE
from croncord.config.last_failure import recording_failure
from croncord.config.settings import Settings
from croncord.config.worker_token import current_worker_token, read_worker_token
from croncord.daemon.background import BackgroundTasks
from croncord.daemon.bootstrap import (
    NodeRegistration,
    admin_token,
    bootstrap_token,
    check_addresses,
    prepare_data_dir,
    publish_public_url,
    sha256,
    write_address_file,
)
from croncord.daemon.cluster_entry import (
    MembershipWatch,
    identity_of,
    make_replica,
    resolve_membership,
)
from croncord.daemon.container import shutdown
from croncord.daemon.container.probes import Probes
from croncord.daemon.daemon_log import configure_log
from croncord.daemon.data_dir import DataDir, removal_message
from croncord.daemon.disk_space import DiskSpace, explaining_file_errors
from croncord.daemon.log_level import LogLevelControl
from croncord.daemon.log_tasks import LogMaintenance
from croncord.daemon.member.http_server import serve_http
from croncord.daemon.member.stores import MemberStores
from croncord.daemon.member.tls import MemberTls
from croncord.daemon.peer_list import join_listed_cluster, start_over_in_new_pod
from croncord.daemon.recovery.advice import Advice
from croncord.daemon.recovery.damage import (
    SecretCheck,
    check_stopped_member,
    explaining_damage,
    report_unreadable_secrets,
    wait_for_intact_members,
)
from croncord.daemon.renewal import Renewal
from croncord.daemon.role_change import become_worker
from croncord.daemon.sd_notify import ServiceManager
from croncord.daemon.unix_users import exposure
from croncord.daemon.watchdog import STUCK_SECONDS, Watchdog
from croncord.domain.auth.identity_provider import IdentityProvider
from croncord.errors import CronCordError, DuplicateMember, NodeRemoved
from croncord.features import feature_modules
from croncord.features.audit.verification import AuditVerifier
from croncord.features.backups.automatic import AutomaticBackups
from croncord.features.backups.service import BackupService
from croncord.features.discovery.host_process import why_left_to_host
from croncord.features.discovery.hosts import Hosts
from croncord.features.secrets.checks import SecretChecks
from croncord.features.sources.git_programs import ProgramCheck
from croncord.metrics import Measure
from croncord.net.peer_auth import PeerVerifier
from croncord.node.execution import build_execution
from croncord.node.host.capability_checks import checks_for, watch_capabilities
from croncord.node.host.daemon_process import OwnProcess, open_file_checks
from croncord.node.host.freezer import Freezer
from croncord.node.host.instance import DuplicateMark, instance_id
from croncord.node.peers.client import HttpPeers
from croncord.node.peers.clock_watch import ClockWatch
from croncord.node.peers.leader_check import PeerCheck
from croncord.node.peers.member_identity import MemberIdentity
from croncord.node.peers.node_reports import NodeReports
from croncord.node.peers.reporter import Reporter, ReportReceiver
from croncord.node.process.job_users import JobUsers
from croncord.node.process.syntax_check import check_syntax
from croncord.node.secret_stores.stores import ExternalStores
from croncord.node.shim.kill import boot_id
from croncord.node.vault import SecretVault
from croncord.node.worker.session_secrets import OrderSecrets
from croncord.protocol.vitals import Vitals
from croncord.raft.invitation import Invitations
from croncord.scheduler.dispatcher import Dispatcher
from croncord.scheduler.level_keeper import LevelKeeper
from croncord.scheduler.zone_keeper import ZoneKeeper
from croncord.service import Services
from croncord.service.cluster.membership import MembershipService
from croncord.service.cluster.shrinking import ShrinkService
from croncord.service.cluster.worker_sessions import WorkerSessions
from croncord.service.plans.staging import StagingCleaner
from croncord.service.supervisor import Supervisor, TaskFactory
from croncord.state.adoptions.table import is_adopted_on
from croncord.state.port import AWAITED_CONVERSION, nothing_to_wait_for
from croncord.storage.heap import keep_returning_free_memory
from croncord.upgrades import former_user
from croncord.upgrades.host import repair_host
from croncord.upgrades.start import prepare_conversion
from croncord.web.peer_routes import PeerRoutes, peer_routes
from croncord.web.worker_routes import WorkerEndpoint

log = logging.getLogger(__name__)

DRAIN_SECONDS: Final = 3.0
HANDOVER_SECONDS: Final = 3.0


async def serve(
    settings: Settings,
    *,
    flags: Mapping[str, Any],
    echo: Callable[[str], None] = print,
    reread: Callable[[], Settings] | None = None,
) -> int:
    """Run a node until SIGTERM or SIGINT, and return the exit status.

    `reread` reloads the settings on SIGHUP. Raises ConfigError for settings that do not work on
    this host, and StoreError for a damaged disk.
    """
    configure_log(settings.log_level, settings.log_format)
    log.info("starting CronCord %s as node %s", __version__, settings.name)
    advice = Advice(settings, flags)
    manager = ServiceManager.from_environment(os.environ, os.getpid())
    with (
        prepare_data_dir(settings.data_dir),
        recording_failure(settings.data_dir, SystemClock().now),
        explaining_damage(advice, SystemClock()),
    ):
        start_over_in_new_pod(settings, SystemClock())
        await check_addresses(settings)
        if (settings.data_dir / AUTONOMOUS_STORE).exists():
            from croncord.daemon.recovery import standalone  # noqa: PLC0415  # keeps others small

            liveness = Watchdog(manager, SystemClock())
            if not await standalone.run_until_startable(settings, advice, liveness):
                return 0
        room = DiskSpace(settings.data_dir)
        probes = Probes()
        async with contextlib.AsyncExitStack() as stack:
            await stack.enter_async_context(probes.served_at("health_http", settings.health_http))
            await room.wait_for_start(manager)
            with explaining_file_errors(settings.data_dir):
                await asyncio.to_thread(check_stopped_member, settings, advice)
                daemon = Daemon(
                    settings,
                    stack,
                    echo,
                    manager,
                    room=room,
                    probes=probes,
                    advice=advice,
                    reread=reread,
                )
            try:
                with explaining_file_errors(settings.data_dir):
                    await _start_unless_stopped(daemon)
                return await daemon.over
            finally:
                restarts = DataDir(settings.data_dir).needs_restart or former_user.must_restart()
                daemon.liveness.ending(changes_role=restarts)


async def _start_unless_stopped(daemon: "Daemon") -> None:
    """Start the daemon; a signal cancels a blocked start, such as one that is waiting to join."""
    starting = asyncio.create_task(daemon.start())
    either: set[asyncio.Future[Any]] = {starting, daemon.over}
    await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
    if not starting.done():
        starting.cancel()
        await asyncio.wait({starting})
    if not starting.cancelled():
        starting.result()


def _identity_provider(settings: Settings, clock: ClusterClock) -> IdentityProvider | None:
    if not settings.oidc_issuer:
        return None
    from croncord.features.sso.oidc import OidcProvider  # noqa: PLC0415  # only if it is configured

    return OidcProvider(settings, clock)


class Daemon(BackgroundTasks):
    """The components of a member node."""

    def __init__(
        self,
        settings: Settings,
        stack: contextlib.AsyncExitStack,
        echo: Callable[[str], None],
        manager: ServiceManager,
        *,
        room: DiskSpace,
        probes: Probes,
        advice: Advice,
        reread: Callable[[], Settings] | None = None,
    ) -> None:
        super().__init__(stack)
        self._settings = settings
        self._room = room
        self._probes = probes
        self._advice = advice
        self._is_serving = False
        self._has_caught_up = False
        self._say = echo
        self._clock = ClusterClock(SystemClock())
        self._node_reports = NodeReports(self._clock)
        self._supervisor = Supervisor(self._clock)
        self._measures: list[Measure] = [self._supervisor.metric_families]
        self._admin_token = admin_token(settings.data_dir)
        self._node_dir = DataDir(settings.data_dir)
        self._close_store: Callable[[], None] = lambda: None
        self._duplicate = DuplicateMark(settings.data_dir)
        self._tls = MemberTls(settings, self._node_dir, self._clock)
        self._log_level = LogLevelControl(settings.log_level, self._clock)
        self._renewal = Renewal(
            data_dir=settings.data_dir,
            reread=reread,
            clock=self._clock,
            manager=manager,
            on_log_level=self._log_level.set_configured_level,
        )
        self.liveness = Watchdog(manager, self._clock)
        first = settings.bootstrap_token_file
        self._provider = _identity_provider(settings, self._clock)
        self._first_token = bootstrap_token(first) if first else None
        read_worker_token(settings)  # fail early on a bad token

    async def start(self) -> None:
        """Start all components, and return once the HTTP server is listening."""
        self._listen_for_signals()
        self._in_background("liveness", self.liveness.run(), endless=False)
        self._in_background("disk-room", self._room.keep())
        await asyncio.to_thread(prepare_conversion, self._settings)
        await self._find_place()
        self._vault = SecretVault(self._place.secret, accepted=self._place.accepted)
        self._start_tls()
        await self._open_stores()
        await self._join_group()
        if self._replica.status().has_old_log and not await self._wait_for_conversion():
            self._end(0)
            return
        self._start_background_tasks()
        self._start_services()
        await self._start_http_server()
        self._in_background("loop-watch", self._replica.watch_event_loop())
        self.liveness.serving(self._services.cluster.status_summary)
        self._in_background("introduction", self._introduce(), endless=False)
        self._in_background("free-memory", keep_returning_free_memory())
        self._probes.not_ready = self._services.cluster.not_serving
        self._is_serving = True

    def _listen_for_signals(self) -> None:
        for number in (signal.SIGTERM, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(number, self._on_signal)
        self._renewal.listen()

    async def _wait_for_conversion(self) -> bool:
        """Run only probes and autonomous jobs until the log is open. Return False after a signal."""
        replica = self._replica
        settings = self._settings
        log.warning("waiting: %s", AWAITED_CONVERSION)
        self._probes.not_ready = lambda: replica.status().why_unconverted()
        with self.liveness.waiting(f"waiting: {AWAITED_CONVERSION}"):
            async with self._probes.served_at("http", settings.http, self._tls.certificate):
                if not (settings.data_dir / AUTONOMOUS_STORE).exists():
                    await replica.wait_until_open()
                    return True
                from croncord.daemon.recovery import standalone  # noqa: PLC0415  # rarely needed

                is_open = await standalone.run_jobs(
                    settings, self._vault, self.liveness, until=replica.wait_until_open
                )
        self._listen_for_signals()  # the jobs had taken them over
        return is_open

    async def _find_place(self) -> None:
        settings = self._settings
        if self._node_dir.has_lost_journal:
            with self.liveness.waiting("lost its Raft data; waiting for the other members"):
                async with self._probes.served_at("http", settings.http):
                    await wait_for_intact_members(settings, self._advice, self._clock)
        must_join = settings.join and not self._node_dir.has_journal
        with self.liveness.waiting("waiting to join the cluster"):
            async with self._probes.served_at("http", settings.http if must_join else ""):
                self._place = await resolve_membership(settings, self._node_dir, self._clock)

    def _supervise(self, name: str, start: TaskFactory) -> None:
        self._in_background(name, self._supervisor.run(name, start))

    def _start_tls(self) -> None:
        watch = self._tls.load(self._vault, self._renewal)
        if self._tls.certificate is not None:
            reloading = watch.run(self._renewal.reload_certificate, self._clock.machine)
            self._in_background("certificate-files", reloading)
            self._measures.append(self._renewal.metric_families)
            self._in_background("certificate", self._renewal.watch_expiry())

    async def _open_stores(self) -> None:
        self._peers = HttpPeers(
            self._place.secret,
            clock=self._clock,
            tls=self._tls.certificate,
            cluster_id=lambda: self._replica.state.cluster_id,
        )
        self._on_stop(self._peers.stop)
        self._stores = MemberStores(
            self._settings,
            self._peers,
            self._clock,
            in_background=self._in_background,
            on_stop=self._on_stop,
        )
        await self._stores.open()

    async def _join_group(self) -> None:
        self._replica = make_replica(
            self._settings,
            self._place,
            self._tls.certificate,
            on_failure=self._fail,
            before_snapshot=self._stores.flush,
            make_room=self._room.make_room,
        )
        self._stores.follow(self._replica)
        await self._replica.start()
        self._node_dir.store_identity(identity_of(self._settings))
        self.liveness.watch(lambda: self._replica.is_working(STUCK_SECONDS))
        self._on_stop(self._replica.stop)
        self._in_background("log-level", self._log_level.follow(self._settings.name, self._replica))
        MembershipWatch(
            name=self._settings.name,
            replica=self._replica,
            pod_uid=self._settings.pod_uid,
            node_dir=self._node_dir,
            clock=self._clock,
            on_removed=self._leave,
            on_rejoin=partial(self._end, 0),
        ).start()

    def _start_background_tasks(self) -> None:
        settings = self._settings
        clock = self._clock
        replica = self._replica
        outputs = self._stores.maintain()
        self._measures += [
            outputs.metric_families,
            replica.metric_families,
            OwnProcess().metric_families,
        ]
        clock_watch = ClockWatch(
            name=settings.name,
            replica=replica,
            clock=clock,
            book=self._node_reports,
            ask=self._peers.clock,
        )
        self._in_background("clock-watch", clock_watch.run())
        self._secret_stores = ExternalStores(settings)
        self._workers = WorkerSessions(
            name=settings.name,
            replica=replica,
            logs=self._stores.logs,
            clock=clock,
            ended_run=self._stores.run_history.get,
            leader_now=clock_watch.leader_now,
            vault=self._vault,
            cipher=OrderSecrets,
            cluster_secrets=(self._place.secret, *self._place.accepted),
        )
        self._secret_check = SecretCheck(replica, self._vault, clock)
        self._start_backups()
        self._start_agent(clock_watch, outputs)
        self._start_scheduler()
        self._start_status_reports()
        self._on_stop(self._hand_over)
        self._on_stop(lambda: self._execution.agent.drain(timeout_seconds=DRAIN_SECONDS))

    def _start_backups(self) -> None:
        settings = self._settings
        clock = self._clock
        replica = self._replica
        self._backups = AutomaticBackups(
            settings.backup_directory,
            replica=replica,
            clock=clock,
            ages=self._stores.ages,
            copy=lambda: self._services.get(BackupService).copy(),
            in_thread=in_own_thread,
            restore_steps=self._advice.for_backup,
        )
        if settings.backups:
            self._on_stop(self._finish_backups)
            self._supervise("backups", self._backups.run)

    def _start_agent(self, clock_watch: ClockWatch, outputs: LogMaintenance) -> None:
        settings = self._settings
        clock = self._clock
        replica = self._replica
        disk_check = self._stores.disk_check()
        instance = instance_id(settings.data_dir)
        identity = MemberIdentity(
            name=settings.name, instance=instance, replica=replica, clock=clock
        )
        programs = ProgramCheck(replica)
        execution = build_execution(
            settings,
            unit=repair_host(),
            exposure=exposure(settings),
            replica=replica,
            skip_cause=lambda run: why_left_to_host(
                settings, run, is_adopted=is_adopted_on(replica.state, settings.name, run.job_id)
            ),
            release_cause=partial(why_left_to_host, settings, is_adopted=True),
            duplicate=self._duplicate,
            may_be_refused=identity.may_be_refused,
            logs=self._stores.logs,
            clock=clock.machine,
            offset=clock_watch.ahead_of_leader_ms,
            vault=self._vault,
            stores=self._secret_stores,
            ended_run=self._stores.run_history.get,
            instance=instance,
            checks=lambda: (
                *disk_check.look(),
                *outputs.health.checks(),
                *identity.checks(),
                *programs.checks(),
                *open_file_checks(len(replica.state.nodes)),
                *self._supervisor.checks(),
            ),
            counts=lambda: replica.status().counts,
            certificate_end=self._tls.expires_at,
        )
        agent = execution.agent
        probe = execution.probe
        files = execution.files
        execution.journal.open()
        self._stack.callback(execution.journal.close)
        self._close_store = execution.store.close
        self._stack.callback(self._close_store)
        accept = partial(self._duplicate.update, is_refused=False)
        self._in_background("identity", identity.run(self._fail, accept), endless=False)
        self._on_stop(execution.scans.stop)
        self._in_background("files", files.run())
        self._in_background("watches", self._workers.watches.follow(settings.name, files.receive))
        if not settings.run_jobs:  # leaders of every release skip a node under pressure
            probe.withheld = probe.pressure = "configured to run no jobs"
        self._in_background("agent", agent.run())
        if checks := checks_for(settings, os.environ, self._secret_stores):
            self._in_background("capabilities", watch_capabilities(checks, probe, clock.machine))
        self._execution = execution

    def _start_scheduler(self) -> None:
        settings = self._settings
        clock = self._clock
        replica = self._replica
        zones = ZoneKeeper(name=settings.name, replica=replica, clock=clock)
        self._in_background("time-zones", zones.run())
        self._dispatcher = Dispatcher(
            name=settings.name,
            replica=replica,
            clock=clock,
            node_reports=self._node_reports,
            zones=zones,
        )
        self._in_background("dispatcher", self._dispatcher.run())
        self._in_background("level", self._keep_level())
        self._supervise("staged-parts", StagingCleaner(replica, clock).run)

    def _start_status_reports(self) -> None:
        settings = self._settings
        clock = self._clock
        replica = self._replica
        reporter = Reporter(
            name=settings.name,
            replica=replica,
            clock=clock,
            book=self._node_reports,
            peers=self._peers,
            measure=self._workers.added_to(self._measure),
            is_caught_up=self._execution.agent.is_caught_up,
        )
        self._in_background("reporter", reporter.run())
        self._peer_check = PeerCheck(
            name=settings.name,
            replica=replica,
            clock=clock,
            peers=self._peers,
            seeds=(*settings.join, *(peer.http for peer in settings.peers)),
            hint=replica.hint_address,
        )
        self._in_background("peer-check", self._peer_check.run())

    def _start_services(self) -> None:
        settings = self._settings
        self._services = Services(
            name=settings.name,
            replica=self._replica,
            clock=self._clock,
            run_history=self._stores.run_history,
            logs=self._stores.logs,
            peers=self._peers,
            node_reports=self._node_reports.indexed,
            admin_token_sha256=sha256(self._admin_token),
            check_syntax=check_syntax,
            admins_identity=JobUsers.of(settings).admins_account().identity,
            helpers_identity=JobUsers.of(settings).helpers_account().identity,
            invitations=Invitations(self._place.secret, partial(current_worker_token, settings)),
            audit=self._stores.audit,
            vault=self._vault,
            secret_stores=self._secret_stores,
            workers=self._workers,
            authority=self._tls.authority,
            ca_with_key=self._tls.ca_with_key,
            no_tls=settings.no_tls,
            abandoned=lambda: self._node_dir.record().lost,
            freeze=Freezer().freeze,
            provider=self._provider,
            peer_answers=self._peer_check.answers,
            policy=settings.security_policy,
            ages=self._stores.ages,
        )
        self._node_reports.on_progress(self._services.publish_progress)
        self._supervise("token-usage", self._services.access.token_usage.run)
        for module in feature_modules("tasks"):
            for name, task in module.tasks(self._services, settings):
                self._supervise(name, task)
        self._in_background("cache", self._services.cache.keep_dropping_unused(self._clock))
        self._in_background("audit-events", self._services.audit_events.run())

    async def _start_http_server(self) -> None:
        settings = self._settings
        stop = await serve_http(
            settings,
            self._services,
            for_peers=self._peer_routes(),
            tls=self._tls,
            measures=self._measures,
        )
        self._on_stop(stop)
        write_address_file(settings.data_dir, settings.local_url)
        self._say(f"CronCord is running at {settings.http_url}")
        if self._tls.fingerprint:
            self._say(f"Certificate fingerprint (SHA-256): {self._tls.fingerprint}")

    def _peer_routes(self) -> PeerRoutes:
        """Return the routes that other members and workers call."""
        settings = self._settings
        shrinking = ShrinkService(
            self._services.state_client,
            settings.name,
            self._services.get(MembershipService),
            self._peers,
        )
        receiver = ReportReceiver(
            self._replica, self._node_reports, self._dispatcher.report_arrived
        )
        return peer_routes(
            verifier=PeerVerifier(
                self._place.secret, settings.http_url, accepted=self._place.accepted
            ),
            clock=self._clock,
            logs=self._stores.logs,
            sync_table=receiver.receive,
            hand_over=self._replica.transfer_leadership,
            freeze=self._services.freeze,
            run_history=self._stores.run_history,
            audit=self._stores.audit,
            verify_audit=self._services.get(AuditVerifier).verify_for_peer,
            check_secret=self._services.get(SecretChecks).check_here,
            read_hosts=self._services.get(Hosts).read_nearby,
            shrink=shrinking.step,
            sole_copies=self._stores.sole_copies().describe,
            wants_certificate=self._tls.is_required,
            status=partial(self._services.cluster.peer_status, settings.raft_address),
            workers=WorkerEndpoint(self._workers),
            check_cluster=self._services.cluster.check_peer_cluster,
        )

    async def _keep_level(self) -> None:
        await self._execution.mounts.wait(self._clock.machine)
        before_rise = self._backups.before_rise if self._settings.backups else nothing_to_wait_for
        await LevelKeeper(
            name=self._settings.name,
            replica=self._replica,
            clock=self._clock,
            before_rise=before_rise,
        ).run()

    async def _introduce(self) -> None:
        has_joined = await join_listed_cluster(
            self._settings,
            self._place.secret,
            replica=self._replica,
            peer_check=self._peer_check,
            clock=self._clock,
        )
        is_founder = not has_joined and not self._place.was_let_in
        introduction = NodeRegistration(
            settings=self._settings,
            replica=self._replica,
            clock=self._clock,
            first_token=self._first_token if is_founder else None,
            role=self._place.role,
            lost=self._node_dir.record().lost,
            boot=boot_id(),
        )
        await self._execution.mounts.wait(self._clock.machine)
        is_first_time = await introduction.run()
        self._has_caught_up = True
        self._node_dir.settle(
            self._replica.state.nodes.get(self._settings.name), self._place.secret
        )
        report_unreadable_secrets(self._replica.state, self._vault)
        needs_access = is_founder and self._first_token is None
        needs_user = self._settings.password_sign_in and not self._replica.state.users
        if is_first_time and needs_access and needs_user:
            secret = await self._services.access.make_link(None, "setup")
            site = self._settings.public_url.rstrip("/") or self._settings.http_url
            self._say(
                f"Create the first admin user: {site}/setup?token={secret}   (single use, valid "
                "for 15 minutes; run `croncord setup-link` for a new link)"
            )
        await publish_public_url(self._settings, self._replica, self._clock)
        if self._settings.role == "worker":
            await self._become_worker()
        elif await former_user.wait_for_turn(self._settings.name, self._replica, self._clock):
            self._restart_as_root()

    def _restart_as_root(self) -> None:
        if not self._services.cluster.is_stopping and not self.over.done():
            former_user.end_stay()
            self._end(0)

    async def _become_worker(self) -> None:
        await become_worker(
            replica=self._replica,
            membership=self._services.get(MembershipService),
            keys=self._workers.keys,
            only_here=self._stores.sole_copies(),
            agent=self._execution.agent,
            probe=self._execution.probe,
            node_dir=self._node_dir,
            clock=self._clock,
        )

    async def _finish_backups(self) -> None:
        if self._has_caught_up and self._services.cluster.is_stopping:
            await self._backups.finish()

    def _measure(self, running_runs: int, applied_index: int) -> Vitals:
        problems = self._backups.problems() if self._settings.backups else {}
        problems |= self._tls.problems(self._replica.state)
        return replace(
            self._execution.probe.measure(running_runs, applied_index),
            certificate_fingerprint=self._tls.fingerprint,
            expiries=self._renewal.expiries(),
            problems=problems | self._secret_check.problems(is_caught_up=self._has_caught_up),
            keeps_backups=self._settings.backups,
            backup_at=self._backups.newest_at,
        )

    async def _hand_over(self) -> None:
        try:
            await self._replica.transfer_leadership(timeout_seconds=HANDOVER_SECONDS)
        except CronCordError as error:
            # No node can take over now; the others will elect a leader when they can.
            log.warning("could not transfer leadership: %s", error)

    def _on_signal(self) -> None:
        """Begin the shutdown. A second signal has no effect."""
        if not self._is_serving:
            self._end(0)
        elif not self._services.cluster.is_stopping and not self.over.done():
            self._services.cluster.is_stopping = True
            self._in_background("shutdown", self._end_after_runs(), endless=False)

    async def _end_after_runs(self) -> None:
        seconds = await shutdown.begin(self._settings, self._execution)
        if seconds is None:
            self._end(0)
            return
        self.liveness.waiting_for_runs(seconds + shutdown.AFTER_WAIT_SECONDS)
        uncopied = self._stores.sole_copies().logs_among if self._stores.other_addresses() else None
        await asyncio.gather(
            self._hand_over(),  # now, because the runtime may kill the node during the wait
            shutdown.end_runs(
                seconds, self._execution, self._replica, self._clock.machine, uncopied=uncopied
            ),
        )
        self._end(0)

    def _end(self, status: int) -> None:
        if not self.over.done():
            self.over.set_result(status)

    def _leave(self) -> None:
        self._close_store()
        name = self._settings.name
        is_worker = self._node_dir.is_worker_dir
        if is_worker:
            self._node_dir.delete_delegations()  # a write may have brought the file back
            self._say(f"{name} is now a worker")
        elif self._node_dir.needs_restart:
            self._say(f"{name} was removed from the cluster, and has deleted its credentials.")
        else:
            self._say(removal_message(name))
        self._end(0 if is_worker else NodeRemoved.exit_code)

    def _fail(self, error: CronCordError) -> None:
        if isinstance(error, DuplicateMember):
            self._duplicate.update(is_refused=True)
        if not self.over.done():
            self.over.set_exception(error)
