"""What the data directory remembers of the node's place in a cluster, besides the journal.

cluster.secret   the cluster secret, made here or received on joining (mode 0600)
worker.key       the key of a worker, which has it instead of the cluster secret (mode 0600)
cluster-ca.pem   the authority of the nodes' certificates, received on joining
tls/             the CA and the certificate of a member with `tls_auto`
node.json        who this node is: its name and addresses
cluster.json     the other nodes as last known, so that a restart needs no --join
removed.json     this node was removed; its disk must never take part again
restoring        a restore from a backup has begun here and not ended
"""

import contextlib
import logging
import os
import secrets
import shutil
import sys
from collections.abc import Mapping
from datetime import datetime
from pathlib import Path
from typing import Final, NoReturn

import msgspec

from croncord.config.node_identity import KnownPlace, NodeIdentity, unknown_place
from croncord.config.settings import Settings, read_secret
from croncord.domain.jobs.schedule_preview import iso_utc
from croncord.domain.model import Instant, Node, NodeRole
from croncord.errors import ConfigError, NodeRemoved, StoreError
from croncord.protocol.worker import OwnKey
from croncord.text.os_errors import os_error_text

log = logging.getLogger(__name__)

RESTORING: Final = "restoring"
_OF_MEMBERS: Final = (
    "raft",
    "reserve",
    "logs",
    "ledger",
    "audit",
    "age",
    "introduced",
    "admin.token",
    "address",
    "tls",
)
"""What only a member keeps."""
_SIGNS_OF_USE: Final = ("raft", "cluster.json", "removed.json", "cluster.secret")
_OTHER_FILES: Final = (
    "runs",
    "agent.journal",
    "worker.key",
    "ca.pem",
    "cluster-ca.pem",
    "node.json",
    RESTORING,
)


class ClusterRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The cluster, as this node last knew it."""

    cluster_id: str = ""
    role: NodeRole | None = None
    """What this node was let in as; None when nobody had to let it in."""
    members: dict[str, str] = {}
    """Raft addresses of the other nodes."""
    urls: tuple[str, ...] = ()
    """Their web addresses."""
    disk: str = ""
    """Names this directory if it is a worker's, or is to be; that of a member has one in its journal."""
    joins_anew: bool = False
    """Whether it was a worker's and is to be a member's: it founds nothing, whatever the settings say."""
    worker_disk: str = ""
    """The `disk` that it had as a worker, so that it can stay one if it is not admitted as a member."""
    join_token_id: str = ""
    """The ID of the token that admitted this node, by which `croncord join` recognizes a repetition."""
    awaits_first_start: bool = False
    """Whether `croncord join` had this node admitted, so that its first start need not ask again."""
    lost: tuple[str, ...] = ()
    """Nodes that a person gave up when this one was told to go on alone; still to be removed."""


class RemovalNote(msgspec.Struct, frozen=True, kw_only=True):
    """When this node learned that it was removed."""

    name: str
    cluster_id: str
    at: Instant


def removal_of(name: str) -> str:
    """Return what a node says that was removed."""
    return (
        f"{name} was removed from the cluster. It has deleted its credentials and is shutting down. "
        "Scripts that are already running on this host keep running."
    )


