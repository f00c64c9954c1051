"""Files in the data directory that record the node's identity and cluster membership.

- cluster.secret: the cluster secret, generated here or received on joining (mode 0600)
- worker.key: a worker's key, which it has instead of the cluster secret (mode 0600)
- cluster-ca.pem: the CA certificate, received on joining
- ca.pem, address: the CA certificate if TLS is required, and the node's URL, for the local CLI
- tls/: the CA and the certificate of a member with `tls_auto`
- node.json: this node's name and addresses
- cluster.json: the last known other nodes, so that a restart needs no --join
- removed.json: marks a removed node, whose data must never rejoin the cluster
- introduced: marks a member that has registered in the replicated state
- restoring: marks an unfinished restore from a backup
"""

import contextlib
import logging
import secrets
import shlex
import shutil
from collections.abc import Iterable
from datetime import datetime
from pathlib import Path
from typing import Literal

import msgspec

from croncord.config.data_files import (
    AUTONOMOUS_FILES,
    AUTONOMOUS_REFUSED,
    AUTONOMOUS_STORE,
    HISTORY_FILES,
    JOINING,
    MEMBER_FILES,
    REMOVED,
    REPLACED_FILES,
    REPLACED_PREFIX,
    RESTORING,
    RUNS,
    SIGNS_OF_USE,
)
from croncord.config.node_identity import NodeIdentity, StoredIdentity, no_stored_identity
from croncord.config.settings import SECRET_CHARACTERS_MIN, Settings, read_secret
from croncord.domain.model import Instant
from croncord.domain.node_model import Node, NodeRole
from croncord.errors import ConfigError, NodeRemoved, StoreError
from croncord.net.addresses import is_loopback, split_address
from croncord.node.shim.order import read_order
from croncord.protocol.join import OwnKey
from croncord.storage.lock_table import has_data
from croncord.storage.private_file import write_private
from croncord.text.os_errors import os_error_text
from croncord.text.timestamps import iso_utc

log = logging.getLogger(__name__)


class ClusterRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The last known cluster membership, stored in cluster.json."""

    cluster_id: str = ""
    role: NodeRole | None = None
    """The role that this node was admitted with; None if it did not join an existing cluster."""
    members: dict[str, str] = {}
    """Raft addresses of the other nodes."""
    urls: tuple[str, ...] = ()
    """HTTP URLs of the other nodes."""
    disk: str = ""
    """Disk ID of a current or future worker. A member's disk ID is in its Raft log."""
    joins_anew: bool = False
    """Whether a former worker must join again. It never creates a cluster, whatever its
    settings."""
    worker_disk: str = ""
    """Its former `disk`, so that it can remain a worker if it is not admitted as a member."""
    worker_name: str = ""
    """A copy of the name in node.json. A member has one in its Raft data."""
    join_token_id: str = ""
    """ID of the token that admitted this node; lets `croncord join` detect a repeated call."""
    awaits_first_start: bool = False
    """Whether `croncord join` already got the node admitted, so its first start need not ask."""
    lost: tuple[str, ...] = ()
    """Nodes that `croncord cluster recover` abandoned and that still have to be removed."""
    replaces_history: bool = False
    """Whether the next start moves this node's own cluster aside, to rejoin that of `members`."""
    secret_length: int = 0
    """Of the cluster secret at the last successful start."""


