"""The options `--for`, `--until` and `--note` of pauses, mutes and acknowledgments."""

import argparse

from croncord.cli.parser import duration, moment
from croncord.client.http import Transport
from croncord.domain.feature_level import Rule
from croncord.domain.model import SECONDS_MAX
from croncord.errors import Conflict
from croncord.operations import INDEFINITELY, QuietBody
from croncord.operations.cluster import GET_CLUSTER


def add_quiet_options(verb: argparse.ArgumentParser, ending: str, zone: str) -> None:
    end = verb.add_mutually_exclusive_group()
    end.add_argument(
        "--for",
        dest="for_seconds",
        type=_length,
        metavar="DURATION",
        help=f"{ending} after this long, such as 2h",
    )
    end.add_argument(
        "--until",
        type=moment,
        metavar="TIME",
        help=f"{ending} at this time, such as 2027-01-31T22:00; in {zone} unless it has an offset",
    )
    verb.add_argument("--note", metavar="TEXT", help="the reason, which other users see")


def _length(text: str) -> int:
    seconds = duration(text)
    if not 1 <= seconds <= SECONDS_MAX:
        raise argparse.ArgumentTypeError(f"{text!r} is not between 1 second and 366 days")
    return seconds


async def quiet_body(client: Transport, args: argparse.Namespace) -> QuietBody:
    """Return the options. Raises Conflict if an older node could ignore them."""
    body = QuietBody(for_seconds=args.for_seconds, until=args.until or "", note=args.note or "")
    if body != INDEFINITELY:
        await require_rule(client, Rule.TIMED_PAUSES, "--for, --until and --note")
    return body


async def require_rule(client: Transport, rule: Rule, options: str) -> None:
    """Raise Conflict if the cluster's feature level is too low for these options."""
    cluster = (await client.call(GET_CLUSTER, GET_CLUSTER.input())).value
    if not rule.applies_at(cluster.level.agreed):
        raise Conflict(
            f"{options} need cluster feature level {rule.level}, so nothing was changed",
            hint="Finish upgrading the cluster, or omit these options.",
        )
