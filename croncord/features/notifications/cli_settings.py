"""`croncord notification settings`: show and change cluster-wide alert settings."""

import argparse
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.node_url import require_node_url
from croncord.cli.output import Column, print_json, print_table
from croncord.cli.parser import (
    Verbs,
    add_verb,
    at_least_one,
    choose_common_options,
    duration,
    entries,
)
from croncord.cli.secret_input import read_value
from croncord.client.http import Transport
from croncord.domain.notifications.model import DEFAULT_SMTP_PORTS, JOB_KINDS, WEEKDAYS, ReportPlan
from croncord.errors import FieldError, Invalid
from croncord.features.notifications import operations as ops
from croncord.features.notifications.doctor import warn_of_alert_gaps
from croncord.features.notifications.route_syntax import parse_routes, route_entries
from croncord.operations import ReadInput

_SECURITY = ("starttls", "tls", "none")


def add_settings(verbs: Verbs[Any]) -> None:
    verb = add_verb(
        verbs,
        "settings",
        connected(settings),
        "show or change cluster-wide alert settings: default channels, routing, email, dead man's switch",
        example=(
            "croncord notification settings\n"
            "croncord notification settings --channel ops-chat\n"
            "croncord notification settings --smtp-host mail.example.com "
            "--smtp-sender cron@example.com\n"
            "croncord notification settings --heartbeat-file beat.url --heartbeat-every 60s"
        ),
    )
    verb.add_argument(
        "--on",
        action="append",
        choices=JOB_KINDS,
        help="events that send a notification, for jobs that do not set --notify-on; repeatable; "
        "replaces the whole list",
    )
    verb.add_argument(
        "--channel",
        action="extend",
        type=entries,
        dest="channels",
        metavar="NAME",
        help="default channel for cluster alerts and for jobs without their own channels; repeatable; "
        "use none to clear the list",
    )
    verb.add_argument(
        "--route",
        action="extend",
        type=entries,
        dest="routes",
        metavar="JOBS=NAME",
        help="route notifications to a channel by job tag (tag:db=dba-chat) or job name prefix "
        "(etl-=etl-chat); repeatable; replaces all existing routes; use none to remove them",
    )
    verb.add_argument(
        "--report-to",
        action="extend",
        type=entries,
        metavar="NAME",
        help="email channel that receives the weekly report; repeatable; use none to disable the report",
    )
    verb.add_argument(
        "--report-day", choices=WEEKDAYS, help="day on which the weekly report is sent"
    )
    verb.add_argument(
        "--report-hour",
        type=int,
        choices=range(24),
        metavar="HOUR",
        help="hour of the weekly report, 0 to 23",
    )
    verb.add_argument("--report-timezone", metavar="ZONE", help="time zone of the weekly report")
    verb.add_argument(
        "--quorum-alarm",
        dest="no_quorum",
        action=argparse.BooleanOptionalAction,
        help="alert the default channels when a node detects a loss of quorum",
    )
    verb.add_argument(
        "--link", metavar="URL", help="base URL of the web UI, for links in notifications"
    )
    verb.add_argument("--smtp-host", metavar="HOST", help="SMTP server for email channels")
    verb.add_argument(
        "--smtp-port",
        type=at_least_one,
        metavar="PORT",
        help="SMTP port (default: 465 for tls, otherwise 587)",
    )
    verb.add_argument(
        "--smtp-security", choices=_SECURITY, help="encryption of the SMTP connection"
    )
    verb.add_argument("--smtp-sender", metavar="ADDRESS", help="sender (From) address")
    verb.add_argument("--smtp-username", metavar="NAME", help="SMTP username")
    verb.add_argument(
        "--smtp-password-file", metavar="FILE|-", help="read the SMTP password from this file"
    )
    _add_oauth_options(verb)
    verb.add_argument(
        "--heartbeat-file",
        metavar="FILE|-",
        help="read the URL of a dead man's switch from this file; the leader pings it while the cluster works",
    )
    verb.add_argument(
        "--heartbeat-every",
        type=duration,
        metavar="DURATION",
        help="interval between pings of the dead man's switch",
    )
    verb.add_argument("--no-heartbeat", action="store_true", help="turn off the dead man's switch")
    choose_common_options(
        verb,
        "--channel --on --route --link --smtp-host --smtp-port --smtp-security --smtp-sender --smtp-username --smtp-password-file --json",
    )


def _add_oauth_options(verb: argparse.ArgumentParser) -> None:
    verb.add_argument(
        "--smtp-oauth-token-url",
        metavar="URL",
        help="authenticate with OAuth (XOAUTH2) instead of a password; for Microsoft 365, use "
        "https://login.microsoftonline.com/TENANT_ID/oauth2/v2.0/token",
    )
    verb.add_argument("--smtp-oauth-client-id", metavar="ID", help="OAuth client ID")
    verb.add_argument(
        "--smtp-oauth-secret-file",
        metavar="FILE|-",
        help="read the OAuth client secret from this file",
    )
    verb.add_argument(
        "--smtp-oauth-scope", metavar="SCOPE", help="OAuth scope (default: that of Microsoft 365)"
    )
    verb.add_argument("--no-smtp-oauth", action="store_true", help="turn off OAuth for SMTP")


