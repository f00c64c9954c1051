"""Service container for one replica, built once by the daemon."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, TypeVar, cast

from croncord.clock import Clock
from croncord.clock.identity import OWN_IDENTITY, Identity
from croncord.config.security_policy import SecurityPolicy
from croncord.domain.auth.identity_provider import IdentityProvider
from croncord.domain.node_model import FreezeOrder
from croncord.protocol.join import Invitations
from croncord.protocol.peer_status import PeerAnswer
from croncord.protocol.peers import Peers
from croncord.protocol.ports import AuditStore, RunHistory, RunLogs, SecretStores, Vault
from croncord.protocol.script_syntax import SyntaxCheck
from croncord.protocol.vitals import NodeReport
from croncord.service.auth.audit_events import AuditEvents
from croncord.service.auth.authentication import AccessService
from croncord.service.auth.rbac import Caller
from croncord.service.auth.users import UserService
from croncord.service.cluster.admission import AdmissionService
from croncord.service.cluster.feature_level import LevelService
from croncord.service.cluster.join_tokens import JoinTokenService
from croncord.service.cluster.service import ClusterService
from croncord.service.cluster.worker_keys import WorkerKeys
from croncord.service.cluster.worker_sessions import WorkerSessions
from croncord.service.events import EventFeed, EventListener
from croncord.service.jobs.manual_runs import ManualRuns
from croncord.service.jobs.service import JobService
from croncord.service.large_inputs import LargeInputs
from croncord.service.live_pages import LivePages
from croncord.service.metrics.service import MetricsService
from croncord.service.patterns import PatternChecker
from croncord.service.plans.service import PlanService
from croncord.service.runs.failures import FailureService
from croncord.service.runs.input_files import InputFileService
from croncord.service.runs.reruns import RerunService
from croncord.service.runs.service import RunService
from croncord.service.runs.workflows import WorkflowService
from croncord.service.script_checker import ScriptChecker
from croncord.service.state_client import StateClient
from croncord.state.port import Replica

T = TypeVar("T")


class Services:
    """The components of a node, and its most widely used services.

    `get` builds every other service on first use. A service must be built here if it subscribes to
    the replicated state, if it needs more than these attributes, or if one that is built here uses it.
    """

    def __init__(
        self,
        *,
        name: str,
        replica: Replica,
        clock: Clock,
        run_history: RunHistory,
        logs: RunLogs,
        peers: Peers | None,
        node_reports: Callable[[], Sequence[NodeReport]],
        admin_token_sha256: str,
        check_syntax: SyntaxCheck | None = None,
        admins_identity: Identity = OWN_IDENTITY,
        helpers_identity: Identity = OWN_IDENTITY,
        invitations: Invitations | None = None,
        audit: AuditStore | None = None,
        vault: Vault | None = None,
        secret_stores: SecretStores | None = None,
        workers: WorkerSessions | None = None,
        authority: Callable[[], str] = str,
        ca_with_key: Callable[[], str] = str,
        no_tls: bool = False,
        abandoned: Callable[[], tuple[str, ...]] = tuple,
        freeze: Callable[[FreezeOrder], Awaitable[None]] | None = None,
        provider: IdentityProvider | None = None,
        peer_answers: Callable[[], Mapping[str, PeerAnswer]] = dict,
        policy: SecurityPolicy | None = None,
        ages: Clock | None = None,
    ) -> None:
        """Build the services.

        `authority` returns the CA that signs node certificates, if they are required. `ca_with_key`
        returns the CA of a node with automatic TLS. `freeze` suspends this node for a drill.
        `peer_answers` returns the status of other nodes while this node has no leader.
        `ages` is the clock for retention, which does not follow a jump ahead.
        """
        self.state_client = state_client = StateClient(replica, clock, vault, node_reports)
        self.policy = policy = policy or SecurityPolicy()
        self.name = name
        self.replica = replica
        self.cache = state_client.cache
        self.clock = clock
        self.ages = ages or clock
        self.run_history = run_history
        self.logs = logs
        self.audit = audit
        self.peers = peers
        self.vault = vault
        self.secret_stores = secret_stores
        self.workers = workers
        self.freeze = freeze
        self.provider = provider
        self.ca_with_key = ca_with_key
        self._events = EventFeed(replica)
        self.live = LivePages(replica, self._events)
        self.audit_events = AuditEvents(state_client)
        self.users = UserService(state_client, policy)
        self.cluster = ClusterService(state_client, name, node_reports, peers, peer_answers)
        self.access = AccessService(
            state_client,
            self.users,
            self.audit_events,
            admin_token_sha256,
            self.cluster.not_ready,
            policy=policy,
        )
        self.level = LevelService(state_client)
        self.join_tokens = JoinTokenService(
            state_client, name, invitations, authority, tls_auto=bool(ca_with_key()), no_tls=no_tls
        )
        keys = WorkerKeys(replica, vault, state_client.now) if vault else None
        self.admission = AdmissionService(
            state_client, invitations, keys, authority, ca_with_key, abandoned=abandoned
        )
        given_files = InputFileService(state_client, logs, name)
        self.large_inputs = LargeInputs()
        self.patterns = patterns = PatternChecker()
        self.admins_identity = admins_identity
        """The user with whose rights an admin's request reads this host's files."""
        self.helpers_identity = helpers_identity
        """The user of the programs that the node's settings name."""
        self.scripts = scripts = ScriptChecker(check_syntax)
        self.runs = RunService(
            state_client,
            run_history,
            logs,
            peers,
            name=name,
            node_reports=node_reports,
        )
        self.flows = WorkflowService(state_client, run_history, self.runs, node_reports)
        self.reruns = RerunService(
            state_client, run_history, self.runs, vault, given_files=given_files, patterns=patterns
        )
        self.failures = FailureService(state_client, run_history)
        manual_runs = ManualRuns(
            state_client,
            self.runs,
            given_files=given_files,
            patterns=patterns,
            policy=policy,
            vault=vault,
        )
        self.jobs = JobService(state_client, scripts, patterns, manual_runs)
        self.plans = PlanService(state_client, patterns, scripts)
        self.metrics = MetricsService(state_client, self.cluster, run_history, name)
        self._by_class: dict[Any, Any] = {
            type(it): it for it in (*vars(self).values(), self.jobs.checks)
        }

    def get(self, kind: type[T]) -> T:
        """Return the service of that class. If there is none yet, build it as `kind(self)`."""
        if kind not in self._by_class:
            self._by_class[kind] = cast("Callable[[Services], T]", kind)(self)
        return cast("T", self._by_class[kind])

    def watch_as(self, caller: Caller, listener: EventListener) -> Callable[[], None]:
        """Subscribe to the events that the caller may see. Return an unsubscribe function."""
        return self._events.listen_as(caller, listener)

    def watch(self, listener: EventListener) -> Callable[[], None]:
        """Subscribe to all events, for the node's own use. Return an unsubscribe function."""
        return self._events.listen(listener)

    def publish_progress(self, percents: Mapping[str, float]) -> None:
        """Publish the progress of running scripts, by run ID."""
        self._events.publish_progress(percents)
