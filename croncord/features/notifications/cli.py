"""`croncord notification`: delivery history, notification channels and alert settings."""

import argparse
from datetime import UTC, datetime
from typing import Any, get_args

from croncord.cli import format as fmt
from croncord.cli.calling import add_operation, connected, print_reply
from croncord.cli.node_url import require_node_url
from croncord.cli.output import Column, echo, print_json, print_table
from croncord.cli.parser import Nouns, SingleValue, Verbs, add_noun, add_verb, at_least_one, entries
from croncord.cli.secret_input import read_value
from croncord.client.http import Transport
from croncord.domain.notifications.model import ChannelKind, Style
from croncord.errors import CronCordError, FieldError, Invalid
from croncord.features.notifications import operations as ops
from croncord.features.notifications.channels.kinds import KINDS
from croncord.features.notifications.cli_settings import add_settings
from croncord.features.notifications.doctor import warn_of_alert_gaps
from croncord.operations import ReadInput

_STATES = ("pending", "delivered", "dropped")
_NO_URL_HINT = "Enter it at the prompt in a terminal, or pass --file FILE or --address URL."
_URL_HINT = (
    "To set the channel's URL, omit --url and enter it at the prompt of `notification set-channel`, "
    "or use --file. If the URL is not secret, you can use --address."
)


def add_parser(nouns: Nouns[Any]) -> None:
    verbs = add_noun(
        nouns,
        "notification",
        "manage alerts and notification channels (email, chat, on-call, webhook)",
    )
    listed = add_verb(
        verbs,
        "list",
        connected(list_notifications),
        "show the delivery history, including pending notifications, newest first",
        example="croncord notification list --job nightly-backup\n"
        "croncord notification list --state pending --json",
    )
    listed.add_argument(
        "--job", action=SingleValue, metavar="NAME", help="only notifications about this job"
    )
    listed.add_argument(
        "--state",
        action="append",
        choices=_STATES,
        help="only notifications in this state (repeatable)",
    )
    listed.add_argument(
        "--limit",
        type=at_least_one,
        default=50,
        metavar="N",
        help="maximum number of notifications; default: 50",
    )
    _add_channels(verbs)
    add_settings(verbs)


def _add_channels(verbs: Verbs[Any]) -> None:
    add_verb(
        verbs,
        "channels",
        connected(list_channels),
        "list notification channels",
        example="croncord notification channels",
    )
    put = add_verb(
        verbs,
        "set-channel",
        connected(set_channel),
        "create or replace a channel; prompts for its URL and key, or reads them from files",
        example=(
            "croncord notification set-channel ops-chat slack --default\n"
            "croncord notification set-channel oncall pagerduty --key-file pagerduty.key\n"
            "croncord notification set-channel ops-mail email --to ops@example.com\n"
            "croncord job edit backup --add-notify-channel oncall   # use a channel for one job"
        ),
    )
    put.add_argument("name", metavar="NAME", help="channel name")
    put.add_argument("kind", choices=get_args(ChannelKind), help="channel type")
    put.add_argument(
        "--default",
        action="store_true",
        help="also make it a default channel, which receives the alerts of all jobs without their own channels or a routing rule",
    )
    put.add_argument(
        "--style",
        choices=get_args(Style),
        help="send combined changes of the open problems, or every event; default: the channel's current style, "
        "and for a new channel changes for email and chat, otherwise events",
    )
    put.add_argument("--file", metavar="FILE|-", help="read the URL from this file")
    put.add_argument(
        "--address",
        default="",
        metavar="URL",
        help="the channel's URL; use this option only if the URL is not secret, such as the address of a self-hosted server",
    )
    put.add_argument(
        "--key-file",
        metavar="FILE|-",
        help="for pagerduty, opsgenie, telegram, ntfy and alertmanager channels: read the key from this file",
    )
    put.add_argument("--chat", default="", metavar="ID", help="for telegram channels: the chat ID")
    put.add_argument(
        "--body-file",
        metavar="FILE|-",
        help="for webhook channels: file with a custom JSON body to send instead of the default payload",
    )
    put.add_argument(
        "--to",
        action="extend",
        type=entries,
        default=[],
        metavar="ADDRESS",
        help="for email channels: recipient address; repeatable",
    )
    put.add_argument(
        "--command",
        default="",
        metavar="NAME",
        help="for command channels: the name of a command defined with `serve --notify-command`",
    )
    add_operation(
        verbs,
        "delete-channel",
        ops.DELETE_CHANNEL,
        "Deleted channel {channel}.",
        "delete a channel that is not in use",
        example="croncord notification delete-channel ops-chat",
    )
    test = add_verb(
        verbs,
        "test",
        connected(test_channel),
        "send a test notification to a channel",
        example="croncord notification test ops-chat",
    )
    test.add_argument("name", metavar="NAME", help="channel name")


async def list_notifications(client: Transport, args: argparse.Namespace) -> None:
    query = ops.NotificationQuery(
        job=args.job or "", state=tuple(args.state or ()), limit=args.limit
    )
    print_reply(args, await client.call(ops.LIST_NOTIFICATIONS, query), _print_history)