class RemovalNote(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of removed.json; `at` is when this node learned of its removal."""

    name: str
    cluster_id: str
    at: Instant
    pod_uid: str = ""
    disk: str = ""
    """Of a member with autonomous jobs, until the cluster at `urls` says that they must stop."""
    urls: tuple[str, ...] = ()
    is_awaited: bool = False
    """Whether the cluster has said that they may continue, as after `cluster recover`."""


def removal_message(name: str) -> str:
    """Return the message that a removed node prints."""
    return (
        f"{name} was removed from the cluster. It has deleted its credentials and is shutting down. "
        "Scripts that are already running on this host keep running."
    )


class DataDir:
    """Access to the identity and membership files in a data directory."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self.secret_file = data_dir / "cluster.secret"
        self._key_file = data_dir / "worker.key"
        self.authority_file = data_dir / "cluster-ca.pem"
        self.tls_dir = data_dir / "tls"
        self.encrypted_ca_file = self.tls_dir / "ca.encrypted"
        self.certificate_file = self.tls_dir / "node.pem"
        self.journal_dir = data_dir / "raft" / "journal"
        self.registered_file = data_dir / "introduced"
        self._identity_file = data_dir / "node.json"
        self._record_file = data_dir / "cluster.json"
        self._removed_file = data_dir / REMOVED

    @property
    def has_journal(self) -> bool:
        """Whether this node has been a member of a cluster, even a single-node one."""
        return self.journal_dir.exists()

    @property
    def had_state(self) -> bool:
        """Whether this member has held its cluster's state, so that a missing file means damage.

        Each sign is written after the journal and the secret, so an interrupted first start has none.
        A directory without `raft/snapshot`, `introduced` and `cluster.json` counts as new.
        """
        record = self.record()
        if record.role == "worker" or record.joins_anew or record.replaces_history:
            return False
        is_founder = bool(record.cluster_id) and record.role is None
        has_snapshot = self.journal_dir.with_name("snapshot").exists()
        return self.registered_file.exists() or is_founder or has_snapshot

    @property
    def has_lost_journal(self) -> bool:
        return self.had_state and not has_data(self.journal_dir)

    @property
    def has_lost_worker_record(self) -> bool:
        has_run = self._key_file.exists() and self._identity_file.exists()
        return has_run and not self._record_file.exists() and not self.has_journal

    def check_not_removed(self) -> None:
        """Raise NodeRemoved for a removed node, and ConfigError after an interrupted restore."""
        if (self._data_dir / RESTORING).exists():
            raise ConfigError(
                f"a restore was interrupted, so the data in {self._data_dir} is incomplete",
                hint="Run `croncord cluster restore` again with the same options.",
            )
        note = self.removal()
        if note is None:
            return
        if note.pod_uid:
            hint = (
                "If it should be a member again, delete its pod. The next pod joins as a new node."
            )
        else:
            hint = (
                f"To join again, run `croncord cluster join-token --name {note.name}` on a member, and the "
                "`croncord join` command that it prints on this host."
            )
        raise NodeRemoved(
            f"{note.name} was removed from its cluster (recorded on {iso_utc(note.at)}) and cannot rejoin with this "
            "data directory",
            hint=hint,
        )

    def removal(self) -> RemovalNote | None:
        """Return the record of this node's removal, if it was removed. Raises ConfigError."""
        try:
            return msgspec.json.decode(self._removed_file.read_bytes(), type=RemovalNote)
        except FileNotFoundError:
            return None
        except msgspec.MsgspecError as error:
            raise ConfigError(f"{self._removed_file}: {error}") from None

    def store_removal(self, note: RemovalNote) -> None:
        write_private(self._removed_file, msgspec.json.encode(note))

    def secret(self) -> bytes | None:
        """Return the stored cluster secret, if any."""
        return read_credential(self.secret_file)

    @property
    def has_truncated_secret(self) -> bool:
        """Whether the stored secret has become shorter, and ends without a line break."""
        is_shorter = 0 < len(self.secret() or b"") < self.record().secret_length
        return is_shorter and not self.secret_file.read_bytes().endswith(b"\n")

    def make_secret(self) -> bytes:
        """Return the stored cluster secret, generating it on first use."""
        known = self.secret()
        if known is None:
            known = new_cluster_secret()
            self.store_cluster_secret(known)
        return known

    def store_cluster_secret(self, secret: bytes) -> None:
        """Store the cluster secret durably, with mode 0600."""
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
                hint="If the file is damaged, delete it. "
                + rejoin_hint(self.place().identity.name),
            ) from None

    def store_worker_key(self, key: OwnKey | None) -> None:
        """Store the worker's own key durably, or delete it."""
        if key is None:
            self._key_file.unlink(missing_ok=True)
        else:
            write_private(self._key_file, msgspec.json.encode(key))

    def store_ca_certificate(self, pem: str) -> None:
        """Store the CA certificate that the cluster provided."""
        write_private(self.authority_file, pem.encode())

    def record(self) -> ClusterRecord:
        """Return the stored membership; empty for a node that has always run alone."""
        try:
            return msgspec.json.decode(self._record_file.read_bytes(), type=ClusterRecord)
        except FileNotFoundError:
            return ClusterRecord()
        except msgspec.MsgspecError as error:
            raise _damaged_file(self._record_file, error) from None

    def store_cluster_record(self, record: ClusterRecord) -> None:
        """Store the membership if it has changed."""
        if record != self.record():
            write_private(self._record_file, msgspec.json.format(msgspec.json.encode(record)))

    def place(self) -> StoredIdentity:
        """Return the stored node identity and cluster URLs.

        An old data directory can lack node.json. The name then comes from the replicated state.
        """
        try:
            identity = msgspec.json.decode(self._identity_file.read_bytes(), type=NodeIdentity)
        except FileNotFoundError:
            identity = NodeIdentity(name=self._from_raft_data()[0] or self.record().worker_name)
        except NotADirectoryError:  # startup reports this error for the directory itself
            return no_stored_identity(self._data_dir)
        except OSError as error:
            raise ConfigError(
                f"{self._identity_file}: {os_error_text(error)}",
                hint="Run this command as the user that runs the node.",
            ) from None
        except msgspec.MsgspecError as error:
            raise _damaged_file(self._identity_file, error) from None
        record = self._from_raft_data()[1] if self._has_lost_record else self.record()
        return StoredIdentity(identity, record.urls, self._scheme(identity))

    def _scheme(self, identity: NodeIdentity) -> Literal["", "http", "https"]:
        """Return the value of `StoredIdentity.scheme`."""
        if (self._data_dir / "ca.pem").exists():  # each start writes or deletes it
            return "https"
        address = self._data_dir / "address"
        was_plain = address.exists() and address.read_bytes().startswith(b"http:")
        # A join or a restore provides a CA. A cluster that has disabled TLS still has its old one.
        if not was_plain and (self.authority_file.exists() or self.encrypted_ca_file.exists()):
            return "https"
        if not identity.http:  # an old or damaged directory
            return "http" if was_plain else ""
        return "" if is_loopback(split_address(identity.http, "http")[0]) else "http"

    @property
    def _has_lost_record(self) -> bool:
        is_member = self.registered_file.exists() and not self._removed_file.exists()
        return is_member and not self._record_file.exists()

    def rebuild_record(self) -> None:
        """Write a member's cluster.json again if it is missing."""
        if self._has_lost_record:
            log.warning("%s is missing; rebuilding it from the Raft data", self._record_file)
            self.store_cluster_record(self._from_raft_data()[1])

    def _from_raft_data(self) -> tuple[str, ClusterRecord]:
        """Return the node's name and membership; empty if they are unknown."""
        if not self.has_journal:
            return "", ClusterRecord()
        from croncord.raft.membership import membership_of  # noqa: PLC0415  # not for workers

        try:
            stored = membership_of(self._data_dir)
        except (StoreError, ValueError) as error:
            # Startup reports a damaged disk or data from a newer release, and a running node does
            # not need the name here.
            log.debug("cannot read the node name from %s: %s", self._data_dir, error)
            return "", ClusterRecord()
        return stored.name, ClusterRecord(
            cluster_id=stored.cluster_id,
            role=stored.role if stored.role in ("voter", "observer") else None,
            members={node.name: node.raft for node in stored.other_voters},
            urls=tuple(node.http for node in stored.other_voters),
        )

    def store_identity(self, identity: NodeIdentity) -> None:
        """Store the node identity if it has changed."""
        content = msgspec.json.format(msgspec.json.encode(identity))
        if not self._identity_file.exists() or self._identity_file.read_bytes() != content:
            write_private(self._identity_file, content)

    def settle(self, node: Node | None, secret: bytes = b"") -> None:
        """Clear pending membership changes once the node is registered as `node`."""
        record = self.record()
        is_worker = node is not None and node.role == "worker"  # not yet removed from Raft
        disk = record.disk if is_worker else ""
        self.store_cluster_record(
            msgspec.structs.replace(record, lost=(), disk=disk, secret_length=len(secret))
        )

    def prepare_join_as_member(self) -> None:
        """Mark a worker's directory so that the next start joins as a member."""
        self.delete_delegations()
        record = self.record()
        self.store_cluster_record(
            msgspec.structs.replace(
                record, role=None, disk="", joins_anew=True, worker_disk=record.disk
            )
        )

    def stay_worker(self) -> None:
        """Undo `prepare_join_as_member`, if the cluster has not admitted the node as a member since."""
        record = self.record()
        if record.joins_anew and record.worker_disk and self._key_file.exists():
            self.store_cluster_record(
                msgspec.structs.replace(
                    record, role="worker", disk=record.worker_disk, joins_anew=False, worker_disk=""
                )
            )

    def deregister(self) -> None:
        """Delete the identity of an ephemeral worker, so that its next start joins again."""
        self.delete_delegations()
        record = self.record()
        self.store_cluster_record(
            ClusterRecord(cluster_id=record.cluster_id, urls=record.urls, joins_anew=True)
        )
        self.store_worker_key(None)

    @property
    def is_worker_dir(self) -> bool:
        return self.record().role == "worker"

    @property
    def needs_restart(self) -> bool:
        """Whether a member that is stopping continues as a worker, rejoins, or may keep its jobs."""
        may_keep_jobs = (note := self.removal()) is not None and bool(note.disk)
        return self.is_worker_dir or self.record().replaces_history or may_keep_jobs

    def delete_delegations(self) -> None:
        for name in AUTONOMOUS_FILES:
            (self._data_dir / name).unlink(missing_ok=True)

    def keep_autonomous_runs(self, replaced: Path) -> None:
        """Prepare the autonomous jobs for another cluster or identity, and move other runs aside.

        The node reports their runs when it has joined, and starts none until then.
        """
        mark = self._data_dir / AUTONOMOUS_REFUSED
        if mark.exists() and mark.read_bytes() != JOINING:  # the original node has the real ones
            self.delete_delegations()
        elif (self._data_dir / AUTONOMOUS_STORE).exists():
            write_private(mark, JOINING)
        for directory in (self._data_dir / RUNS).glob("*.*"):
            if directory.is_dir() and not read_order(str(directory)).get("is_local"):
                (replaced / RUNS).mkdir(mode=0o700, parents=True, exist_ok=True)
                directory.rename(replaced / RUNS / directory.name)

    def delete_member_stores(self) -> None:
        """Delete the stores of a former member that has become a worker."""
        if not self.is_worker_dir:
            return
        for path in (self._data_dir / name for name in MEMBER_FILES):
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink(missing_ok=True)

    @property
    def was_used(self) -> bool:
        """Whether the directory holds data or credentials of any cluster."""
        return any((self._data_dir / name).exists() for name in SIGNS_OF_USE)

    def move_aside(self, at: datetime) -> Path:
        """Move the node's files into a new subdirectory and return its path. Other files stay."""
        return self._move(REPLACED_FILES, at)

    def replace_history(self, at: datetime) -> Path:
        """Move the data of the node's own cluster aside. Its name and credentials stay."""
        target = self._move(HISTORY_FILES, at)
        self.store_cluster_record(msgspec.structs.replace(self.record(), replaces_history=False))
        return target

    def replaced_dir(self, at: datetime) -> Path:
        """Return the subdirectory for the data that is replaced at that time."""
        return self._data_dir / f"{REPLACED_PREFIX}{at:%Y%m%dT%H%M%S.%fZ}"

    def _move(self, names: Iterable[str], at: datetime) -> Path:
        target = self.replaced_dir(at)
        target.mkdir(mode=0o700)
        self.keep_autonomous_runs(target)
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                (self._data_dir / name).rename(target / name)
        return target

    def leave(self, *, name: str, at: datetime, pod_uid: str = "", disk: str = "") -> None:
        """Record the node's removal and delete its credentials, or record its change to a worker."""
        record = self.record()
        if record.disk and record.role != "worker":
            self.delete_delegations()
            self.store_cluster_record(msgspec.structs.replace(record, role="worker"))
            return
        note = RemovalNote(name=name, cluster_id=record.cluster_id, at=at, pod_uid=pod_uid)
        if not pod_uid and (self._data_dir / AUTONOMOUS_STORE).exists():
            note = msgspec.structs.replace(note, disk=disk, urls=record.urls)
        self.store_removal(note)
        for path in (self.secret_file, self._key_file, self.authority_file, self._record_file):
            with contextlib.suppress(FileNotFoundError):
                path.unlink()
        with contextlib.suppress(FileNotFoundError):
            shutil.rmtree(self.tls_dir)


