"""`croncord calendar`: manage calendars that allow or block scheduled runs."""

import argparse
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import add_operation, connected, print_reply
from croncord.cli.node_url import require_node_url
from croncord.cli.output import Column, echo, note, print_fields, print_table
from croncord.cli.parser import Nouns, add_noun, add_verb, existing_path
from croncord.cli.secret_input import read_value
from croncord.client.http import Transport
from croncord.domain.fields import write_fields
from croncord.errors import FieldError, Invalid
from croncord.features.calendars import operations as ops
from croncord.features.calendars.ical_files import BYTES_MAX, calendar_text
from croncord.text.files import read_bytes


def add_parser(nouns: Nouns[Any]) -> None:
    verbs = add_noun(
        nouns,
        "calendar",
        "manage calendars that allow or block scheduled runs, such as holidays or working hours",
    )
    add_operation(
        verbs,
        "list",
        ops.LIST_CALENDARS,
        _print_list,
        "list calendars",
        example="croncord calendar list",
    )
    add_operation(
        verbs,
        "show",
        ops.GET_CALENDAR,
        _print_calendar,
        "show the details of a calendar",
        example="croncord calendar show holidays",
    )
    put = add_verb(
        verbs,
        "set",
        connected(set_calendar),
        "create or replace a calendar",
        example=(
            "croncord calendar set holidays --date 12-25 --date 01-01\n"
            "croncord calendar set freeze --date $(date -I)/$(date -I -d +7days)\n"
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
    edit = add_verb(
        verbs,
        "edit",
        connected(edit_calendar),
        "change the time zone of a calendar, and keep its dates",
        example="croncord calendar edit holidays --tz Europe/Berlin",
    )
    edit.add_argument("calendar", metavar="NAME", help="calendar name")
    edit.add_argument("--tz", "--timezone", required=True, metavar="ZONE", help="new time zone")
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
    add_operation(
        verbs,
        "delete",
        ops.DELETE_CALENDAR,
        "Deleted {calendar}.",
        "delete a calendar that no job uses",
        example="croncord calendar delete holidays",
    )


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
    verb.add_argument(
        "--tz", "--timezone", default="UTC", metavar="ZONE", help="time zone; default: UTC"
    )


def _print_list(calendars: ops.CalendarList) -> None:
    columns: list[Column[ops.CalendarView]] = [
        Column("NAME", lambda c: fmt.cell(c.name)),
        Column("TYPE", lambda c: c.kind),
        Column("TIME ZONE", lambda c: fmt.cell(c.timezone)),
        Column("TIMES", _summary, wraps=True),
        Column("JOBS", lambda c: fmt.cell(c.jobs)),
    ]
    print_table(columns, calendars.items, "There are no calendars yet.")


def _summary(calendar: ops.CalendarView) -> str:
    parts = [fmt.cell(it) for it in (calendar.dates, calendar.weekdays, calendar.times) if it]
    if calendar.periods:
        parts.append(fmt.plural(len(calendar.periods), "period"))
    if source := calendar.source:
        parts.append("sync failed" if source.error else f"from {source.address}")
    return "; ".join(parts)


def _print_calendar(calendar: ops.CalendarView) -> None:
    rule = "do not run during" if calendar.kind == "blackout" else "run only during"
    echo(f"{fmt.cell(calendar.name)}: jobs {rule} these times.")
    fields = [
        ("description", fmt.cell(calendar.description)),
        ("timezone", fmt.cell(calendar.timezone)),
        ("dates", fmt.cell(calendar.dates)),
        ("weekdays", fmt.cell(calendar.weekdays)),
        ("times", fmt.cell(calendar.times)),
    ]
    fields += [("period", f"{it.start} to {it.end}") for it in calendar.periods]
    if source := calendar.source:
        fields.append(("synced from", f"{source.address} at {source.read_at}"))
        fields.append(("sync error", fmt.cell(source.error)))
    print_fields([*fields, ("jobs", fmt.cell(calendar.jobs))])
    if calendar.moved:
        echo()
        echo("The last change of this calendar moved these runs:")
    for it in calendar.moved:
        late = " (in the past: the job's misfire policy applies)" if it.is_misfire else ""
        echo(f"  {fmt.cell(it.job)}: from {it.before or 'never'} to {it.after or 'never'}{late}")
    if calendar.needs_dates:
        note("Warning: this business calendar has no date in the next twelve months.")


async def set_calendar(client: Transport, args: argparse.Namespace) -> None:
    names = ("kind", "description", "dates", "weekdays", "times")
    body = {name: getattr(args, name) for name in names} | {"timezone": args.tz}
    definition = ops.CalendarDefinition(calendar=args.calendar, body=body)
    print_reply(args, await client.call(ops.PUT_CALENDAR, definition), _print_calendar)


async def edit_calendar(client: Transport, args: argparse.Namespace) -> None:
    held = await client.call(ops.GET_CALENDAR, ops.CalendarQuery(calendar=args.calendar))
    body = write_fields(held.value) | {"timezone": args.tz}
    definition = ops.CalendarDefinition(calendar=args.calendar, body=body)
    print_reply(args, await client.call(ops.PUT_CALENDAR, definition), _print_calendar)


async def import_file(client: Transport, args: argparse.Namespace) -> None:
    name = str(args.file)
    text = calendar_text(read_bytes(args.file, at_most=BYTES_MAX))
    try:
        await _import(client, args, text=text)
    except Invalid as invalid:
        errors = ((name if it.field == "text" else it.field, it.message) for it in invalid.errors)
        raise Invalid([FieldError(*it) for it in errors], hint=invalid.hint) from None


async def follow_url(client: Transport, args: argparse.Namespace) -> None:
    url = read_value(args.file, "URL: ").strip()
    hint = "Omit --url and enter the calendar's URL at the prompt, or use --file."
    await require_node_url(client, args, hint, subject=url)
    if not url:
        raise Invalid([FieldError("address", "is empty")])
    await _import(client, args, url=url)


async def _import(
    client: Transport, args: argparse.Namespace, *, text: str = "", url: str = ""
) -> None:
    body = ops.ImportBody(text=text, url=url, kind=args.kind, timezone=args.tz)
    request = ops.CalendarImport(calendar=args.calendar, body=body)
    print_reply(args, await client.call(ops.IMPORT_CALENDAR, request), _print_calendar)