def _print_history(page: ops.NotificationPage) -> None:
    now = datetime.now(UTC)
    columns: list[Column[ops.NotificationView]] = [
        Column("CREATED", lambda n: fmt.relative(n.created_at, now)),
        Column("MESSAGE", lambda n: fmt.cell(n.text), priority="essential", wraps=True),
        Column("CHANNEL", lambda n: fmt.cell(n.channel)),
        Column("STATE", lambda n: n.state, priority="essential"),
        Column("ATTEMPTS", lambda n: str(n.tries), align="right", priority="low"),
        Column("LAST RESPONSE", lambda n: fmt.cell(_last_response(n)) or "-", wraps=True),
    ]
    print_table(columns, page.items, "No notifications found.")


def _last_response(notification: ops.NotificationView) -> str:
    if notification.awaits_confirmation:
        return "sent; waiting for the SMTP server to confirm"
    attempts = notification.attempts
    error = attempts[-1].error if attempts else ""
    if notification.detail and not (error and notification.state == "pending"):
        return notification.detail
    return (error or attempts[-1].answer or "delivered") if attempts else ""


async def list_channels(client: Transport, args: argparse.Namespace) -> None:
    reply = await client.call(ops.LIST_CHANNELS, ReadInput())
    if args.json:
        print_json(reply.json)
        return
    columns: list[Column[ops.ChannelView]] = [
        Column("NAME", lambda c: fmt.cell(c.name)),
        Column("TYPE", lambda c: c.kind),
        Column("DESTINATION", lambda c: fmt.cell(c.shown)),
        Column("DEFAULT", lambda c: "yes" if c.is_default else "-", priority="high"),
        Column("STYLE", lambda c: c.style, priority="low"),
        Column("USED BY", lambda c: fmt.cell(", ".join(c.jobs)) or "-"),
        Column(
            "READABLE",
            lambda c: "yes" if c.is_readable else "no (cannot decrypt; set the channel again)",
            priority="essential",
            wraps=True,
        ),
    ]
    if any(it.error for it in reply.value.items):
        columns.append(
            Column("ERROR", lambda c: fmt.cell(c.error) or "-", priority="essential", wraps=True)
        )
    print_table(columns, reply.value.items, "There are no channels.")
    warn_of_alert_gaps(reply)


async def set_channel(client: Transport, args: argparse.Namespace) -> None:
    kind = KINDS[args.kind]
    if args.file and "url" not in (*kind.needs, *kind.takes):
        raise Invalid([FieldError("file", f"is not supported for {args.kind} channels")])
    url = args.address
    if args.file or ("url" in kind.needs and not url):
        url = read_value(args.file, "URL: ").strip()
    if "url" in kind.needs:
        if not url:
            raise Invalid([FieldError("url", "is required")], hint=_NO_URL_HINT)
        await require_node_url(client, args, _URL_HINT, subject=url)
    elif "url" in kind.takes:
        await require_node_url(client, args, _URL_HINT, subject=url or None)
    key = ""
    if args.key_file or "key" in kind.needs:
        key = read_value(args.key_file, "Key: ").strip()
    body = {
        "url": url,
        "key": key,
        "chat": args.chat,
        "to": args.to,
        "command": args.command,
        "body": read_value(args.body_file) if args.body_file else "",
        "style": args.style,
        "make_default": args.default,
    }
    given = {name: value for name, value in body.items() if value}
    definition = ops.ChannelDefinition(channel=args.name, body={"kind": args.kind} | given)
    reply = await client.call(ops.PUT_CHANNEL, definition)
    if args.json:
        print_json(reply.json)
        return
    channel = reply.value
    echo(f"Saved channel {fmt.cell(channel.name)}. Destination: {fmt.cell(channel.shown)}.")
    if channel.hint:
        echo(f"Hint: {fmt.cell(channel.hint)}.")
    if args.default:
        echo("It is a default channel.")
    if channel.error:
        echo(f"Its last delivery failed. Try it with `croncord notification test {channel.name}`.")
    else:
        warn_of_alert_gaps(await client.call(ops.LIST_CHANNELS, ReadInput()))


async def test_channel(client: Transport, args: argparse.Namespace) -> None:
    await require_node_url(client, args, _URL_HINT)
    reply = await client.call(ops.TEST_CHANNEL, ops.ChannelRef(channel=args.name))
    print_reply(args, reply, _print_test_result)


def _print_test_result(delivery: ops.NotificationView) -> None:
    name = fmt.cell(delivery.channel)
    attempts = delivery.attempts
    if delivery.awaits_confirmation:
        echo(
            f"Sent the test notification to {name}, but the SMTP server has not confirmed it yet. "
            "See `croncord notification list`."
        )
    elif not attempts:
        echo(f"Queued a test notification for {name}. See `croncord notification list`.")
    elif error := attempts[-1].error:
        raise CronCordError(
            f"the test notification to {name} failed: {fmt.cell(error)}",
            hint="Delivery will be retried. See `croncord notification list`.",
        )
    else:
        echo(
            f"Delivered the test notification to {name}. Response: {fmt.cell(attempts[-1].answer or 'empty')}"
        )
