"""Node bootstrap: the data directory, initial tokens and registration in the cluster."""

import asyncio
import contextlib
import errno
import fcntl
import hashlib
import logging
import os
import secrets
import stat
from collections.abc import Sequence
from pathlib import Path
from typing import Literal, TextIO

import msgspec

from croncord import __version__
from croncord.clock import Clock, to_milliseconds
from croncord.config.settings import Settings, read_token
from croncord.daemon.data_dir import DataDir, read_credential
from croncord.domain.auth.credentials import Token
from croncord.domain.feature_level import LEVEL
from croncord.domain.node_model import Node, NodeRole
from croncord.domain.workers import as_admitted
from croncord.errors import ConfigError, NoLeader, OutcomeUnknown, StartBlocked
from croncord.net.addresses import listen_hosts, split_address
from croncord.schedule import tzdata_version
from croncord.state.auth.tokens import PutToken
from croncord.state.cluster.awaited import BY_RECOVER
from croncord.state.cluster.nodes import PutNode, RemoveNode
from croncord.state.cluster.settings import InitCluster
from croncord.state.command import Command
from croncord.state.notifications.channels import SetPublicUrl
from croncord.state.port import Replica
from croncord.storage.file_modes import is_own_group, is_shared_by_group
from croncord.storage.private_file import write_private
from croncord.text.os_errors import cannot_listen, os_error_text

_OTHERS_READ_OR_WRITE = 0o066
_FOR_OTHERS = "runs"
"""Scripts that run as another user must traverse this directory, but cannot list it."""
_DISK_FAULTS = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EIO, errno.ESTALE})
RETRY_SECONDS = 0.5

_log = logging.getLogger(__name__)


def prepare_data_dir(path: Path) -> TextIO:
    """Create the data directory, accessible only to its owner, and lock it.

    In an existing directory, the node's own files are made private too. Returns the lock file,
    which is released when the process exits. Raises ConfigError if another node uses the directory
    or it is not writable.
    """
    try:
        path.mkdir(mode=0o700, parents=True, exist_ok=True)
        if not (path / "lock").exists():  # `instance_timer` reads its age
            (path / "lock").touch(mode=0o600)
        lock = (path / "lock").open("a+", encoding="ascii")
    except OSError as error:
        kind = StartBlocked if error.errno in _DISK_FAULTS else ConfigError
        raise kind(
            f"data_dir: {path}: {os_error_text(error)}",
            hint="Choose another directory with --data-dir.",
        ) from None
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        lock.close()
        raise StartBlocked(
            f"data_dir: {path} is in use by another running node",
            hint="Stop that node (`systemctl stop croncord`, if it is the service). A second node needs a "
            "different --data-dir, --http and --raft.",
        ) from None
    _restrict_permissions(path)
    return lock


async def check_addresses(settings: Settings) -> None:
    """Raise ConfigError if a new node cannot bind its addresses.

    A later failure would leave a Raft log behind, which fixes the node's name.
    """
    if DataDir(settings.data_dir).has_journal:
        return
    addresses: tuple[tuple[Literal["http", "raft"], str], ...]
    addresses = (("http", settings.http), ("raft", settings.raft))
    loop = asyncio.get_running_loop()
    for setting, address in addresses:
        host, port = split_address(address, setting)
        try:
            server = await loop.create_server(asyncio.Protocol, listen_hosts(host), port)
        except OSError as error:
            raise cannot_listen(setting, address, error) from None
        server.close()


def _restrict_permissions(data_dir: Path) -> None:
    """Remove other users' access to the entries of the data directory.

    Kubernetes gives such access to the pod's `fsGroup` at each mount, and an old directory can have it.
    """
    _check_directory_mode(data_dir)
    for entry in data_dir.iterdir():
        if entry.name != _FOR_OTHERS:
            _limit_mode(entry, 0o700)
        elif entry.is_dir() and entry.stat().st_mode & stat.S_IWGRP:
            for directory in (entry, *entry.iterdir()):
                _limit_mode(directory, 0o711 if directory.lstat().st_mode & 0o001 else 0o700)


def _limit_mode(path: Path, allowed: int) -> None:
    status = path.lstat()
    is_open = status.st_mode & 0o077 & ~allowed
    if is_open and status.st_uid == os.geteuid() and not path.is_symlink():
        path.chmod(status.st_mode & allowed)


def _check_directory_mode(data_dir: Path) -> None:
    """Warn if other users have access to the data directory itself, which is the operator's."""
    status = data_dir.stat()
    has_fs_group = status.st_mode & stat.S_ISGID and is_own_group(status.st_gid)
    if has_fs_group and "KUBERNETES_SERVICE_HOST" in os.environ:
        # Only the pod sees the volume. An emptyDir has mode 777, which only root can change, and
        # only root runs jobs as other users.
        _limit_mode(data_dir, stat.S_ISGID | 0o771)
        return
    # The container image gives the directory to root's group.
    trusted = stat.S_IRWXG if status.st_gid == 0 or is_shared_by_group(status) else 0
    if status.st_mode & _OTHERS_READ_OR_WRITE & ~trusted:
        _log.warning(
            "the data directory %s is accessible to other users on this host (mode %o); "
            "restrict it with `chmod 700 %s`",
            data_dir,
            status.st_mode & 0o777,
            data_dir,
        )


