"""The `--since` and `--until` options of list commands."""

import argparse
from datetime import UTC, datetime

from croncord.cli.parser import SingleValue
from croncord.client.http import Transport
from croncord.errors import Invalid, NotFound
from croncord.operations.jobs import GET_JOB, JobQuery
from croncord.text.timestamps import iso_utc

NAMES = ("since", "until")
EXAMPLES = "12h, 7d, 'yesterday 18:00', 'last night' or 2027-01-31"


def past_time(text: str) -> str:
    """Validate a relative or ISO 8601 time and return it as text. The caller applies the zone."""
    from croncord.schedule.relative import past_instant  # noqa: PLC0415  # slow to import

    try:
        past_instant(text, "UTC", datetime.now(UTC), field="")
    except Invalid as error:
        raise argparse.ArgumentTypeError(error.errors[0].message) from None
    return text.strip()


def add_since_and_until(parser: argparse.ArgumentParser, *, of_runs: bool = True) -> None:
    what = "runs scheduled" if of_runs else "entries recorded"
    of_job = "the job's time zone if you specify a job, otherwise " if of_runs else ""
    zone = f"a time without an offset uses {of_job}this host's time zone"
    parser.add_argument(
        "--since",
        action=SingleValue,
        type=past_time,
        metavar="TIME",
        help=f"only {what} at or after this time, such as {EXAMPLES}; {zone}",
    )
    parser.add_argument(
        "--until",
        action=SingleValue,
        type=past_time,
        metavar="TIME",
        help=f"only {what} before this time",
    )


async def since_and_until(client: Transport, args: argparse.Namespace) -> dict[str, str | None]:
    """Return the given bounds as UTC query parameters."""
    given = {name: text for name in NAMES if (text := getattr(args, name))}
    if not given:
        return {}
    from croncord.schedule.relative import expand_relative, past_instant  # noqa: PLC0415

    now = datetime.now(UTC)
    written = (expand_relative(text, "UTC", now, field=name) for name, text in given.items())
    are_local = any(datetime.fromisoformat(text).tzinfo is None for text in written)
    job = getattr(args, "job", None)
    zone = await _zone_of(client, job) if job and are_local else None
    return {
        name: iso_utc(past_instant(text, zone, now, field=name)) for name, text in given.items()
    }


async def _zone_of(client: Transport, job: str) -> str | None:
    """Return the job's time zone; None if the job no longer exists."""
    try:
        return (await client.call(GET_JOB, JobQuery(job=job))).value.timezone
    except NotFound:
        return None
