"""`croncord calendar`: manage calendars that allow or block scheduled runs."""

import argparse
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.output import Column, echo, print_fields, print_json, print_table
from croncord.cli.parser import Nouns, add_noun, add_verb, existing_path
from croncord.client.http import Client
from croncord.client.wire import path_of
from croncord.errors import FieldError, Invalid
from croncord.features.calendars.ical_files import BYTES_MAX, calendar_text
from croncord.features.secrets.cli import read_value
from croncord.text.files import read_bytes

_PARTS = ("dates", "weekdays", "times")


def add_parser(nouns: Nouns[Any]) -> None:
    verbs = add_noun(
        nouns,
        "calendar",
        "manage calendars that allow or block scheduled runs, such as holidays or working hours",
    )
    add_verb(
        verbs,
        "list",
        connected(list_calendars),
        "list calendars",
        example="croncord calendar list",
    )
    show = add_verb(
        verbs,
        "show",
        connected(show_calendar),
        "show the details of a calendar",
        example="croncord calendar show holidays",
    )
    show.add_argument("calendar", metavar="NAME", help="calendar name")
    put = add_verb(
        verbs,
        "set",
        connected(set_calendar),
        "create or replace a calendar",
        example=(
            "croncord calendar set holidays --date 12-25 --date 2026-12-28/2026-12-31\n"
            "croncord calendar set office --allowed --weekday mon --weekday tue "
            "--time 09:00-17:00 --tz Europe/Berlin"
        ),
    )
    _add_kind(put)
    put.add_argument(
        "--description", default="", metavar="TEXT", help="description of the calendar"
    )
    put.add_argument(
        "--date",
        action="append",
        default=[],
        dest="dates",
        metavar="DATE[/DATE]",
        help="date or date range; MM-DD repeats every year; repeatable",
    )
    put.add_argument(
        "--weekday",
        action="append",
        default=[],
        dest="weekdays",
        metavar="DAY",
        help="day of the week, such as mon; repeatable",
    )
    put.add_argument(
        "--time",
        action="append",
        default=[],
        dest="times",
        metavar="FROM-TO",
        help="time of day, such as 09:00-17:00; repeatable",
    )
    load = add_verb(
        verbs,
        "import",
        connected(import_file),
        "create or replace a calendar from the events in an iCalendar file",
        example="croncord calendar import holidays feiertage.ics --tz Europe/Berlin",
    )
    _add_kind(load)
    load.add_argument("file", type=existing_path, metavar="FILE", help="iCalendar (.ics) file")
    follow = add_verb(
        verbs,
        "follow",
        connected(follow_url),
        "create or replace a calendar that is synced every hour from an HTTPS iCalendar URL",
        example="croncord calendar follow holidays --tz Europe/Berlin",
    )
    _add_kind(follow)
    follow.add_argument(
        "--file", metavar="FILE|-", help="read the URL from this file instead of prompting for it"
    )
    delete = add_verb(
        verbs,
        "delete",
        connected(delete_calendar),
        "delete a calendar that no job uses",
        example="croncord calendar delete holidays",
        prints_data=False,
    )
    delete.add_argument("calendar", metavar="NAME", help="calendar name")


def _add_kind(verb: argparse.ArgumentParser) -> None:
    verb.add_argument("calendar", metavar="NAME", help="calendar name")
    verb.add_argument(
        "--allowed",
        action="store_const",
        const="allowed",
        default="blackout",
        dest="kind",
        help="allow runs only during these times; default: block runs during these times",
    )
    verb.add_argument("--tz", default="UTC", metavar="ZONE", help="time zone; default: UTC")


async def list_calendars(client: Client, args: argparse.Namespace) -> None:
    calendars = (await client.get(path_of("calendars")))["items"]
    if args.json:
        print_json(calendars)
        return
    columns = [
        Column("NAME", lambda c: fmt.cell(c["name"])),
        Column("TYPE", lambda c: c["kind"]),
        Column("TIME ZONE", lambda c: fmt.cell(c["timezone"])),
        Column("TIMES", _summary),
        Column("JOBS", lambda c: fmt.cell(c["jobs"])),
    ]
    print_table(columns, calendars, "There are no calendars yet.")


def _summary(calendar: dict[str, Any]) -> str:
    parts = [fmt.cell(calendar[name]) for name in _PARTS if calendar[name]]
    if calendar["periods"]:
        parts.append(fmt.plural(len(calendar["periods"]), "period"))
    if source := calendar.get("source"):
        parts.append("sync failed" if source["error"] else f"from {source['address']}")
    return "; ".join(parts)


async def show_calendar(client: Client, args: argparse.Namespace) -> None:
    _print_calendar(await client.get(path_of("calendars", args.calendar)), as_json=args.json)


def _print_calendar(calendar: dict[str, Any], *, as_json: bool) -> None:
    if as_json:
        print_json(calendar)
        return
    rule = "do not run during" if calendar["kind"] == "blackout" else "run only during"
    echo(f"{fmt.cell(calendar['name'])}: jobs {rule} these times.")
    facts = [(name, fmt.cell(calendar[name])) for name in ("description", "timezone", *_PARTS)]
    facts += [("period", f"{p['start']} to {p['end']}") for p in calendar["periods"]]
    if source := calendar.get("source"):
        facts.append(("synced from", f"{source['address']} at {source['read_at']}"))
        facts.append(("sync error", fmt.cell(source["error"])))
    print_fields([*facts, ("jobs", fmt.cell(calendar["jobs"]))])


async def set_calendar(client: Client, args: argparse.Namespace) -> None:
    fields = {name: getattr(args, name) for name in ("kind", "description", *_PARTS)}
    fields["timezone"] = args.tz
    _print_calendar(
        await client.put(path_of("calendars", args.calendar), fields), as_json=args.json
    )


async def import_file(client: Client, args: argparse.Namespace) -> None:
    name = str(args.file)
    text = calendar_text(read_bytes(args.file, at_most=BYTES_MAX), name)
    body = {"text": text, "kind": args.kind, "timezone": args.tz}
    path = path_of("calendars", args.calendar, "import")
    try:
        calendar = await client.post(path, body, repeatable=True)
    except Invalid as invalid:
        problems = ((name if it.field == "text" else it.field, it.message) for it in invalid.errors)
        raise Invalid([FieldError(*it) for it in problems], hint=invalid.hint) from None
    _print_calendar(calendar, as_json=args.json)


async def follow_url(client: Client, args: argparse.Namespace) -> None:
    """Create or replace a calendar that is synced from a URL."""
    url = read_value(args.file, "URL: ").strip()
    if not url:
        raise Invalid([FieldError("address", "is empty")])
    body = {"url": url, "kind": args.kind, "timezone": args.tz}
    path = path_of("calendars", args.calendar, "import")
    _print_calendar(await client.post(path, body, repeatable=True), as_json=args.json)


async def delete_calendar(client: Client, args: argparse.Namespace) -> None:
    await client.delete(path_of("calendars", args.calendar), {})
    echo(f"Deleted {fmt.cell(args.calendar)}.")
