"""Everything that `cluster restore` checks and decides before it changes a file.

A dry run and a restore both call `plan_restore`.
"""

import argparse
import os
import socket
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from croncord.cli.format import plural, size
from croncord.config.loading import configured_data_dir, load_settings
from croncord.config.node_identity import NodeIdentity, StoredIdentity
from croncord.config.settings import Settings, read_secret
from croncord.daemon.data_dir import DataDir, new_cluster_secret
from croncord.daemon.recovery.replacement import (
    check_empty,
    check_movable,
    check_old_data_is_in_place,
)
from croncord.daemon.setup.ownership import checked_place_of
from croncord.daemon.setup.stopped_node import config_file
from croncord.daemon.stored_ca import encrypted_ca
from croncord.domain.backup_format import CA_SECRET_NAME, Header
from croncord.domain.workers import WORKER_KEY_SEAL
from croncord.errors import ConfigError, StoreError
from croncord.node.vault import SecretVault
from croncord.raft.tail import TAIL_BYTES
from croncord.state.secrets import SealedValue, sealed_values
from croncord.state.state import ClusterState
from croncord.storage.disk_reserve import free_bytes

SETTING_OPTIONS: Final = ("data_dir", "name", "http", "raft", "peer", "secret_file")


class Backup(NamedTuple):
    """A verified backup file."""

    header: Header
    state: ClusterState
    restored_bytes: int


class Inputs(NamedTuple):
    """The settings and cluster secrets from the user's files, which only root may be able to read."""

    settings: Settings
    configured_secret: bytes | None
    old_secret: bytes | None


class Plan(NamedTuple):
    """What the restored node gets besides the backup's contents."""

    secret: bytes
    keeps_secret: bool
    """Whether `secret` is the old cluster's, or that of the replaced node."""
    reencrypted: list[SealedValue]
    are_secrets_readable: bool
    ca: str
    """Key and certificate of the CA for automatic TLS; empty if the node has to create one."""
    keeps_ca: bool
    """Whether `ca` is the one in the backup."""
    identity: NodeIdentity | None
    """The name and addresses that remain of the replaced node."""
    ca_certificate: bytes
    """The replaced node's cluster-ca.pem, which a node with its own certificate may depend on."""


def find_data_dir(args: argparse.Namespace) -> Path:
    """Return the data directory, whose files may not be in place. Raises ConfigError."""
    config = config_file(args.config, args.data_dir, os.environ)
    return configured_data_dir({"data_dir": args.data_dir}, os.environ, config)


def read_inputs(args: argparse.Namespace, backup: Backup) -> Inputs:
    """Read the files before acting as the node's user. Raises ConfigError."""
    settings = _settings(args, backup)
    old_file = args.old_secret_file
    return Inputs(
        settings,
        configured_secret=read_secret(settings.secret_file) if settings.secret_file else None,
        old_secret=read_secret(old_file, "--old-secret-file") if old_file else None,
    )


def _settings(args: argparse.Namespace, backup: Backup) -> Settings:
    """Load the settings. An unnamed new host takes the place of the member that wrote the backup."""
    nodes = backup.state.nodes
    if socket.gethostname() not in nodes and backup.header.node in nodes:
        # Peers are listed by name, and the host name is then the default, as in `croncord serve`.
        with suppress(ConfigError):
            if not (settings := _load_settings(args, backup.header.node)).peers:
                return settings
    return _load_settings(args, "")


def _load_settings(args: argparse.Namespace, default_name: str) -> Settings:
    flags = {name: getattr(args, name) for name in SETTING_OPTIONS}
    load = partial(
        load_settings,
        environment=os.environ,
        config_file=config_file(args.config, args.data_dir, os.environ),
        place_of=_nameless_place_of if args.replace_data and args.name else checked_place_of,
        default_name=default_name,
    )
    try:
        return load(flags)
    except ConfigError:
        # The settings may lack only the secret that the restore is about to store. Other errors recur.
        return msgspec.structs.replace(load(flags | {"secret_file": os.devnull}), secret_file=None)


def _nameless_place_of(data_dir: Path) -> StoredIdentity:
    place = checked_place_of(data_dir)
    return msgspec.structs.replace(place, identity=msgspec.structs.replace(place.identity, name=""))


