"""`croncord secret`: manage encrypted secrets for jobs."""

import argparse
from datetime import UTC, datetime
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import add_operation, connected, print_reply
from croncord.cli.output import Column, echo, note, print_table
from croncord.cli.parser import Nouns, add_noun, add_verb, entries
from croncord.cli.secret_input import read_value
from croncord.client.http import Transport
from croncord.features.secrets import operations as ops
from croncord.operations import Input


def add_parser(nouns: Nouns[Any]) -> None:
    verbs = add_noun(
        nouns, "secret", "manage encrypted secrets, which jobs receive as environment variables"
    )
    put = add_verb(
        verbs,
        "set",
        connected(set_secret),
        "create or replace a secret; prompts for the value, unless you give --file or --from",
        example=(
            "croncord secret set DB_PASSWORD\n"
            "pass show db | croncord secret set DB_PASSWORD --file - --tag team-a\n"
            "croncord secret set DB_PASSWORD --from 'vault:secret/data/shop/db#password'"
        ),
    )
    put.add_argument(
        "name", metavar="NAME", help="secret name, also the name of the environment variable"
    )
    source = put.add_mutually_exclusive_group()
    source.add_argument(
        "--from",
        dest="reference",
        metavar="REFERENCE",
        help="store only this reference, vault:PATH#KEY or command:NAME:ARGUMENT; "
        "nodes read the value when a run starts",
    )
    source.add_argument(
        "--file",
        metavar="FILE|-",
        help="read the value from this file; the last newline is removed, as are blank lines around a one-line value",
    )
    put.add_argument(
        "--tag",
        action="extend",
        type=entries,
        default=[],
        dest="tags",
        metavar="TAG",
        help="limit the secret to jobs with this tag; repeat to include jobs with any of several tags; "
        "default: unchanged",
    )
    put.add_argument(
        "--all-jobs",
        action="store_true",
        help="remove the tag restriction, so that any job can use the secret",
    )
    add_verb(
        verbs,
        "list",
        connected(list_secrets),
        "list secrets and the jobs that use them; values are never shown",
        example="croncord secret list",
    )
    check = add_verb(
        verbs,
        "check",
        connected(check_secret),
        "check that nodes can read a secret; the value is never shown",
        example="croncord secret check DB_PASSWORD\ncroncord secret check DB_PASSWORD --node n2",
    )
    check.add_argument("name", metavar="NAME", help="secret name")
    check.add_argument(
        "--node", default="", help="check only this node; default: all that could use the secret"
    )
    add_verb(
        verbs,
        "reseal",
        connected(reseal),
        "re-encrypt all secrets with the current cluster secret",
        example="croncord secret reseal",
    )
    delete = add_operation(
        verbs,
        "delete",
        ops.DELETE_SECRET,
        "Deleted secret {secret}.",
        "delete a secret that no job uses",
        example="croncord secret delete DB_PASSWORD",
    )
    delete.add_argument(
        "--force",
        action="store_true",
        help="delete the secret even if jobs use it; their runs will fail to start",
    )


async def set_secret(client: Transport, args: argparse.Namespace) -> None:
    body: dict[str, Any] = (
        {"value": read_value(args.file)} if args.reference is None else {"from": args.reference}
    )
    body |= {"tags": args.tags} if args.tags else {}
    body |= {"all_jobs": True} if args.all_jobs else {}
    reply = await client.call(ops.PUT_SECRET, ops.SecretDefinition(secret=args.name, body=body))
    print_reply(args, reply, _print_saved)


def _print_saved(secret: ops.SecretView) -> None:
    jobs = f"jobs tagged {fmt.cell(' or '.join(secret.tags))}" if secret.tags else "all jobs"
    echo(f"Saved secret {fmt.cell(secret.name)}. It is available to {jobs}.")
    if secret.warning:
        note(f"Warning: {fmt.cell(secret.warning)}. Add the setting and restart the nodes.")
    elif secret.reference:
        note(f"To test the reference, run `croncord secret check {fmt.cell(secret.name)}`.")


async def check_secret(client: Transport, args: argparse.Namespace) -> int:
    request = ops.SecretCheck(secret=args.name, body=ops.SecretCheckBody(node=args.node))
    reply = await client.call(ops.CHECK_SECRET, request)
    print_reply(args, reply, _print_check)
    return 0 if reply.value.ok else 1


def _print_check(report: ops.SecretCheckReport) -> None:
    columns: list[Column[ops.NodeSecretCheck]] = [
        Column("NODE", lambda it: fmt.cell(it.node)),
        Column("RESULT", lambda it: fmt.cell(it.status.replace("_", " ")), priority="essential"),
        Column("DETAILS", lambda it: fmt.cell(it.detail) or "-", priority="essential", wraps=True),
    ]
    print_table(columns, report.nodes, "No node was checked.")
    echo(fmt.cell(report.summary))


async def list_secrets(client: Transport, args: argparse.Namespace) -> None:
    print_reply(args, await client.call(ops.LIST_SECRETS, Input()), _print_list)


def _print_list(secrets: ops.SecretList) -> None:
    now = datetime.now(UTC)
    columns: list[Column[ops.SecretView]] = [
        Column("NAME", lambda s: fmt.cell(s.name)),
        Column("AVAILABLE TO", lambda s: fmt.cell(", ".join(s.tags) or "all jobs"), wraps=True),
        Column("USED BY", lambda s: fmt.cell(", ".join(s.jobs)) or "-"),
        Column("UPDATED", lambda s: fmt.relative(s.updated_at, now)),
        Column("UPDATED BY", lambda s: fmt.cell(s.updated_by)),
        Column("READABLE", _readable, priority="essential", wraps=True),
    ]
    if any(it.source != "stored" for it in secrets.items):
        columns.append(
            Column(
                "SOURCE",
                lambda s: fmt.cell(s.reference or s.source),
                priority="essential",
                wraps=True,
            )
        )
    print_table(columns, secrets.items, "There are no secrets.")


def _readable(secret: ops.SecretView) -> str:
    if not secret.is_readable:
        return f"no ({fmt.cell(secret.warning) or 'cannot decrypt; set the secret again'})"
    return "yes" if secret.source == "stored" else "see `secret check`"


async def reseal(client: Transport, args: argparse.Namespace) -> int:
    """Re-encrypt all secrets. Return 1 if a secret or worker key could not be decrypted."""
    reply = await client.call(ops.RESEAL_SECRETS, Input(), body={})
    print_reply(args, reply, _print_report)
    return 1 if reply.value.unreadable or reply.value.unreadable_workers else 0


def _print_report(report: ops.ResealReport) -> None:
    echo(
        f"Re-encrypted {fmt.plural(report.resealed, 'secret')}; "
        f"{report.current} already used the current cluster secret."
    )
    if keys := report.resealed_worker_keys:
        echo(f"Re-encrypted {fmt.plural(keys, 'worker key')}.")
    for name in report.unreadable:
        echo(f"Cannot decrypt {fmt.cell(name)}. Set its value again.")
    if workers := report.unreadable_workers:
        echo(
            f"Cannot decrypt the keys of these workers: {fmt.cell(workers)}. Restart this node with "
            "--accept-secret-file and the old cluster secret, then run this command again."
        )