def _damaged_file(path: Path, error: Exception) -> ConfigError:
    return ConfigError(
        f"{path} is damaged: {error}",
        hint=f"Run `rm {shlex.quote(str(path))}` and try again. A member rebuilds the file from its Raft "
        "data, and a worker says what it needs.",
    )


def rejoin_hint(name: str) -> str:
    """Return how a worker gets a new identity."""
    return (
        f"Run `croncord cluster join-token --role worker --name {name or 'NAME'}` on a member. Then run the "
        "command that it prints on this host, and add --replace-data if that is `croncord join`. In a "
        "container, pass the token in CRONCORD_JOIN_TOKEN."
    )


def check_worker_files(settings: Settings, node_dir: DataDir) -> None:
    """Raise ConfigError if a worker has lost its membership and cannot join again by itself."""
    if not node_dir.has_lost_worker_record:
        return
    has_credential = settings.read_join_token() or cluster_secret(settings, node_dir)
    if not (settings.role == "worker" and settings.join and has_credential):
        raise ConfigError(
            f"this node was a worker, but {settings.data_dir / 'cluster.json'} is missing",
            hint=rejoin_hint(settings.name),
        )


def read_credential(path: Path) -> bytes | None:
    """Return the line in a file; None if the file is missing, empty, or cut off too short to use."""
    try:
        content = path.read_bytes()
    except FileNotFoundError:
        return None
    if len(content) < SECRET_CHARACTERS_MIN and not content.endswith(b"\n"):
        return None
    return content.strip() or None


def new_cluster_secret() -> bytes:
    return secrets.token_urlsafe(32).encode()


def cluster_secret(settings: Settings, node_dir: DataDir) -> bytes | None:
    """Return the configured cluster secret, or else the stored one. Raises ConfigError."""
    return read_secret(settings.secret_file) if settings.secret_file else node_dir.secret()


def place_of(data_dir: Path) -> StoredIdentity:
    """Return the stored node identity and cluster URLs, for `load_settings`."""
    return DataDir(data_dir).place()
