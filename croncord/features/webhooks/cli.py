"""`croncord webhook`: manage webhooks that start jobs, and ping URLs of external jobs."""

import argparse
from datetime import UTC, datetime
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import connected, print_done
from croncord.cli.node_url import require_node_url
from croncord.cli.output import Column, echo, note, print_json, print_table
from croncord.cli.parser import Nouns, add_noun, add_verb
from croncord.client.http import Transport
from croncord.errors import NotFound
from croncord.operations import webhooks as ops

_TYPES = {"generic": "webhook", "github": "GitHub webhook", "gitlab": "GitLab webhook"}


def add_parser(nouns: Nouns[Any]) -> None:
    verbs = add_noun(
        nouns,
        "webhook",
        "manage webhooks that start jobs, and ping URLs for heartbeat monitoring of external jobs",
    )
    create = add_verb(
        verbs,
        "create",
        connected(create_webhook),
        "create a webhook or ping URL for a job; the URL is printed only once",
        example="croncord webhook create deploy ci --respect-pauses\n"
        "croncord webhook create deploy repo --sender github --branch main\n"
        "croncord webhook create deploy ci --sender gitlab --event pipeline.success --branch main\n"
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
        help="repository event that starts the job, such as release.published, pipeline.success or "
        "workflow_run.success:ci.yml; repeatable (default: pushes)",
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
        connected(list_webhooks),
        "list the webhooks and ping URLs of a job",
        example="croncord webhook list deploy",
    )
    listing.add_argument("job", metavar="JOB", help="job name")
    revoke = add_verb(
        verbs,
        "revoke",
        connected(revoke_webhook),
        "revoke a webhook or ping URL",
        example="croncord webhook revoke deploy gitlab",
    )
    revoke.add_argument("job", metavar="JOB", help="job name")
    revoke.add_argument("webhook", metavar="NAME|ID", help="name or ID of the webhook or ping URL")


async def create_webhook(client: Transport, args: argparse.Namespace) -> None:
    """Print a new URL and, below it, its shared secret if it has one."""
    hint = (
        "Omit --url: this command prints the webhook's URL. To send alerts to a URL, "
        "use `croncord notification set-channel`."
    )
    await require_node_url(client, args, hint)
    purpose = "report" if args.report else "start"
    options = {
        "sender": args.sender,
        "events": args.event,
        "branches": args.branch,
        "respect_pauses": args.respect_pauses,
    }
    given = {name: it for name, it in options.items() if it}
    body = {"name": args.name, "purpose": purpose} | given
    reply = await client.call(ops.CREATE_WEBHOOK, ops.WebhookDefinition(job=args.job, body=body))
    if args.json:
        print_json(reply.json)
        return
    created = reply.value
    _warn(created)
    echo(created.url)
    if created.secret:
        echo(created.secret)
        note(
            "Enter the URL (first line) and the secret (second line) in the repository's webhook "
            "settings. They will not be shown again."
        )
        return
    does = "reports a successful run of" if args.report else "starts"
    note(
        f"A POST request to this URL {does} {fmt.cell(args.job)}. The URL will not be shown again."
    )


async def list_webhooks(client: Transport, args: argparse.Namespace) -> None:
    """List a job's webhooks and ping URLs. The secret URLs themselves are not available."""
    reply = await client.call(ops.LIST_WEBHOOKS, ops.JobWebhooks(job=args.job))
    if args.json:
        print_json(reply.json)
        return
    now = datetime.now(UTC)
    columns: list[Column[ops.JobAddressView]] = [
        Column("ID", lambda it: it.id),
        Column("NAME", lambda it: fmt.cell(it.name), priority="essential"),
        Column("TYPE", _type),
        Column("OPTIONS", lambda it: fmt.cell(_options(it)), wraps=True),
        Column("CREATED", lambda it: fmt.relative(it.created_at, now), priority="low"),
        Column("CREATED BY", lambda it: fmt.cell(it.created_by), priority="low"),
        Column("LAST USED", lambda it: fmt.relative(it.used_at, now).replace("-", "never")),
        Column(
            "PROBLEM",
            lambda it: fmt.cell(it.problem or _throttling(it, now)),
            priority="essential",
            wraps=True,
        ),
    ]
    print_table(columns, reply.value.items, "The job has no webhooks or ping URLs.")
    for webhook in reply.value.items:
        _warn(webhook)


def _warn(webhook: ops.JobAddressView) -> None:
    for warning in webhook.warnings:
        note(fmt.cell(f"Warning: {webhook.name}: {warning}"))


def _throttling(webhook: ops.JobAddressView, now: datetime) -> str:
    at = webhook.throttled_at
    return f"rate limit exceeded {fmt.relative(at, now)}" if at else ""


def _type(webhook: ops.JobAddressView) -> str:
    if webhook.purpose == "report":
        return "ping URL"
    return _TYPES.get(webhook.sender, "webhook")


def _options(webhook: ops.JobAddressView) -> str:
    filters = {"events": webhook.events, "branches": webhook.branches}
    options = [f"{name}: {', '.join(globs)}" for name, globs in filters.items() if globs]
    if webhook.respect_pauses:
        options.append("respects pauses")
    return "; ".join(options)


async def revoke_webhook(client: Transport, args: argparse.Namespace) -> None:
    items = (await client.call(ops.LIST_WEBHOOKS, ops.JobWebhooks(job=args.job))).value.items
    found = next((it for it in items if args.webhook in (it.name, it.id)), None)
    if found is None:
        raise NotFound(
            f"the job has no webhook or ping URL {args.webhook!r}",
            hint="See `croncord webhook list JOB`.",
        )
    await client.call(ops.REVOKE_WEBHOOK, ops.WebhookRef(job=args.job, address=found.id))
    print_done(args, f"Revoked {fmt.cell(found.name)}.", id=found.id, state="revoked")
