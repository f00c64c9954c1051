"""Cluster entry at startup: create a cluster, join one, or resume an existing membership."""

import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from urllib.parse import urlsplit

import msgspec

from croncord import __version__
from croncord.clock import Clock
from croncord.config.node_identity import NodeIdentity
from croncord.config.settings import Settings
from croncord.daemon.data_dir import ClusterRecord, DataDir, cluster_secret
from croncord.daemon.joining import Joiner, cluster_id_at
from croncord.daemon.stored_ca import store_ca
from croncord.domain.feature_level import LEVEL
from croncord.domain.node_model import NodeRole
from croncord.domain.notifications.model import NotifySettings
from croncord.errors import ConfigError, CronCordError, StartBlocked, Unreachable
from croncord.net.addresses import is_loopback, split_address
from croncord.node.host.instance import instance_id
from croncord.node.peers.client import HttpPeers, RefusedCall
from croncord.node.vault import SecretVault
from croncord.protocol.join import JoinAnswer, JoinRequest
from croncord.raft.replica import RaftReplica
from croncord.state.cluster.worker_orders import members_of
from croncord.state.state import ClusterState
from croncord.tls.node_certificate import NodeTls

log = logging.getLogger(__name__)

_FOUNDING_TABLES = frozenset({"nodes", "tokens", "links", "notify_settings"})


class ReplicaSetup(msgspec.Struct, frozen=True, kw_only=True):
    """The secrets, peers and role with which a node starts its replica."""

    secret: bytes
    accepted: tuple[bytes, ...] = ()
    """Other secrets that are accepted during a rotation."""
    members: dict[str, str]
    """Raft addresses of the initial members including this node, or of the nodes to join."""
    role: NodeRole
    was_let_in: bool
    """Whether it joined an existing cluster. A founding node sets up the initial credentials."""
    cluster_id: str = ""


class JoinDefaults(msgspec.Struct, frozen=True, kw_only=True):
    """What the user of `croncord join` has not chosen, so that the cluster decides it."""

    has_no_role: bool
    was_worker: bool


async def resolve_membership(settings: Settings, node_dir: DataDir, clock: Clock) -> ReplicaSetup:
    """Return this node's membership, joining the cluster first if necessary.

    Raises ConfigError if the node was removed or is not admitted.
    """
    node_dir.check_not_removed()
    secret = cluster_secret(settings, node_dir)
    accepted = settings.read_accepted_secrets()
    if node_dir.record().replaces_history:
        moved_to = node_dir.replace_history(clock.now())
        log.warning("rejoining the cluster; the unused single-node cluster is now in %s", moved_to)
    record = node_dir.record()
    founders = _founders(settings, record)
    others = {name: raft for name, raft in record.members.items() if name != settings.name}
    # A worker that becomes a member, for example, needs no --join: its record names the members.
    knows_whom_to_ask = bool(settings.join or (others and record.urls))
    has_own_cluster = not others and record.role is None
    if record.awaits_first_start:  # `croncord join` has already got it admitted
        node_dir.store_cluster_record(msgspec.structs.replace(record, awaits_first_start=False))
    elif not founders and not node_dir.has_journal and knows_whom_to_ask:
        answer = await join(settings, node_dir, clock)
        secret = answer.secret
        others = answer.members
        record = node_dir.record()
    elif len(founders) > 1:
        await _check_founds_no_plain_cluster(settings, node_dir)
    elif settings.join and has_own_cluster:
        await _check_token_is_usable(settings, node_dir)
        await _check_same_cluster(settings, record, clock, secret)
        # Not an error: a node that was recovered as a single node may keep its command line.
        log.warning(
            "ignoring --join: this node already has its own cluster in the data directory %s. To discard that "
            "cluster and join another one, run `croncord join URL --token TOKEN --replace-data`",
            settings.data_dir,
        )
    if secret is None and others:
        raise ConfigError(
            "this node is a member of a cluster, but was started without the cluster secret",
            hint="Start the node with the same --secret-file as before.",
        )
    if secret is None:
        secret = node_dir.make_secret()
    alone = {settings.name: settings.raft_address}
    return ReplicaSetup(
        secret=secret,
        accepted=accepted,
        members=founders or others or alone,
        role=_member_role(settings, record),
        was_let_in=record.role is not None,
        cluster_id=record.cluster_id,
    )


def _founders(settings: Settings, record: ClusterRecord) -> dict[str, str]:
    """Return the Raft addresses of `--peer`; empty for a node that must not create a cluster."""
    if record.joins_anew or record.awaits_first_start:
        return {}
    return {peer.name: peer.raft for peer in settings.peers}