class DataDir:
    """Reads and writes those files."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self.secret_file = data_dir / "cluster.secret"
        self._key_file = data_dir / "worker.key"
        self.authority_file = data_dir / "cluster-ca.pem"
        self.tls_dir = data_dir / "tls"
        self._identity_file = data_dir / "node.json"
        self._record_file = data_dir / "cluster.json"
        self._removed_file = data_dir / "removed.json"

    @property
    def has_journal(self) -> bool:
        """Whether this node has taken part in a cluster, if only its own."""
        return (self._data_dir / "raft" / "journal").exists()

    def check_not_removed(self) -> None:
        """Raise NodeRemoved on the disk of a node that was removed, ConfigError when half restored."""
        if (self._data_dir / RESTORING).exists():
            raise ConfigError(
                f"a restore was interrupted, so the data in {self._data_dir} is incomplete",
                hint="Run `croncord cluster restore` again with the same options.",
            )
        try:
            note = msgspec.json.decode(self._removed_file.read_bytes(), type=RemovalNote)
        except FileNotFoundError:
            return
        except msgspec.MsgspecError as error:
            raise ConfigError(f"{self._removed_file}: {error}") from None
        raise NodeRemoved(
            f"{note.name} was removed from its cluster (recorded on {iso_utc(note.at)}) and cannot rejoin with this "
            "data directory",
            hint=f"To join as a new node, move {self._data_dir} away, run `croncord cluster join-token` on a member, "
            "and start this node with --join.",
        )

    def secret(self) -> bytes | None:
        """Return the secret in the data directory."""
        try:
            return self.secret_file.read_bytes().strip()
        except FileNotFoundError:
            return None

    def make_secret(self) -> bytes:
        """Return the secret in the data directory, made on first use."""
        known = self.secret()
        if known is None:
            known = secrets.token_urlsafe(32).encode()
            self.keep_secret(known)
        return known

    def keep_secret(self, secret: bytes) -> None:
        """Store the cluster secret, durably and for this user only."""
        write_private(self.secret_file, secret + b"\n")

    def worker_key(self) -> OwnKey | None:
        """Return the worker's own key. Raises ConfigError."""
        try:
            return msgspec.json.decode(self._key_file.read_bytes(), type=OwnKey)
        except FileNotFoundError:
            return None
        except (OSError, msgspec.MsgspecError) as error:
            raise ConfigError(
                f"{self._key_file}: {error}",
                hint=f"If the file is damaged, move {self._data_dir} away and join with a new join token.",
            ) from None

    def keep_worker_key(self, key: OwnKey | None) -> None:
        """Store the worker's own key durably, or delete it."""
        if key is None:
            self._key_file.unlink(missing_ok=True)
        else:
            write_private(self._key_file, msgspec.json.encode(key))

    def keep_authority(self, pem: str) -> None:
        """Store the authority that the cluster told of."""
        write_private(self.authority_file, pem.encode())

    def record(self) -> ClusterRecord:
        """Return what is known of the cluster; an empty record on a node that was always alone."""
        try:
            return msgspec.json.decode(self._record_file.read_bytes(), type=ClusterRecord)
        except FileNotFoundError:
            return ClusterRecord()
        except msgspec.MsgspecError as error:
            raise ConfigError(f"{self._record_file}: {error}") from None

    def keep_record(self, record: ClusterRecord) -> None:
        """Store what is known of the cluster, if it is new."""
        if record != self.record():
            write_private(self._record_file, msgspec.json.format(msgspec.json.encode(record)))

    def place(self) -> KnownPlace:
        """Return who this node is and where its cluster is, as far as the directory tells.

        A directory that an older release wrote has no name of its own in it; what was agreed there
        tells whose it is.
        """
        try:
            identity = msgspec.json.decode(self._identity_file.read_bytes(), type=NodeIdentity)
        except FileNotFoundError:
            identity = NodeIdentity(name=self._agreed_name())
        except NotADirectoryError:  # the start says so of the directory itself
            return unknown_place(self._data_dir)
        except OSError as error:
            raise ConfigError(
                f"{self._identity_file}: {os_error_text(error)}",
                hint="Run this command as the user that runs the node.",
            ) from None
        except msgspec.MsgspecError as error:
            raise ConfigError(f"{self._identity_file}: {error}") from None
        return KnownPlace(identity, self.record().urls)

    def _agreed_name(self) -> str:
        if not self.has_journal:
            return ""
        from croncord.raft.membership import owner_of  # noqa: PLC0415  # a worker has no use for it

        try:
            return owner_of(self._data_dir)
        except (StoreError, ValueError) as error:
            # The start itself says what is wrong with the disk, or that a newer release wrote it; a
            # node that runs needs no name here.
            log.debug("cannot read the node name from %s: %s", self._data_dir, error)
            return ""

    def keep_identity(self, identity: NodeIdentity) -> None:
        """Store who this node is, if it is new."""
        content = msgspec.json.format(msgspec.json.encode(identity))
        if not self._identity_file.exists() or self._identity_file.read_bytes() != content:
            write_private(self._identity_file, content)

    def settle(self, node: Node | None) -> None:
        """Forget what was still to be done, when the cluster knows the node that is in it as `node`."""
        record = self.record()
        is_told = node is not None and node.role == "worker"  # the voters have yet to let go of it
        disk = record.disk if is_told else ""
        self.keep_record(msgspec.structs.replace(record, lost=(), disk=disk))

    def become_members(self) -> None:
        """Note that this is a worker's directory no more: whoever starts in it asks to be let in."""
        record = self.record()
        self.keep_record(
            msgspec.structs.replace(
                record, role=None, disk="", joins_anew=True, worker_disk=record.disk
            )
        )

    def stay_worker(self) -> None:
        """Undo `become_members`, if the cluster has not admitted the node as a member since."""
        record = self.record()
        if record.joins_anew and record.worker_disk and self._key_file.exists():
            self.keep_record(
                msgspec.structs.replace(
                    record, role="worker", disk=record.worker_disk, joins_anew=False, worker_disk=""
                )
            )

    def deregister(self) -> None:
        """Forget the identity of an ephemeral worker, so that its next start joins again."""
        record = self.record()
        self.keep_record(
            ClusterRecord(cluster_id=record.cluster_id, urls=record.urls, joins_anew=True)
        )
        self.keep_worker_key(None)

    @property
    def is_workers(self) -> bool:
        """Whether this is a worker's directory."""
        return self.record().role == "worker"

    def drop_what_members_keep(self) -> None:
        """Delete the stores of a member in a directory that has become a worker's."""
        if not self.is_workers:
            return
        for path in (self._data_dir / name for name in _OF_MEMBERS):
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink(missing_ok=True)

    @property
    def was_used(self) -> bool:
        """Whether the directory holds data or credentials of any cluster."""
        return any((self._data_dir / name).exists() for name in _SIGNS_OF_USE)

    def move_aside(self, at: datetime) -> Path:
        """Move the node's files into a new subdirectory, which is returned. Other files stay."""
        target = self._data_dir / f"replaced-{at:%Y%m%dT%H%M%S.%fZ}"
        target.mkdir(mode=0o700)
        # In this order the directory still counts as used if the move is interrupted.
        others = [name for name in (*_OF_MEMBERS, *_OTHER_FILES) if name not in _SIGNS_OF_USE]
        for name in (*others, *_SIGNS_OF_USE):
            with contextlib.suppress(FileNotFoundError):
                (self._data_dir / name).rename(target / name)
        return target

    def leave(self, *, name: str, at: datetime) -> None:
        """Note that this node was removed, and forget the cluster secret; or that it is a worker now."""
        record = self.record()
        if record.disk and record.role != "worker":
            self.keep_record(msgspec.structs.replace(record, role="worker"))
            return
        note = RemovalNote(name=name, cluster_id=record.cluster_id, at=at)
        write_private(self._removed_file, msgspec.json.encode(note))
        for path in (self.secret_file, self._key_file, self.authority_file, self._record_file):
            with contextlib.suppress(FileNotFoundError):
                path.unlink()
        with contextlib.suppress(FileNotFoundError):
            shutil.rmtree(self.tls_dir)


