"""Checks of a member's data directory before the node writes to it.

Only a directory for which `DataDir.had_state` is false may create a cluster or a cluster secret.
"""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from croncord.clock import Clock
from croncord.config.last_failure import clear_failure, record_failure
from croncord.config.settings import Settings
from croncord.daemon.data_dir import DataDir, check_worker_files, cluster_secret
from croncord.daemon.joining import is_cluster_ready
from croncord.daemon.recovery.advice import Advice
from croncord.daemon.stored_ca import encrypted_ca, has_ca
from croncord.domain.backup_format import CA_SECRET_NAME
from croncord.domain.workers import WORKER_KEY_SEAL
from croncord.errors import ConfigError, StoreError
from croncord.node.vault import SecretVault
from croncord.protocol.vitals import NodeProblem
from croncord.raft.journal import RaftDamaged, TailLost
from croncord.raft.membership import check_files
from croncord.state.notifications.cluster_problems import problem_of_node
from croncord.state.port import Replica
from croncord.state.secrets import sealed_values
from croncord.state.state import ClusterState

log = logging.getLogger(__name__)

POLL_SECONDS: Final = 1.0
REMINDER_SECONDS: Final = 300.0
SECRET_CHECK_SECONDS: Final = 10.0
_UNREADABLE_SECRETS: Final = NodeProblem(
    name="the cluster secret",
    summary="cannot decrypt some stored secrets",
    detail="Runs and channels that need them fail. Restart the node with the previous cluster secret "
    "in --accept-secret-file, and re-encrypt them. If it is lost, set the values again that the "
    "command lists.",
    advice="croncord secret reseal",
)
_STORES: Final = {"ledger": "run history", "audit": "audit log", "logs/index": "run logs"}


def check_essential_files(settings: Settings, advice: Advice) -> None:
    """Raise ConfigError if a used directory lacks something that no other member will provide.

    Only reads, so the node may be running.
    """
    node_dir = DataDir(settings.data_dir)
    node_dir.check_not_removed()
    check_worker_files(settings, node_dir)
    if not node_dir.had_state:
        return
    if node_dir.has_lost_journal and not _member_urls(settings, node_dir):
        raise ConfigError(_lost_journal(node_dir), hint=advice.for_lost_state())
    if node_dir.has_lost_journal and settings.read_join_token():
        return  # the cluster sends the credentials
    secret = cluster_secret(settings, node_dir)
    if secret is None:
        raise ConfigError(
            f"this node has data, but was started without the cluster secret: {node_dir.secret_file} is "
            "missing or truncated",
            hint=advice.for_lost_secret(),
        )
    is_stored = settings.secret_file in (None, node_dir.secret_file)
    # During a rotation, the new secret may be shorter on purpose.
    if is_stored and node_dir.has_truncated_secret and not settings.read_accepted_secrets():
        raise ConfigError(
            f"the cluster secret in {node_dir.secret_file} is truncated",
            hint=f"{advice.for_lost_secret()} If you changed it on purpose, end it with a line break.",
        )
    if advice.is_alone and _needs_stored_ca(settings, node_dir):
        vault = SecretVault(secret, accepted=settings.read_accepted_secrets())
        try:
            vault.open(CA_SECRET_NAME, encrypted_ca(node_dir))
        except StoreError:
            path = node_dir.encrypted_ca_file
            if has_ca(node_dir):
                message = (
                    f"tls_auto: cannot decrypt the CA in {path} with this node's cluster secret"
                )
            else:
                message = f"tls_auto: the cluster's CA, {path}, is missing"
            raise ConfigError(message, hint=advice.for_lost_ca()) from None


def _needs_stored_ca(settings: Settings, node_dir: DataDir) -> bool:
    if not settings.tls_auto or settings.tls_ca_key or (node_dir.tls_dir / "ca.key").exists():
        return False
    # A restore with a new secret leaves the old certificate, and the first start creates a CA.
    return node_dir.authority_file.exists() and node_dir.registered_file.exists()