def plan_restore(args: argparse.Namespace, inputs: Inputs, backup: Backup) -> Plan:
    """Check that the restore can succeed, without changing anything.

    Raises ConfigError, Conflict, StoreError, OSError.
    """
    settings = inputs.settings
    old = inputs.old_secret
    node_dir = DataDir(settings.data_dir)
    check_old_data_is_in_place(settings.data_dir)
    if args.replace_data:
        check_movable(settings.data_dir)
    else:
        check_empty(settings.data_dir)
    own = inputs.configured_secret or node_dir.secret()
    secret = _choose_secret(args, inputs, own)
    known = [it for it in (old, own) if it]
    unreadable = unreadable_secrets(backup.state, known)
    if unreadable and not args.without_secrets:
        raise _cannot_decrypt(unreadable, old=old, own=own)
    _check_space(settings.data_dir, backup.restored_bytes + TAIL_BYTES)

    vault = SecretVault(secret)
    any_vault = SecretVault(secret, accepted=known)
    # An earlier secret reveals the key of a CA, so a CA stays only with the secret that encrypts it.
    ca = _decrypt_ca(vault, backup.header.encrypted_ca)
    identity = None
    ca_certificate = b""
    if args.replace_data:
        # Clients trust the node's CA, which may have replaced that of the backup.
        ca = _decrypt_ca(vault, encrypted_ca(node_dir)) or ca
        identity = msgspec.structs.replace(node_dir.place().identity, name=settings.name)
        if node_dir.authority_file.exists():
            ca_certificate = node_dir.authority_file.read_bytes()
    return Plan(
        secret=secret,
        keeps_secret=secret == old or (args.replace_data and secret == node_dir.secret()),
        reencrypted=[
            SealedValue(name, vault.seal(name, any_vault.open(name, sealed)), vault.key_id)
            for name, sealed, key_id in sealed_values(backup.state)
            if key_id != vault.key_id and any_vault.opens(key_id)
        ],
        are_secrets_readable=not unreadable,
        ca=ca,
        keeps_ca=bool(ca) and ca == _decrypt_ca(any_vault, backup.header.encrypted_ca),
        identity=identity,
        ca_certificate=ca_certificate,
    )


def _choose_secret(args: argparse.Namespace, inputs: Inputs, own: bytes | None) -> bytes:
    if not args.new_secret:
        return own or inputs.old_secret or new_cluster_secret()
    settings = inputs.settings
    if settings.secret_file or (own and not args.replace_data):
        where = settings.secret_file or DataDir(settings.data_dir).secret_file
        raise ConfigError(
            f"--new-secret cannot replace the secret in {where}",
            hint="Put a new secret in that file, pass the previous one with --old-secret-file, and omit --new-secret.",
        )
    return new_cluster_secret()


def unreadable_secrets(state: ClusterState, cluster_secrets: list[bytes]) -> list[str]:
    """Return the names of the encrypted values that none of the cluster secrets decrypts."""
    readable = {SecretVault(secret).key_id for secret in cluster_secrets}
    return [
        value.name
        for value in sealed_values(state)
        if value.key_id not in readable and not value.name.startswith(WORKER_KEY_SEAL)
    ]


def secrets_in_backup(names: list[str]) -> str:
    return f"{plural(len(names), 'secret')} in the backup ({', '.join(names[:5])})"


def _cannot_decrypt(names: list[str], *, old: bytes | None, own: bytes | None) -> ConfigError:
    cause = "you did not specify it"
    if old:
        cause = "the one you specified does not match"
    elif own:
        cause = "this node's does not match"
    return ConfigError(
        f"cannot decrypt {secrets_in_backup(names)}: the old cluster's secret is required, and {cause}",
        hint="Pass the cluster secret from the time of the backup (DATA_DIR/cluster.secret or the secret_file of any "
        "member) with --old-secret-file. If it is lost, use --without-secrets to restore everything else.",
    )


def _check_space(data_dir: Path, needed: int) -> None:
    free = free_bytes(next(path for path in (data_dir, *data_dir.parents) if path.exists()))
    if free < needed:
        raise StoreError(
            f"the disk that contains {data_dir} has {size(free)} free, but the backup needs at least {size(needed)}",
            hint="Free up disk space, or restore a backup without logs or run history.",
        )


def _decrypt_ca(vault: SecretVault, encrypted: bytes) -> str:
    try:
        return vault.open(CA_SECRET_NAME, encrypted)
    except StoreError:
        return ""


def rejoin_advice(member: str) -> str:
    options = ", ".join(f"--{it.replace('_', '-')}" for it in ("config", *SETTING_OPTIONS))
    return (
        f"run `croncord cluster rejoin {member}` on each before it starts, which moves its old data aside. "
        f"Add those of these options that its `croncord serve` has: {options}."
    )