async def settings(client: Transport, args: argparse.Namespace) -> None:
    """Apply the given changes, if any, then print the settings."""
    hint = "For the dead man's switch, use --heartbeat-file. For links in messages, use --link."
    await require_node_url(client, args, hint)
    reply = await client.call(ops.GET_SETTINGS, ReadInput())
    if changes := _changes(args):
        definition = ops.SettingsDefinition(body=_merged(reply.json, changes))
        reply = await client.call(ops.PUT_SETTINGS, definition)
    if args.json:
        print_json(reply.json)
        return
    columns: list[Column[tuple[str, str]]] = [
        Column("SETTING", lambda row: row[0]),
        Column("VALUE", lambda row: row[1], priority="essential", wraps=True),
    ]
    print_table(columns, _rows(reply.value), "")
    warn_of_alert_gaps(await client.call(ops.LIST_CHANNELS, ReadInput()))


def _changes(args: argparse.Namespace) -> dict[str, Any]:
    """Return the changes from the options, nested as in the API."""
    channels = args.channels
    smtp = {
        name: getattr(args, f"smtp_{name}")
        for name in ("host", "port", "security", "sender", "username")
    }
    if args.smtp_password_file is not None:
        smtp["password"] = read_value(args.smtp_password_file)
    smtp = _given(smtp) | _oauth_changes(args)
    heartbeat: dict[str, Any] = {"every_seconds": args.heartbeat_every}
    if args.heartbeat_file is not None:
        heartbeat["url"] = read_value(args.heartbeat_file).strip()
    elif args.no_heartbeat:
        heartbeat["url"] = ""
    report = {
        "channels": [] if args.report_to == ["none"] else args.report_to,
        "weekday": args.report_day,
        "hour": args.report_hour,
        "timezone": args.report_timezone,
    }
    changes: dict[str, Any] = {
        "on": args.on,
        "channels": [] if channels == ["none"] else channels,
        "routes": _routes(args.routes),
        "no_quorum": args.no_quorum,
        "url": args.link,
        "report": _given(report),
        "smtp": smtp,
        "heartbeat": _given(heartbeat),
    }
    return {name: value for name, value in changes.items() if value not in (None, {})}


def _oauth_changes(args: argparse.Namespace) -> dict[str, Any]:
    names = ("token_url", "client_id", "scope")
    oauth = _given({name: getattr(args, f"smtp_oauth_{name}") for name in names})
    if args.smtp_oauth_secret_file is not None:
        oauth["client_secret"] = read_value(args.smtp_oauth_secret_file).strip()
    if not args.no_smtp_oauth:
        return {"oauth": oauth} if oauth else {}
    if oauth:
        raise Invalid([FieldError("no-smtp-oauth", "cannot be combined with other OAuth options")])
    return {"oauth": None}


def _routes(typed: list[str] | None) -> list[dict[str, Any]] | None:
    if typed is None:
        return None
    try:
        return [] if typed == ["none"] else parse_routes(typed)
    except ValueError as error:
        raise Invalid([FieldError("route", str(error))]) from None


def _given(fields: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value is not None}


def _merged(shown: dict[str, Any], changes: dict[str, Any]) -> dict[str, Any]:
    """Return the complete request body: the current settings with the changes applied."""
    fields = {name: shown[name] for name in ("on", "channels", "no_quorum", "url")}
    heartbeat = {"every_seconds": shown["heartbeat"]["every_seconds"]}
    plain = {name: value for name, value in changes.items() if name in {*fields, "routes"}}
    if "report" in changes:
        plain["report"] = shown.get("report", {}) | changes["report"]
    return (
        fields
        | plain
        | {
            "smtp": _merged_smtp(shown["smtp"], changes.get("smtp", {})),
            "heartbeat": heartbeat | changes.get("heartbeat", {}),
        }
    )


def _merged_smtp(shown: dict[str, Any], changes: dict[str, Any]) -> dict[str, Any]:
    smtp = {name: value for name, value in shown.items() if name != "has_password"}
    if "security" in changes and shown["port"] == DEFAULT_SMTP_PORTS[shown["security"]]:
        smtp["port"] = DEFAULT_SMTP_PORTS[changes["security"]]
    smtp |= changes
    if changes.get("oauth"):
        smtp["oauth"] = (shown.get("oauth") or {}) | changes["oauth"]
    return _given(smtp)  # nodes of earlier releases reject `oauth`, even if it is null


def _report(report: ReportPlan) -> str:
    if not report.channels:
        return ""
    when = f"{report.weekday} at {report.hour}:00 {report.timezone}"
    return f"{', '.join(report.channels)}, {when}"


def _rows(settings: ops.NotifySettingsView) -> list[tuple[str, str]]:
    smtp = settings.smtp
    heartbeat = settings.heartbeat
    mail = "none"
    if smtp.host:
        user = f", as {smtp.username}" if smtp.username else ""
        if oauth := smtp.oauth:
            user += f" with OAuth client {oauth.client_id} at {oauth.token_url}"
        mail = f"{smtp.host}:{smtp.port} ({smtp.security}){user}, from {smtp.sender}"
    beat = "none"
    if heartbeat.shown:
        beat = f"{heartbeat.shown} every {fmt.span(heartbeat.every_seconds)}"
    return [
        ("default events", fmt.cell(", ".join(settings.on)) or "none"),
        ("default channels", fmt.cell(", ".join(settings.channels)) or "none"),
        ("routes", fmt.cell(", ".join(route_entries(settings.routes)) or "none")),
        ("weekly report", fmt.cell(_report(settings.report) or "none")),
        ("quorum loss alert", "on" if settings.no_quorum else "off"),
        ("SMTP server", fmt.cell(mail)),
        ("dead man's switch", fmt.cell(beat)),
        ("base URL for links", fmt.cell(settings.url) or "-"),
    ]