def check_stopped_member(settings: Settings, advice: Advice) -> None:
    """Check all files, and report what the node can do without. Raises ConfigError, StoreError."""
    check_essential_files(settings, advice)
    node_dir = DataDir(settings.data_dir)
    if not node_dir.had_state:
        if not node_dir.has_journal and advice.is_alone and advice.has_backup:
            log.warning(
                "creating an empty cluster, although this node has backups. %s", advice.restore()
            )
        return
    if not node_dir.has_lost_journal:
        check_files(settings.data_dir)
        node_dir.rebuild_record()
    for name, contents in _STORES.items():
        if not (settings.data_dir / name).exists():
            log.warning(
                "%s is missing, so this node has lost its %s; it copies what other members have",
                settings.data_dir / name,
                contents,
            )


@contextmanager
def explaining_damage(advice: Advice, clock: Clock) -> Iterator[None]:
    """Turn corrupted Raft data into a ConfigError, because a restart does not help."""
    try:
        yield
    except RaftDamaged as error:
        if isinstance(error, TailLost) and advice.is_alone:
            raise ConfigError(error.message, hint=advice.for_lost_tail()) from error
        raise ConfigError(error.message, hint=advice.for_corrupted_state(clock.now())) from error


async def wait_for_intact_members(settings: Settings, advice: Advice, clock: Clock) -> None:
    """Wait until the cluster can refill this node.

    Raft must not start earlier: if every member were empty, they would create a new cluster.
    """
    node_dir = DataDir(settings.data_dir)
    urls = _member_urls(settings, node_dir)
    remind_at = clock.monotonic()
    while not await is_cluster_ready(urls, node_dir.record().cluster_id):
        if clock.monotonic() >= remind_at:
            remind_at = clock.monotonic() + REMINDER_SECONDS
            error = ConfigError(
                f"{_lost_journal(node_dir)}, and no other member of its cluster is ready",
                hint="This node waits, and copies the data as soon as the other members have a quorum. "
                + advice.for_lost_state(),
            )
            record_failure(settings.data_dir, error, clock.now(), is_waiting=True)
            log.error("%s. %s", error.message, error.hint)
        await clock.sleep(POLL_SECONDS)
    clear_failure(settings.data_dir)
    log.warning("%s; copying the data from the other members", _lost_journal(node_dir))


def report_unreadable_secrets(state: ClusterState, vault: SecretVault) -> None:
    """Log an error if the cluster secret is not the one that encrypted the stored values."""
    if count := sum(not vault.opens(value.key_id) for value in sealed_values(state)):
        log.error(
            "this node's cluster secret cannot decrypt %d of the stored secrets and keys; if its file "
            "was damaged or replaced, put the original back and restart the node",
            count,
        )


class SecretCheck:
    """Reports stored secrets that this member cannot decrypt. Worker keys have their own check."""

    def __init__(self, replica: Replica, vault: SecretVault, clock: Clock) -> None:
        self._replica = replica
        self._vault = vault
        self._clock = clock
        self._due = clock.monotonic()
        self._is_failing = False

    def problems(self, *, is_caught_up: bool) -> dict[str, NodeProblem]:
        state = self._replica.state
        if not is_caught_up:  # its state may be from before a rotation
            self._is_failing = bool(problem_of_node(state, "secret", self._replica.status().name))
        elif self._clock.monotonic() >= self._due:
            self._due = self._clock.monotonic() + SECRET_CHECK_SECONDS
            self._is_failing = not all(
                self._vault.opens(it.key_id) or it.name.startswith(WORKER_KEY_SEAL)
                for it in sealed_values(state)
            )
        return {"secret": _UNREADABLE_SECRETS} if self._is_failing else {}


def _lost_journal(node_dir: DataDir) -> str:
    return f"this node has lost its Raft data: the journal in {node_dir.journal_dir} is missing or empty"


def _member_urls(settings: Settings, node_dir: DataDir) -> list[str]:
    peers = (peer.http for peer in settings.peers if peer.name != settings.name)
    return list(dict.fromkeys((*node_dir.record().urls, *settings.join, *peers)))
