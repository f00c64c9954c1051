"""`croncord cluster init`: set up this host as the first member of a cluster."""

import argparse
import asyncio
import ipaddress
import socket
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from croncord.cli.format import printable
from croncord.cli.parser import Verbs, choose_common_options
from croncord.config.settings import Settings, read_secret
from croncord.daemon.setup.config_edit import Changes
from croncord.daemon.setup.host import (
    HostSetup,
    add_setup_options,
    tls_kind,
)
from croncord.errors import ConfigError, Conflict
from croncord.net.addresses import (
    HTTP_PORT,
    RAFT_PORT,
    address_towards,
    is_loopback,
    is_own,
    is_wildcard,
    split_address,
)
from croncord.node.host.listeners import own_addresses
from croncord.operations import Input
from croncord.operations.auth import CREATE_SETUP_LINK, LIST_USERS, PageQuery
from croncord.operations.nodes import LIST_NODES, AwaitedNode, NodesQuery
from croncord.tls.authority import fingerprint
from croncord.tls.certificate import stored_certificates

_BEYOND_DEFAULT_ROUTE: Final = "http://192.0.2.1"
"""A documentation address (RFC 5737). It only selects a route; nothing is sent to it."""
_EXAMPLES = """examples:
  croncord cluster init
      create a CA, write the configuration and start the service
  croncord cluster init --host n1.example.com
      the same, on a host with several IP addresses or a DNS name
  croncord cluster init --tls-cert cert.pem --tls-key key.pem --tls-ca ca.pem
      use a certificate from your own CA

Run the command as root. It is safe to repeat. It keeps the jobs of a node that has already run
alone or was restored from a backup. Add other hosts with `croncord cluster join-token`."""


