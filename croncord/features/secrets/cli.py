"""`croncord secret`: manage encrypted secrets for jobs."""

import argparse
from datetime import UTC, datetime
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.output import Column, echo, print_json, print_table
from croncord.cli.parser import Nouns, add_noun, add_verb, entries
from croncord.cli.secret_input import read_value
from croncord.client.http import Client
from croncord.client.wire import path_of


def add_parser(nouns: Nouns[Any]) -> None:
    verbs = add_noun(
        nouns, "secret", "manage encrypted secrets, which jobs receive as environment variables"
    )
    put = add_verb(
        verbs,
        "set",
        connected(set_secret),
        "create or replace a secret; prompts for the value, or reads it from a file",
        example=(
            "croncord secret set DB_PASSWORD\n"
            "pass show db | croncord secret set DB_PASSWORD --file - --tag team-a"
        ),
    )
    put.add_argument(
        "name", metavar="NAME", help="secret name, also the name of the environment variable"
    )
    put.add_argument(
        "--file",
        metavar="FILE|-",
        help="read the value from this file; one trailing newline is removed",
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
    add_verb(
        verbs,
        "reseal",
        connected(reseal),
        "re-encrypt all secrets with the current cluster secret",
        example="croncord secret reseal",
    )
    delete = add_verb(
        verbs,
        "delete",
        connected(delete_secret),
        "delete a secret that no job uses",
        example="croncord secret delete DB_PASSWORD",
        prints_data=False,
    )
    delete.add_argument("name", metavar="NAME", help="secret name")
    delete.add_argument(
        "--force",
        action="store_true",
        help="delete the secret even if jobs use it; their runs will fail to start",
    )


async def set_secret(client: Client, args: argparse.Namespace) -> None:
    body: dict[str, Any] = {"value": read_value(args.file)}
    body |= {"tags": args.tags} if args.tags else {}
    body |= {"all_jobs": True} if args.all_jobs else {}
    secret = await client.put(path_of("secrets", args.name), body)
    if args.json:
        print_json(secret)
    else:
        echo(
            f"Saved secret {fmt.cell(secret['name'])}. It is available to {_describe_scope(secret)}."
        )


async def list_secrets(client: Client, args: argparse.Namespace) -> None:
    answer = await client.get(path_of("secrets"))
    if args.json:
        print_json(answer)
        return
    now = datetime.now(UTC)
    columns: list[Column[Any]] = [
        Column("NAME", lambda s: fmt.cell(s["name"])),
        Column("AVAILABLE TO", lambda s: fmt.cell(", ".join(s["tags"]) or "all jobs")),
        Column("USED BY", lambda s: fmt.cell(", ".join(s["jobs"])) or "-"),
        Column("UPDATED", lambda s: fmt.relative(s["updated_at"], now)),
        Column("UPDATED BY", lambda s: fmt.cell(s["updated_by"])),
        Column(
            "READABLE",
            lambda s: "yes" if s["is_readable"] else "no (cannot decrypt; set the secret again)",
        ),
    ]
    print_table(columns, answer["items"], "There are no secrets.")


def _describe_scope(secret: dict[str, Any]) -> str:
    tags = secret["tags"]
    return f"jobs tagged {fmt.cell(' or '.join(tags))}" if tags else "all jobs"


async def reseal(client: Client, args: argparse.Namespace) -> int:
    """Re-encrypt all secrets. Return 1 if a secret or worker key could not be decrypted."""
    report = await client.post("/api/v1/secrets:reseal", {})
    lost, locked_out = report["unreadable"], report.get("unreadable_workers", [])
    if args.json:
        print_json(report)
    else:
        echo(
            f"Re-encrypted {fmt.plural(report['resealed'], 'secret')}; "
            f"{report['current']} already used the current cluster secret."
        )
        if keys := report.get("resealed_worker_keys"):
            echo(f"Re-encrypted {fmt.plural(keys, 'worker key')}.")
        for name in lost:
            echo(f"Cannot decrypt {fmt.cell(name)}. Set its value again.")
        if locked_out:
            echo(
                f"Cannot decrypt the keys of these workers: {fmt.cell(locked_out)}. Restart this node with "
                "--accept-secret-file and the old cluster secret, then run this command again."
            )
    return 1 if lost or locked_out else 0


async def delete_secret(client: Client, args: argparse.Namespace) -> None:
    query = {"force": "true"} if args.force else None
    await client.delete(path_of("secrets", args.name), query)
    echo(f"Deleted secret {fmt.cell(args.name)}.")