def admin_token(data_dir: Path) -> str:
    """Return the node's admin token (DATA_DIR/admin.token, mode 0600), creating it if needed.

    An empty or truncated file is replaced.
    """
    path = data_dir / "admin.token"
    if stored := read_credential(path):
        return stored.decode("ascii")
    token = secrets.token_urlsafe(32)
    write_private(path, f"{token}\n".encode())
    return token


def write_address_file(data_dir: Path, url: str) -> None:
    """Write the node's URL to DATA_DIR/address for the local CLI."""
    path = data_dir / "address"
    path.touch(mode=0o600)
    path.write_text(url + "\n", encoding="utf-8")


def bootstrap_token(path: Path) -> str:
    """Read the token of `--bootstrap-token-file`. Raises ConfigError."""
    return read_token(path, "bootstrap_token_file")


def sha256(token: str) -> str:
    """Return the digest under which a token is stored."""
    return hashlib.sha256(token.encode()).hexdigest()


class NodeRegistration:
    """Registers this node in the replicated state as soon as the cluster has a quorum."""

    def __init__(
        self,
        *,
        settings: Settings,
        replica: Replica,
        clock: Clock,
        first_token: str | None,
        role: NodeRole | None = None,
        lost: Sequence[str] = (),
        boot: str = "",
    ) -> None:
        """`lost` lists nodes that an admin declared permanently lost.

        `boot` is the host's boot ID.
        """
        self._boot = boot
        self._role = role or settings.role
        self._lost = lost
        self._settings = settings
        self._replica = replica
        self._clock = clock
        self._first_token = first_token

    async def run(self) -> bool:
        """Propose until committed, and return whether this is the data directory's first time.

        The bootstrap token is proposed only the first time, so that a revoked one stays revoked.
        """
        marker = DataDir(self._settings.data_dir).registered_file
        is_first_time = not marker.exists()
        while True:
            try:
                await self._replica.barrier()
                if not self._replica.status().is_settled:
                    # A voter with a wiped disk must wait until it counts toward the quorum.
                    await self._clock.sleep(RETRY_SECONDS)
                    continue
                for command in self._commands(is_first_time=is_first_time):
                    await self._replica.propose(command)
            except (NoLeader, OutcomeUnknown):
                # There is no quorum yet. All these commands are idempotent.
                await self._clock.sleep(RETRY_SECONDS)
            else:
                marker.touch(mode=0o600)
                return is_first_time

    def _commands(self, *, is_first_time: bool) -> list[Command]:
        now = self._clock.now()
        by = f"node:{self._settings.name}"
        state = self._replica.state
        found: list[Command] = []
        if not state.cluster_id:
            found.append(
                InitCluster(
                    at=now,
                    by=by,
                    cluster_id=secrets.token_hex(8),
                    session_key=secrets.token_bytes(32),
                )
            )
        if is_first_time and self._first_token is not None and "bootstrap" not in state.tokens:
            token = Token(
                id="bootstrap",
                name="bootstrap",
                role="admin",
                sha256=sha256(self._first_token),
                created_at=now,
                created_by=by,
            )
            found.append(PutToken(at=now, by=by, token=token))
        found += [
            RemoveNode(at=now, by=BY_RECOVER, name=name, force=True)
            for name in self._lost
            if name in state.nodes
        ]
        node = self._node()
        known = state.nodes.get(node.name)
        if known is None or not matches_stored_node(node, known):
            found.append(PutNode(at=now, by=by, node=node))
        return found

    def _node(self) -> Node:
        now = self._clock.now()
        settings = self._settings
        return Node(
            name=settings.name,
            http=settings.http_url,
            raft=settings.raft_address,
            role=self._role,
            disk=self._replica.status().disk,
            labels=settings.labels,
            version=__version__,
            level=LEVEL,
            boot=self._boot,
            tzdata=tzdata_version(),
            max_runs=settings.max_runs,
            runs_jobs=settings.run_jobs,
            capabilities=settings.capabilities,
            service_user=settings.service_user,
            joined_at=now,
            changed_at=now,
        )


async def publish_public_url(settings: Settings, replica: Replica, clock: Clock) -> None:
    """Commit the public URL as soon as the cluster has a quorum."""
    url = settings.public_url
    while url and url != replica.state.notify_rule.public_url:
        with contextlib.suppress(NoLeader, OutcomeUnknown):
            now = to_milliseconds(clock.now())
            await replica.propose(SetPublicUrl(at=now, by=f"node:{settings.name}", url=url))
            return
        await clock.sleep(RETRY_SECONDS)


_SET_BY_CLUSTER = ("up", "draining", "log_level", "log_level_until", "joined_at", "changed_at")
"""Fields that the cluster sets, rather than the node itself."""


def matches_stored_node(node: Node, known: Node) -> bool:
    """Whether the stored node record matches what the node reports."""
    state = {name: getattr(known, name) for name in _SET_BY_CLUSTER}
    if known.joining:
        return False
    reported = as_admitted(known, node)
    return msgspec.structs.replace(reported, **state) == known