def add_init(verbs: Verbs[Any]) -> None:
    verb = verbs.add_parser(
        "init",
        help="set up this host as the first member of a cluster, with TLS, and start the service",
        description="Set up this host as the first member of a cluster, with TLS, and start the service.",
        epilog=_EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    verb.set_defaults(handler=init)
    verb.add_argument(
        "--host",
        help="IP address or DNS name at which other hosts reach this one (default: the address of the "
        "default route, or the only address)",
    )
    verb.add_argument(
        "--secret-file",
        type=Path,
        metavar="FILE",
        help="file with the cluster secret to use (default: generate one)",
    )
    add_setup_options(verb)
    choose_common_options(
        verb, "--host --name --label --run-as --tls-cert --tls-key --tls-ca --json"
    )


def init(args: argparse.Namespace) -> int:
    """Write the missing settings and start the node. Raises ConfigError, Conflict.

    It refuses a host that has joined a cluster or was removed from one. A repeated call keeps the
    comments in the configuration file, and restarts the node only if a setting changes.
    """
    host = HostSetup(args)
    host.node_dir.check_not_removed()
    if (record := host.node_dir.record()).role is not None and (record.urls or record.members):
        raise Conflict(
            f"this host has already joined cluster {record.cluster_id}",
            hint="To restore a backup here, run `croncord cluster restore --replace-data` first. To create an "
            f"empty cluster, stop the service and move everything but job-home* and your own files out of {host.data_dir}.",
        )
    was_set_up = _is_set_up(host)
    changes = _changes(host, args, was_set_up=was_set_up)
    _provide_secret(host, args.secret_file)
    settings = host.settings_with(changes)
    host.save(changes)
    status = host.start()
    link = asyncio.run(_setup_link(host)) if status and settings.password_sign_in else None
    awaited = asyncio.run(_awaited_nodes(host)) if status else ()
    _report(host, settings, link, awaited, was_set_up=was_set_up)
    return 0


def _is_set_up(host: HostSetup) -> bool:
    """Return whether other nodes may depend on this one.

    Raises Conflict if they may, but the configuration file lacks the node's settings.
    """
    if not host.node_dir.has_journal:
        return False
    last_raft = host.node_dir.place().identity.raft
    was_reachable = bool(last_raft) and _is_reachable({"raft": last_raft})
    if not (was_reachable or _is_reachable(host.present) or host.node_dir.record().members):
        return False
    if not host.present.keys() & {"raft", "peer", "join"}:
        raise Conflict(
            f"the node in {host.data_dir} is already set up, with settings that are not in {host.config_file}",
            hint="Add the options with which you start it, such as http and raft, to that file. "
            "Then run this command again.",
        )
    return True


def _is_reachable(present: dict[str, Any]) -> bool:
    """Return whether the settings let other hosts connect."""
    raft = str(present.get("raft", f"localhost:{RAFT_PORT}"))
    return not is_loopback(split_address(raft, "raft")[0])


def _changes(host: HostSetup, args: argparse.Namespace, *, was_set_up: bool) -> Changes:
    changes: Changes = dict.fromkeys(("join", "join_token", "join_token_file"))
    if host.present.get("role") == "worker":
        changes["role"] = None
        if "tls_cert" not in host.present:
            changes["tls_ca"] = None  # it only verified the worker's previous cluster
    if not (was_set_up or host.present.get("no_tls") or "tls_cert" in host.present):
        changes["tls_auto"] = True
    changes |= host.requested_changes()
    if was_set_up:
        changes = host.keeping_tls(changes)
    merged = host.present | changes
    has_address = _is_reachable(merged) or args.raft or (was_set_up and "raft" in merged)
    if args.host or not has_address:
        last = host.node_dir.place().identity.http
        addresses = _addresses(args.host or _default_host(merged, last), merged)
        changes |= {key: value for key, value in addresses.items() if not getattr(args, key, None)}
    return changes


def _default_host(settings: dict[str, Any], last_http: str) -> str:
    """Return the address that other hosts most likely use. Raises ConfigError."""
    listening = split_address(str(settings["http"]), "http")[0] if "http" in settings else ""
    if listening and not is_loopback(listening) and not is_wildcard(listening):
        return listening
    last = split_address(last_http, "http")[0] if last_http else ""
    if last and not is_loopback(last) and not is_wildcard(last) and is_own(last):
        return last  # a node that has joined has no address in its configuration
    if routed := address_towards(_BEYOND_DEFAULT_ROUTE):
        return routed
    addresses = own_addresses()
    if len(addresses) != 1:
        raise ConfigError(
            f"this host has no default route, and its addresses are: {', '.join(addresses) or 'none'}",
            hint="Pass the address at which other hosts reach this one with --host.",
        )
    return addresses[0]


def _addresses(given: str, settings: dict[str, Any]) -> Changes:
    """Return the address settings that make this node reachable at `given`, on the same ports."""
    name = given.strip().removeprefix("[").removesuffix("]")
    listen = _listen_host(name)
    public = f"[{name}]" if ":" in name else name
    scheme = "http" if tls_kind(settings) == "no TLS" else "https"
    found: Changes = {}
    for key, default, prefix in (("http", HTTP_PORT, f"{scheme}://"), ("raft", RAFT_PORT, "")):
        before, port = split_address(str(settings.get(key, f"localhost:{default}")), key)
        found[key] = settings[key] if is_wildcard(before) else f"{listen}:{port}"
        is_implied = found[key] == f"{public}:{port}"
        found[f"advertise_{key}"] = None if is_implied else f"{prefix}{public}:{port}"
    return found


def _listen_host(name: str) -> str:
    """Return the listen address: a wildcard for a DNS name, which may resolve to loopback here."""
    try:
        address = ipaddress.ip_address(name)
    except ValueError:
        try:
            families = {found[0] for found in socket.getaddrinfo(name, None)}
        except (OSError, ValueError):
            raise ConfigError(
                f"host: {name!r} is neither an IP address nor a name that resolves",
                hint="Omit the scheme and the port. Examples: 10.0.0.1, n1.example.com",
            ) from None
        return "0.0.0.0" if socket.AF_INET in families else "[::]"  # noqa: S104  # see above
    if address.is_unspecified or not is_own(name):
        raise ConfigError(
            f"host: {name} is not an address of this host, which has: {', '.join(own_addresses())}",
            hint="Use one of these addresses, or a DNS name.",
        )
    return f"[{name}]" if ":" in name else name


def _provide_secret(host: HostSetup, secret_file: Path | None) -> None:
    """Store the given cluster secret, or a new one, unless the node has one."""
    configured = host.present.get("secret_file")
    present = read_secret(Path(configured).expanduser()) if configured else host.node_dir.secret()
    given = read_secret(secret_file) if secret_file else None
    if present and given and given != present:
        raise Conflict(
            f"this node already has a cluster secret, and {secret_file} contains a different one",
            hint="Omit --secret-file. To rotate the secret, see /docs/secure/cluster-secret#rotating-the-cluster-secret in the manual.",
        )
    is_new = not (host.node_dir.has_journal or host.node_dir.had_state)
    if not present and (given or is_new):
        with host.stopped_node():
            if given:
                host.node_dir.store_cluster_secret(given)
            host.node_dir.make_secret()


async def _setup_link(host: HostSetup) -> str | None:
    """Return a link that creates the first admin, or None if the cluster has users."""
    client = host.local_client()
    if (await client.call(LIST_USERS, PageQuery())).value.items:
        return None
    return (await client.call(CREATE_SETUP_LINK, Input())).value.url


async def _awaited_nodes(host: HostSetup) -> Sequence[AwaitedNode]:
    return (await host.local_client().call(LIST_NODES, NodesQuery())).value.awaited


def _fingerprint(host: HostSetup, settings: Settings) -> str | None:
    """Return that of the running node's certificate. `croncord serve` prints it too."""
    if host.service is None or not settings.has_certificate:
        return None
    found = stored_certificates(settings.tls_cert or host.node_dir.certificate_file)
    return fingerprint(found[0]) if found else None


def _report(
    host: HostSetup,
    settings: Settings,
    link: str | None,
    awaited: Sequence[AwaitedNode],
    *,
    was_set_up: bool,
) -> None:
    secret_file = settings.secret_file or host.node_dir.secret_file
    ca_file = settings.tls_ca or (host.node_dir.authority_file if settings.tls_auto else None)
    verb = "was already set up" if was_set_up else "is set up"
    lines = [f"{settings.name} {verb} at {settings.http_url}."]
    digest = _fingerprint(host, settings)
    if digest:
        lines.append(f"Certificate fingerprint (SHA-256): {digest}")
    if ca_file:
        lines.append(f"CA certificate for the CLI and API clients: {ca_file}")
    elif not is_loopback(urlsplit(settings.http_url).hostname or ""):
        lines.append("TLS is off, so passwords and scripts cross the network unencrypted.")
    lines.append(f"Keep a copy of {secret_file}: you need it to restore a backup.")
    if link:
        lines.append(f"Create the first admin within 15 minutes: {link}")
    options = "" if settings.tls_auto else " --format join"
    if awaited:
        heading = "Next, run these here. Each prints the command for the host of its node:"
        next_step = "\n  ".join([heading, *(printable(it.command) + options for it in awaited)])
    else:
        lines.append(f"To add a host: croncord cluster join-token{options} [--role worker]")
        next_step = "To see the cron jobs and timers of all nodes: croncord discover list"
    result = {
        "name": settings.name,
        "url": settings.http_url,
        "was_set_up": was_set_up,
        "ca_file": str(ca_file) if ca_file else None,
        "certificate_fingerprint": digest,
        "secret_file": str(secret_file),
        "setup_link": link,
    }
    host.report(result, lines, next_step)
