"""`croncord cluster retention`: the default retention limits."""

import argparse
from typing import Any

from msgspec.structs import asdict

from croncord.cli.calling import connected, print_reply
from croncord.cli.output import Column, ask, can_ask, note, print_table
from croncord.cli.parser import Verbs, add_verb, at_least_one, size, whole_number
from croncord.client.http import Transport
from croncord.domain.fields import read_fields
from croncord.domain.model import Retention
from croncord.domain.retention import RetentionLimits
from croncord.errors import ConfigError
from croncord.operations import ReadInput
from croncord.operations.cluster import (
    GET_RETENTION,
    SET_RETENTION,
    DefaultRetention,
    DefaultRetentionChange,
)
from croncord.text.parsing import size_text

_OPTIONS = {
    "days": (at_least_one, "N", "delete runs older than N days, including a job's last runs"),
    "runs": (at_least_one, "N", "keep only the newest N runs of a job"),
    "failures": (whole_number, "N", "also keep the newest N failed runs of a job"),
    "bytes": (size, "SIZE", "delete the oldest runs when a job's logs exceed this size"),
}


def add_retention(verbs: Verbs[Any]) -> None:
    verb = add_verb(
        verbs,
        "retention",
        connected(retention),
        "show or change the retention limits of the jobs that do not set their own",
        example=(
            "croncord cluster retention\n"
            "croncord cluster retention --keep-days 400 --keep-runs 10000\n"
            "croncord cluster retention --unset days"
        ),
    )
    for name, (kind, metavar, about) in _OPTIONS.items():
        verb.add_argument(f"--keep-{name}", dest=name, type=kind, metavar=metavar, help=about)
    verb.add_argument(
        "--unset",
        action="append",
        default=[],
        choices=tuple(_OPTIONS),
        help="use the built-in value of this limit again; repeatable",
    )
    verb.add_argument("-y", "--yes", action="store_true", help="do not ask for confirmation")


async def retention(client: Transport, args: argparse.Namespace) -> int:
    given = {name: value for name in _OPTIONS if (value := getattr(args, name)) is not None}
    for name in args.unset:
        if name in given:
            raise ConfigError(f"--keep-{name} contradicts --unset {name}", hint="Omit one of them.")
    reply = await client.call(GET_RETENTION, ReadInput())
    if given or args.unset:
        old = Retention(**asdict(reply.value.configured))
        fields = asdict(old) | given | dict.fromkeys(args.unset)
        change = DefaultRetentionChange(body=read_fields(Retention, fields))
        if warning := _deletion_warning(old, change.body):
            note(warning)
            if not args.yes and can_ask() and not ask("Change the limits?"):
                note("Nothing was changed.")
                return 1
        reply = await client.call(SET_RETENTION, change)
    print_reply(args, reply, _print_limits)
    return 0


def _deletion_warning(old: Retention, new: Retention) -> str:
    if new.days and not old.days:
        return (
            "Unlike the built-in limit, this age limit also deletes a job's last runs and those "
            "of open failures, permanently and within a minute."
        )
    before, after = (RetentionLimits().of(it).by_field() for it in (old, new))
    if any(after[name] < limit for name, limit in before.items()):
        return "A lower limit permanently deletes runs within a minute."
    return ""


def _print_limits(view: DefaultRetention) -> None:
    configured = asdict(view.configured)
    columns: list[Column[tuple[str, int]]] = [
        Column("LIMIT", lambda it: it[0]),
        Column("VALUE", lambda it: size_text(it[1]) if it[0] == "bytes" else str(it[1])),
        Column("SOURCE", lambda it: "built-in" if configured[it[0]] is None else "cluster"),
    ]
    print_table(columns, list(asdict(view.effective).items()), "")
