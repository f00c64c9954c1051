"""The options `--for`, `--until` and `--note` of pauses, mutes and acknowledgments."""

import argparse

from croncord.cli.parser import duration, moment
from croncord.domain.model import SECONDS_MAX
from croncord.operations import QuietBody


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


def quiet_body(args: argparse.Namespace) -> QuietBody:
    return QuietBody(for_seconds=args.for_seconds, until=args.until or "", note=args.note or "")
