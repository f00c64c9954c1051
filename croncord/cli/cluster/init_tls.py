"""`croncord cluster init-tls`: create a cluster's TLS certificates offline."""

import argparse
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from croncord.cli.output import Column, echo, note, print_json, print_table
from croncord.cli.parser import Verbs, add_verb, at_least_one, whole_number
from croncord.clock import SystemClock
from croncord.errors import ConfigError

if TYPE_CHECKING:
    from croncord.tls.directory import Directory, NodeFiles

DEFAULT_DIR = Path("croncord-tls")
DEFAULT_DAYS = 397
"""About 13 months, for yearly renewal with a month to spare."""

_OUTCOMES = {"made": "created", "kept": "unchanged", "renewed": "renewed"}
_EXAMPLE = """croncord cluster init-tls --name n1 --host 10.0.0.1 n1.example.com --name n2 --host 10.0.0.2
croncord cluster init-tls --renew          # renew all existing node certificates"""


class _AddHosts(argparse.Action):
    """Adds the hosts to the preceding `--name`."""

    def __call__(
        self,
        parser: argparse.ArgumentParser,
        namespace: argparse.Namespace,
        values: str | Sequence[Any] | None,
        option_string: str | None = None,
    ) -> None:
        if not namespace.requests:
            parser.error(f"{option_string} must follow the --name of its node")
        *others, (name, hosts) = namespace.requests
        namespace.requests = [*others, (name, (*hosts, *(values or ())))]


def add_init_tls(verbs: Verbs[Any]) -> None:
    verb = add_verb(
        verbs,
        "init-tls",
        init_tls,
        "create a cluster CA and a TLS certificate for each node; existing certificates are reused if they are still valid for the same hosts",
        example=_EXAMPLE,
    )
    verb.add_argument(
        "--dir",
        type=Path,
        default=DEFAULT_DIR,
        metavar="DIR",
        help=f"directory for the certificates and keys; default: {DEFAULT_DIR}",
    )
    verb.add_argument(
        "--name",
        dest="requests",
        action="append",
        type=lambda name: (name, ()),
        default=[],
        metavar="NODE",
        help="node name, as in the node's `name` setting; repeat for each node",
    )
    verb.add_argument(
        "--host",
        action=_AddHosts,
        nargs="+",
        metavar="HOST",
        help="host names and IP addresses of the node in the preceding --name; localhost is always included",
    )
    verb.add_argument(
        "--renew", action="store_true", help="renew the certificates even if they are still valid"
    )
    verb.add_argument(
        "--renew-within",
        type=whole_number,
        default=0,
        metavar="DAYS",
        help="renew certificates that expire within this many days",
    )
    verb.add_argument(
        "--days",
        type=at_least_one,
        default=DEFAULT_DAYS,
        metavar="DAYS",
        help=f"validity period of new certificates; default: {DEFAULT_DAYS}",
    )


def init_tls(args: argparse.Namespace) -> int:
    """Create the missing certificates and print installation instructions."""
    # Importing the cryptography library takes longer than most `cluster` subcommands run.
    from croncord.tls.directory import Directory, NodeCertRequest  # noqa: PLC0415 - see above

    directory = Directory(args.dir, SystemClock().now())
    named = args.requests or [(name, ()) for name in directory.names()]
    requests = [NodeCertRequest(name, hosts) for name, hosts in named]
    if not requests:
        raise ConfigError(
            "no node specified", hint="Specify each node with --name NODE --host HOST."
        )
    files = directory.provide(
        requests, renew=args.renew, days_left=args.renew_within, days=args.days
    )
    if args.json:
        print_json({"ca": str(directory.ca), "ca_made": directory.made_authority, "nodes": files})
        return 0
    _print_instructions(directory, files)
    return 0


def _print_instructions(directory: "Directory", files: "Sequence[NodeFiles]") -> None:
    echo(f"CA {'created' if directory.made_authority else 'unchanged'}: {directory.ca}")
    columns: list[Column[Any]] = [
        Column("NODE", lambda row: row["name"]),
        Column("CERTIFICATE", lambda row: _OUTCOMES[row["outcome"]], priority="essential"),
        Column("EXPIRES", lambda row: f"{row['expires_at']:%Y-%m-%d}"),
        Column("HOSTS", lambda row: ", ".join(row["hosts"]), wraps=True),
    ]
    print_table(columns, [{f: getattr(row, f) for f in row.__struct_fields__} for row in files], "")
    echo()
    echo("Copy these files to each node, readable only by the user that the node runs as:")
    for row in files:
        echo(f"  {row.name}: {row.certificate}  {row.key}  {directory.ca}")
    echo("Then start the node with --tls-cert cert.pem --tls-key key.pem --tls-ca ca.pem.")
    echo("A node that already uses TLS reloads renewed certificates on SIGHUP.")
    echo("The CLI and API clients need only ca.pem: croncord --ca ca.pem, curl --cacert ca.pem.")
    note(
        f"note: {directory.ca_key} can sign certificates for the whole cluster. Do not copy it to the nodes."
    )
