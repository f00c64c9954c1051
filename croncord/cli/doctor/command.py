"""`croncord doctor`: diagnose common problems and suggest fixes."""

import argparse
import asyncio
import os
from collections.abc import Awaitable, Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec
from yarl import URL

from croncord.cli.cluster.health import print_checks
from croncord.cli.doctor.backups import backup_checks
from croncord.cli.doctor.grants import grant_checks
from croncord.cli.doctor.workers import worker_checks
from croncord.cli.output import echo, print_json
from croncord.cli.own_service import own_service
from croncord.cli.parser import Nouns, add_verb
from croncord.client.connection import Connection, find_connection, is_this_machine, local_data_dir
from croncord.client.http import Transport
from croncord.clock import SystemClock
from croncord.config.data_files import REMOVED
from croncord.config.last_failure import last_failure
from croncord.domain.health import HealthCheck, named
from croncord.errors import CronCordError
from croncord.net.proxies import Proxy, bypass_hint
from croncord.operations import Input, ReadInput
from croncord.operations.check_table import LASTING
from croncord.operations.cluster import GET_CLUSTER, GET_CONSISTENCY, GET_JOB_CHECKS
from croncord.operations.health_checks import advice_while_listed
from croncord.operations.nodes import NodeView, return_command
from croncord.text.manual import check_link, installed_file
from croncord.text.os_errors import os_error_text

_CONNECT_SECONDS: Final = 3
Check = Callable[[Transport], Awaitable[list[HealthCheck]]]


class _Removal(msgspec.Struct):
    """The fields of the note that a removed node leaves in its data directory."""

    name: str
    pod_uid: str = ""


def add_parser(nouns: Nouns[Any]) -> argparse.ArgumentParser:
    """Add the command. A feature adds its `Check` to the parser's default for `feature_checks`."""
    doctor = add_verb(
        nouns,
        "doctor",
        _examine,
        "check ports, quorum, consistency, clocks, versions, disks, overdue runs, missing logs and worker keys; "
        "exits with 1 if a check fails",
        example="croncord doctor\ncroncord doctor --url https://10.0.0.1:8470,https://10.0.0.2:8470",
    )
    doctor.set_defaults(feature_checks=[])
    return doctor


def _examine(args: argparse.Namespace) -> int:
    connection = find_connection(args.url, args.token, os.environ, args.ca)
    checks = asyncio.run(_checks(connection, local_data_dir(os.environ), args.feature_checks))
    if args.json:
        print_json(checks)
    else:
        _print_report(checks, connection.urls)
    return 1 if any(check.verdict == "bad" for check in checks) else 0


async def _checks(
    connection: Connection, data_dir: Path, feature_checks: Sequence[Check]
) -> list[HealthCheck]:
    found = [await _check_port(url, connection.proxy_for(url)) for url in connection.urls]
    closed = [url for url, it in zip(connection.urls, found, strict=True) if it.verdict != "ok"]
    if any(map(is_this_machine, closed)):
        found = _with_local_failure(found, data_dir) or [*found, *_stopped_node_checks(data_dir)]
    if len(closed) == len(connection.urls):
        return found
    client = Transport(connection)
    try:
        cluster = (await client.call(GET_CLUSTER, ReadInput())).value
        detailed = [it for check in feature_checks for it in await check(client)]
        detailed += await _job_checks(client)
        consistency = (await client.call(GET_CONSISTENCY, Input())).value.items
        return [
            *found,
            *_not_repeated(cluster.health.checks, [*consistency, *detailed]),
            *backup_checks(cluster.nodes, SystemClock().now()),
            *_limit_checks(cluster.nodes),
            *consistency,
            *detailed,
            *await grant_checks(client),
            *await worker_checks(client, cluster),
        ]
    except CronCordError as error:
        found = [*found, HealthCheck("answer", "bad", str(error), error.hint)]
    if closed or not any(map(is_this_machine, connection.urls)):
        return found
    # Another program may be using the node's port.
    return _with_local_failure(found, data_dir) or found


def _not_repeated(
    health: Sequence[HealthCheck], detailed: Sequence[HealthCheck]
) -> list[HealthCheck]:
    """Return the cluster's checks without its summaries of the problems that `detailed` shows."""
    replaced = {(it.check, it.advice) for it in detailed}
    for it in detailed:
        if it.verdict != "ok" and it.check in LASTING:
            replaced.add((it.check, advice_while_listed(it.check)))
    return [it for it in health if (it.check, it.advice) not in replaced]