async def _check_founds_no_plain_cluster(settings: Settings, node_dir: DataDir) -> None:
    """Let an empty node join its peers without TLS, but not create such a cluster.

    Raises StartBlocked, because the peers may only be restarting.
    """
    if node_dir.has_journal or not settings.needs_tls_choice:
        return
    for peer in settings.peers:
        with suppress(Unreachable):
            if peer.name != settings.name and await cluster_id_at([peer.http]):
                return
    raise StartBlocked(
        f"no peer reports an existing cluster, and a new one would serve plain HTTP on {settings.http}",
        hint="For TLS, list the peers with https:// URLs, and set tls_ca and tls_ca_key on each; see "
        "/docs/secure/tls#automatic-tls in the manual. For plain HTTP, set no_tls.",
    )


def _member_role(settings: Settings, record: ClusterRecord) -> NodeRole:
    """Return the role that the node was admitted with, or else the configured one."""
    if record.role is not None:
        return record.role
    if settings.role == "worker":  # it starts as a member, and becomes a worker afterward
        return "auto"
    return settings.role


async def _check_token_is_usable(settings: Settings, node_dir: DataDir) -> None:
    """Raise ConfigError if a node that has its own cluster was given a token for another one."""
    if not settings.join_token and settings.join_token_file is None:
        return
    last_raft = node_dir.place().identity.raft
    ran_alone = bool(last_raft) and is_loopback(split_address(last_raft, "raft")[0])
    is_other = ran_alone and not any(
        is_loopback(urlsplit(url).hostname or "") for url in settings.join
    )
    if not is_other:
        with suppress(Unreachable):  # a recovered or restored node may keep its settings
            is_other = await cluster_id_at(settings.join) not in ("", node_dir.record().cluster_id)
    if is_other:
        raise ConfigError(
            f"this node cannot join {settings.join[0]}: it has already run as a cluster of its own "
            f"with the data in {settings.data_dir}",
            hint="To join, run `croncord join URL --token TOKEN --replace-data`. To keep its own cluster, "
            "remove the join settings.",
        )


async def _check_same_cluster(
    settings: Settings, record: ClusterRecord, clock: Clock, secret: bytes | None
) -> None:
    """Raise ConfigError if the join URLs belong to a different cluster."""
    peers = HttpPeers(secret, clock=clock)
    try:
        for url in settings.join:
            try:
                other = (await peers.status(url)).cluster_id
                cluster = f"cluster {other}"
            except RefusedCall:
                other = "unknown"
                cluster = "a cluster with a different secret"
            except CronCordError:
                continue  # unreachable
            if other and other != record.cluster_id:
                raise ConfigError(
                    f"--join points to {url}, a node of {cluster}, but {settings.data_dir} belongs to cluster "
                    f"{record.cluster_id or '(created on this node)'}",
                    hint="To stay in the current cluster, omit --join. To discard this node's data and join the "
                    "other cluster, run `croncord join URL --token TOKEN --replace-data`.",
                )
    finally:
        await peers.stop()


async def join(settings: Settings, node_dir: DataDir, clock: Clock) -> JoinAnswer:
    """Join the cluster and store its response in the data directory. Raises ConfigError."""
    answer = await ask_to_join(
        settings, node_dir.record(), clock, cluster_secret(settings, node_dir)
    )
    store_answer(settings, node_dir, answer)
    return answer


def store_answer(
    settings: Settings,
    node_dir: DataDir,
    answer: JoinAnswer,
    *,
    token_id: str = "",
    awaits_first_start: bool = False,
) -> None:
    """Store the credentials and the membership that the cluster sent."""
    if answer.ca_with_key:
        store_ca(node_dir, SecretVault(answer.secret), answer.ca_with_key)
    if answer.secret and settings.secret_file is None:
        node_dir.store_cluster_secret(answer.secret)
    node_dir.store_worker_key(answer.worker_key)
    if answer.certificate_authority:
        node_dir.store_ca_certificate(answer.certificate_authority)
    node_dir.store_cluster_record(
        ClusterRecord(
            cluster_id=answer.cluster_id,
            role=answer.role,
            members=answer.members,
            urls=answer.urls,
            join_token_id=token_id,
            awaits_first_start=awaits_first_start,
        )
    )


