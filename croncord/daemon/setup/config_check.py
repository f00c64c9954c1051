"""`croncord serve --check-config`: run the startup checks without starting the node."""

import errno
import socket
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Literal

from croncord.clock import SystemClock
from croncord.config.settings import Settings, read_secret
from croncord.config.validation import check_worker
from croncord.config.worker_token import read_worker_token
from croncord.daemon.auto_tls import certificate_hosts, configured_ca, load_ca
from croncord.daemon.bootstrap import bootstrap_token
from croncord.daemon.data_dir import DataDir, cluster_secret
from croncord.daemon.recovery.advice import Advice
from croncord.daemon.recovery.damage import check_essential_files
from croncord.daemon.renewal import node_tls
from croncord.daemon.setup.ownership import (
    acting_as,
    check_access,
    check_writable,
    own_user,
)
from croncord.daemon.setup.stopped_node import node_user, unit_user
from croncord.daemon.unix_users import with_unix_users
from croncord.domain.auth.credentials import DEFAULT_JOB_USER
from croncord.errors import ConfigError, CronCordError
from croncord.features.sso.oidc import OidcProvider
from croncord.net.addresses import listen_hosts, split_address
from croncord.node.host.listeners import is_held_through
from croncord.node.process.job_users import find_account
from croncord.node.shim.rundir import StartRefused
from croncord.node.vault import SecretVault
from croncord.text.os_errors import cannot_listen


def startup_errors(settings: Settings, flags: Mapping[str, Any]) -> list[CronCordError]:
    """Return every error that would prevent a node from starting with these settings.

    If root runs this for a node of another user, files are checked as that user.
    """
    of_unit = unit_user(settings.data_dir)
    with acting_as(node_user(settings.data_dir, of_unit)):
        found = _failures([partial(check_access, settings.data_dir)])
        found = found or _failures(_file_checks(settings))
        found = found or _failures(
            [partial(check_essential_files, settings, Advice(settings, flags))]
        )
    with acting_as(of_unit or own_user()):
        found += _failures([partial(_check_users, settings)])
    if settings.role != "worker":  # a worker listens on no port
        found += _failures(
            [
                partial(check_address, settings.data_dir, "http", settings.http),
                partial(check_address, settings.data_dir, "raft", settings.raft),
            ]
        )
    return found


def _failures(checks: Iterable[Callable[[], object]]) -> list[CronCordError]:
    found = []
    for check in checks:
        try:
            check()
        except CronCordError as error:
            found.append(error)
    return found


def _check_users(settings: Settings) -> None:
    settings = with_unix_users(settings)
    named = {"job_user": settings.job_user, "helper_user": settings.helper_user}
    for setting, name in named.items():
        if name == settings.job_user == DEFAULT_JOB_USER:  # the start creates it
            continue
        try:
            find_account(name)
        except StartRefused as error:
            raise ConfigError(
                f"{setting}: {error}", hint=f"Create the user, or change {setting}."
            ) from None


def _file_checks(settings: Settings) -> Iterator[Callable[[], object]]:
    clock = SystemClock()
    if settings.secret_file is not None:
        yield partial(read_secret, settings.secret_file)
    yield settings.read_accepted_secrets
    if settings.bootstrap_token_file is not None:
        yield partial(bootstrap_token, settings.bootstrap_token_file)
    yield settings.read_join_token
    yield partial(read_worker_token, settings)
    if settings.oidc_issuer:
        yield partial(OidcProvider, settings, clock)
    received_ca_file = DataDir(settings.data_dir).authority_file
    yield partial(node_tls, settings, clock, received_ca_file=received_ca_file)
    if settings.tls_auto:
        yield partial(_check_auto_tls, settings)
    yield partial(_check_data_dir, settings.data_dir)
    if settings.data_dir.is_dir() and DataDir(settings.data_dir).is_worker_dir:
        yield partial(check_worker, settings)


def _check_auto_tls(settings: Settings) -> None:
    node_dir = DataDir(settings.data_dir)
    if settings.role == "worker" or node_dir.is_worker_dir:
        return
    certificate_hosts(settings)
    if configured_ca(settings, SystemClock().now()):
        return
    if node_dir.has_journal and (secret := cluster_secret(settings, node_dir)):
        load_ca(settings, node_dir, SecretVault(secret, accepted=settings.read_accepted_secrets()))


def _check_data_dir(data_dir: Path) -> None:
    check_writable(data_dir)
    DataDir(data_dir).check_not_removed()


def check_address(data_dir: Path, setting: Literal["http", "raft"], address: str) -> None:
    """Raise ConfigError if the address cannot be bound, unless this node already listens on it."""
    host, port = split_address(address, setting)
    try:
        found = [
            entry
            for each in listen_hosts(host)
            for entry in socket.getaddrinfo(each, port, type=socket.SOCK_STREAM)
        ]
        for family, kind, protocol, _name, where in found:
            with socket.socket(family, kind, protocol) as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                if family == socket.AF_INET6:
                    probe.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
                try:
                    probe.bind(where)
                except OSError as error:
                    is_taken = error.errno == errno.EADDRINUSE
                    # A running node holds the lock on its data directory.
                    if not is_taken or not is_held_through(data_dir / "lock", str(where[0]), port):
                        raise
    except OSError as error:
        raise cannot_listen(setting, address, error) from None