def cluster_secret(settings: Settings, standing: DataDir) -> bytes | None:
    """Return the configured cluster secret, or else the stored one. Raises ConfigError."""
    return read_secret(settings.secret_file) if settings.secret_file else standing.secret()


def place_of(data_dir: Path) -> KnownPlace:
    """Return what a data directory tells of its node, for `load_settings`."""
    return DataDir(data_dir).place()


def start_anew(environment: Mapping[str, str]) -> NoReturn:
    """Have this program begin again in this process, as the data directory has it by now."""
    command = [sys.executable, *sys.orig_argv[1:]]
    os.execve(sys.executable, command, environment)  # noqa: S606  # itself


def write_private(
    path: Path, content: bytes, *, owner: tuple[int, int] | None = None, mode: int | None = None
) -> None:
    """Replace a file as a whole and durably. Without `mode`, only its owner can read it.

    `owner` is a user ID and a group ID, and applies only if root writes the file.
    """
    aside = path.with_name(f".{path.name}.new")
    with contextlib.suppress(FileNotFoundError):
        aside.unlink()
    descriptor = os.open(aside, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with os.fdopen(descriptor, "wb") as file:
        if owner is not None and os.geteuid() == 0:
            os.fchown(descriptor, *owner)
        if mode is not None:
            os.fchmod(descriptor, mode)
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    aside.replace(path)
    directory = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)