async def ask_to_join(
    settings: Settings,
    record: ClusterRecord,
    clock: Clock,
    secret: bytes | None,
    *,
    defaults: JoinDefaults | None = None,
) -> JoinAnswer:
    """Request admission to the cluster without storing anything. Raises ConfigError."""
    token = settings.read_join_token()
    if secret is None and not token:
        raise ConfigError(
            "cannot join a cluster without a join token or the cluster secret",
            hint="Run `croncord cluster join-token` on a member, then pass the token in CRONCORD_JOIN_TOKEN or with "
            "--join-token-file.",
        )
    if secret and token:
        log.warning(
            "joining with the cluster secret; the join token, with its labels and reservation, is not used"
        )
    is_worker = settings.role == "worker"  # workers accept no connections
    request = JoinRequest(
        name=settings.name,
        http="" if is_worker else settings.http_url,
        raft="" if is_worker else settings.raft_address,
        tls_auto=settings.tls_auto,
        role=settings.role,
        version=__version__,
        level=LEVEL,
    )
    if defaults:
        request = msgspec.structs.replace(
            request,
            accepts_worker_role=settings.role == "auto",
            inherits_role=defaults.has_no_role,
            was_worker=defaults.was_worker,
        )
    urls = settings.join or record.urls
    joiner = Joiner(urls, request, clock=clock, token="" if secret else token, secret=secret or b"")
    return await joiner.run()


def identity_of(settings: Settings) -> NodeIdentity:
    """Return the identity to store in the data directory for this start."""
    return NodeIdentity(
        name=settings.name,
        http=settings.http,
        raft=settings.raft,
        advertise_http=settings.advertise_http,
        advertise_raft=settings.advertise_raft,
    )


def make_replica(
    settings: Settings,
    place: ReplicaSetup,
    tls: NodeTls | None,
    *,
    on_failure: Callable[[CronCordError], None],
    before_snapshot: Callable[[], Awaitable[None]],
    make_room: Callable[[], bool],
) -> RaftReplica:
    """Create this node's replica without starting it."""
    return RaftReplica(
        name=settings.name,
        listen=settings.raft,
        advertise=settings.raft_address,
        members=place.members,
        data_dir=settings.data_dir,
        secret=place.secret,
        accepted=place.accepted,
        tls=tls,
        joins_as=place.role,
        on_failure=on_failure,
        before_snapshot=before_snapshot,
        make_room=make_room,
        instance=instance_id(settings.data_dir),
        cluster_id=place.cluster_id,
    )


def _is_unused(state: ClusterState) -> bool:
    """Whether the state has only what a node creates by itself when it founds a cluster."""
    filled = {name for name, table in state.tables().items() if table}
    return (
        filled <= _FOUNDING_TABLES
        and len(state.nodes) <= 1
        and set(state.tokens) <= {"bootstrap"}
        and state.notify_rule == NotifySettings(public_url=state.notify_rule.public_url)
    )


class MembershipWatch:
    """Keeps the cluster record on disk up to date, and detects that this node must leave or rejoin."""

    def __init__(
        self,
        *,
        name: str,
        replica: RaftReplica,
        node_dir: DataDir,
        clock: Clock,
        on_removed: Callable[[], None],
        on_rejoin: Callable[[], None],
        pod_uid: str = "",
    ) -> None:
        """One of the callbacks is called once, after the data directory is marked accordingly."""
        self._on_rejoin = on_rejoin
        self._name = name
        self._pod_uid = pod_uid
        self._replica = replica
        self._standing = node_dir
        self._clock = clock
        self._on_removed = on_removed
        self._has_left = False
        self._stored: tuple[int, tuple[str, ...]] = (0, ())

    def start(self) -> None:
        """Subscribe to changes and check the current state."""
        self._replica.on_status_change(lambda _status: self._check())
        self._replica.subscribe(self._on_applied)
        self._check()

    def _on_applied(self, *_applied: object) -> None:
        if self._replica.state.nodes.digest != self._stored[0]:
            self._check()

    def _check(self) -> None:
        if self._has_left:
            return
        status = self._replica.status()
        state = self._replica.state
        if status.is_expelled:
            self._has_left = True
            self._standing.leave(
                name=self._name, at=self._clock.now(), pod_uid=self._pod_uid, disk=status.disk
            )
            self._on_removed()
            return
        if (leader := status.superseded_by) is not None and _is_unused(state):
            self._has_left = True
            self._standing.store_cluster_record(
                ClusterRecord(
                    role="auto",
                    members={leader.name: leader.address},
                    awaits_first_start=True,
                    replaces_history=True,
                )
            )
            self._on_rejoin()
            return
        current = (state.nodes.digest, status.members)
        if current == self._stored or not state.cluster_id:
            return
        self._stored = current
        others = [state.nodes[name] for name in members_of(state) if name != self._name]
        self._standing.store_cluster_record(
            msgspec.structs.replace(
                self._standing.record(),
                cluster_id=state.cluster_id,
                members={node.name: node.raft for node in others if not node.joining},
                urls=tuple(node.http for node in others if not node.joining),
            )
        )