def _limit_checks(nodes: Sequence[NodeView]) -> Iterator[HealthCheck]:
    """Say which limits the nodes enforce. `job targets` warns if a job needs more."""
    names: dict[str, list[str]] = {}
    for node in nodes:
        if node.holds_cpu is None:
            continue
        text = "the kernel enforces memory, process and CPU limits"
        if node.groups_lack:
            cpu = "enforced" if node.holds_cpu else "not available"
            text = f"memory and process limits are polled, and CPU limits are {cpu}: {node.groups_lack}"
        names.setdefault(text, []).append(node.name)
    for text, affected in names.items():
        yield HealthCheck("limits", "ok", f"{named(affected)}: {text}")


async def _job_checks(client: Transport) -> list[HealthCheck]:
    try:
        return (await client.call(GET_JOB_CHECKS, ReadInput(stale="allow"))).value.items
    except CronCordError as error:
        message = f"could not check the jobs: {error.message}"
        return [HealthCheck("job targets", "warning", message, error.hint)]


async def _check_port(url: URL, proxy: Proxy | None) -> HealthCheck:
    """Connect to the node's or proxy's port, to distinguish a closed port from a bad token."""
    target, shown = (proxy.url, f"{proxy} for {url}") if proxy else (url, str(url))
    try:
        async with asyncio.timeout(_CONNECT_SECONDS):
            _, writer = await asyncio.open_connection(target.host, target.port)
    except TimeoutError:
        message = f"{shown} did not respond within {_CONNECT_SECONDS} s"
        advice = "Check that the host is up and that no firewall blocks the port."
    except OSError as error:
        message = f"{shown}: {os_error_text(error)}"
        advice = "Start the node on that host, or specify another node with --url."
    else:
        writer.close()
        return HealthCheck("port", "ok", f"{shown} is open")
    if proxy:
        advice = f"Check {proxy.variable} or, {bypass_hint(url)}."
    return HealthCheck("port", "bad", message, advice)


def _with_local_failure(found: Sequence[HealthCheck], data_dir: Path) -> list[HealthCheck]:
    """Return the checks plus the reason that the local node exited; empty if unknown.

    The advice of the other checks is removed, because this is the root cause.
    """
    removal = _removal_check(data_dir)
    causes = [removal] if removal else _exit_checks(data_dir)
    if not causes:
        return []
    return [*(msgspec.structs.replace(check, advice="") for check in found), *causes]


def _removal_check(data_dir: Path) -> HealthCheck | None:
    """Report a removed node, which cannot start until it has joined again."""
    try:
        removal = msgspec.json.decode((data_dir / REMOVED).read_bytes(), type=_Removal)
    except (OSError, msgspec.MsgspecError):  # the node reports a damaged note when it starts
        return None
    if removal.pod_uid:  # a pod restarts, and then records its own advice
        return None
    message = f"the local node {removal.name} ({data_dir}) was removed from its cluster"
    advice = (
        f"To join it again, run `{return_command(removal.name)}` on a member, "
        "and the command that it prints on this host."
    )
    return HealthCheck("own node", "bad", message, advice)


def _exit_checks(data_dir: Path) -> list[HealthCheck]:
    causes = []
    if failure := last_failure(data_dir):
        at = f"{failure.at:%Y-%m-%d %H:%M:%S}"
        verb = "could not start" if failure.is_waiting else "exited"
        message = f"the local node ({data_dir}) {verb} at {at} UTC: {failure.message}"
        causes.append(HealthCheck("own node", "bad", message, failure.hint))
    service = own_service()
    if service and not (failure and failure.message in service.message):
        causes.append(service)
    return causes


def _stopped_node_checks(data_dir: Path) -> Iterator[HealthCheck]:
    """Yield a warning if the local node is not running and recorded no error."""
    try:
        if not (data_dir / "raft").exists():
            return
        message = f"the local node ({data_dir}) is not running and did not record an error"
    except OSError as error:
        message = f"{data_dir}: {os_error_text(error)}"
    advice = "Check `systemctl status croncord` and `journalctl -u croncord -n 20`."
    yield HealthCheck("own node", "warning", message, advice)


def _print_report(checks: Sequence[HealthCheck], urls: Sequence[URL]) -> None:
    print_checks(checks, advise=True)
    worst = [f for f in checks if f.verdict != "ok"]
    echo()
    if not worst:
        echo("All checks passed.")
        return
    links = [*dict.fromkeys(check_link(it.check) for it in worst)]
    ports = (it for it in checks if it.check == "port")
    open_urls = [url for url, port in zip(urls, ports, strict=True) if port.verdict == "ok"]
    if open_urls and all(it.check != "answer" for it in worst):
        for link in links:
            echo(f"manual: {str(open_urls[0]).rstrip('/')}{link}")
    else:
        echo(f"manual: {installed_file(links[0])}")
    echo(f"{len(worst)} of {len(checks)} checks need attention.")
