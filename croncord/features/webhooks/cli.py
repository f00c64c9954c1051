"""`croncord webhook`: manage webhooks that start jobs, and ping URLs of external jobs."""

import argparse
from datetime import UTC, datetime
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.output import Column, echo, note, print_json, print_table
from croncord.cli.parser import Nouns, add_noun, add_old_name, add_verb
from croncord.client.http import Client
from croncord.client.wire import path_of
from croncord.errors import NotFound

_TYPES = {"generic": "webhook", "github": "GitHub webhook", "gitlab": "GitLab webhook"}


def add_parser(nouns: Nouns[Any]) -> None:
    verbs = add_noun(
        nouns,
        "webhook",
        "manage webhooks that start jobs, and ping URLs for heartbeat monitoring of external jobs",
    )
    add_old_name(nouns, "address", of="webhook")
    create = add_verb(
        verbs,
        "create",
        connected(create_address),
        "create a webhook or ping URL for a job; the URL is printed only once",
        example="croncord webhook create deploy ci --respect-pauses\n"
        "croncord webhook create deploy repo --sender github --branch main\n"
        "croncord webhook create mainframe-dump host --report",
    )
    create.add_argument("job", metavar="JOB", help="job name")
    create.add_argument(
        "name", metavar="NAME", help="name of the webhook, such as the system that calls it"
    )
    create.add_argument(
        "--report",
        action="store_true",
        help="create a ping URL instead: an external job calls it to report its runs (heartbeat monitoring)",
    )
    create.add_argument(
        "--sender",
        choices=tuple(_TYPES),
        help="accept the repository events of GitHub or GitLab; their secret is printed below the URL",
    )
    create.add_argument(
        "--event",
        action="append",
        metavar="GLOB",
        help="repository event that starts the job, such as release.published; repeatable (default: push)",
    )
    create.add_argument(
        "--branch",
        action="append",
        metavar="GLOB",
        help="start the job only for this branch, or for a ref such as 'refs/tags/v*'; repeatable",
    )
    create.add_argument(
        "--respect-pauses",
        action="store_true",
        help="start no run while the job or cluster is paused, or while a calendar or the job's "
        "start or end date blocks it",
    )
    listing = add_verb(
        verbs,
        "list",
        connected(list_addresses),
        "list the webhooks and ping URLs of a job",
        example="croncord webhook list deploy",
    )
    listing.add_argument("job", metavar="JOB", help="job name")
    withdraw = add_verb(
        verbs,
        "revoke",
        connected(revoke_webhook),
        "revoke a webhook or ping URL",
        example="croncord webhook revoke deploy gitlab",
        prints_data=False,
    )
    withdraw.add_argument("job", metavar="JOB", help="job name")
    withdraw.add_argument(
        "address_ref", metavar="NAME|ID", help="name or ID of the webhook or ping URL"
    )
    add_old_name(verbs, "withdraw", of="revoke")


async def create_address(client: Client, args: argparse.Namespace) -> None:
    """Print a new URL and, below it, its shared secret if it has one."""
    purpose = "report" if args.report else "start"
    options = {
        "sender": args.sender,
        "events": args.event,
        "branches": args.branch,
        "respect_pauses": args.respect_pauses,
    }
    given = {
        name: value for name, value in options.items() if value
    }  # older nodes reject these fields
    created = await client.post(
        path_of("jobs", args.job, "addresses"), {"name": args.name, "purpose": purpose} | given
    )
    if args.json:
        print_json(created)
        return
    echo(created["url"])
    if created.get("secret"):
        echo(created["secret"])
        note(
            "Enter the URL (first line) and the secret (second line) in the repository's webhook "
            "settings. They will not be shown again."
        )
        return
    does = "reports a successful run of" if args.report else "starts"
    note(
        f"A POST request to this URL {does} {fmt.cell(args.job)}. The URL will not be shown again."
    )


async def list_addresses(client: Client, args: argparse.Namespace) -> None:
    """List a job's webhooks and ping URLs. The secret URLs themselves are not available."""
    found = await client.get(path_of("jobs", args.job, "addresses"))
    if args.json:
        print_json(found)
        return
    now = datetime.now(UTC)
    columns: list[Column[Any]] = [
        Column("ID", lambda it: it["id"]),
        Column("NAME", lambda it: fmt.cell(it["name"])),
        Column("TYPE", _type),
        Column("OPTIONS", lambda it: fmt.cell(_options(it))),
        Column("CREATED", lambda it: fmt.relative(it["created_at"], now)),
        Column("CREATED BY", lambda it: fmt.cell(it["created_by"])),
        Column("LAST USED", lambda it: fmt.relative(it["used_at"], now).replace("-", "never")),
        Column("PROBLEM", lambda it: fmt.cell(it["problem"] or _throttling(it, now))),
    ]
    print_table(columns, found["items"], "The job has no webhooks or ping URLs.")


def _throttling(address: dict[str, Any], now: datetime) -> str:
    at = address.get("throttled_at")
    return f"rate limit exceeded {fmt.relative(at, now)}" if at else ""


def _type(address: dict[str, Any]) -> str:
    if address["purpose"] == "report":
        return "ping URL"
    return _TYPES.get(address.get("sender", ""), "webhook")


def _options(address: dict[str, Any]) -> str:
    options = [
        f"{name}: {', '.join(address[name])}"
        for name in ("events", "branches")
        if address.get(name)
    ]
    if address.get("respect_pauses"):
        options.append("respects pauses")
    return "; ".join(options)


async def revoke_webhook(client: Client, args: argparse.Namespace) -> None:
    path = path_of("jobs", args.job, "addresses")
    items = (await client.get(path))["items"]
    found = next((it for it in items if args.address_ref in (it["name"], it["id"])), None)
    if found is None:
        raise NotFound(
            f"the job has no webhook or ping URL {args.address_ref!r}",
            hint="See `croncord webhook list JOB`.",
        )
    await client.delete(path_of("jobs", args.job, "addresses", found["id"]))
    echo(f"Revoked {fmt.cell(found['name'])}.")
