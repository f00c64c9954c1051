"""Selection of jobs by name or by tag."""

import argparse
from collections.abc import Sequence
from typing import Any

from croncord.cli.jobs.checks import get_job
from croncord.client.http import Transport
from croncord.errors import ConfigError, NotFound
from croncord.operations import jobs as ops

Job = dict[str, Any]
"""A job as the node sent it, so that unknown fields are not silently dropped."""


def add_selection(
    parser: argparse.ArgumentParser, *, about: str = "job names", sets_tags: bool = False
) -> None:
    """Add job names and `--with-tag`, which is also `--tag` unless the command `sets_tags`."""
    parser.add_argument("jobs", nargs="*", metavar="NAME", help=about)
    parser.add_argument(
        "--with-tag",
        *(() if sets_tags else ("--tag",)),
        action="append",
        type=_tag,
        metavar="TAG",
        help="select all jobs with this tag instead of naming them; repeat to require several tags",
    )


def _tag(text: str) -> str:
    if not text.strip():
        raise argparse.ArgumentTypeError("the tag is empty")
    return text


async def selected_jobs(
    client: Transport, args: argparse.Namespace, *, scripts: bool = False
) -> list[Job]:
    """Return each selected job once. Raises NotFound for an unknown name or an unused tag."""
    if bool(args.jobs) == bool(args.with_tag):
        raise ConfigError(
            "specify either job names or --with-tag",
            hint=f"For example: `croncord job {args.verb} backup report` or `croncord job {args.verb} --with-tag prod`.",
        )
    if args.jobs:
        return await _named_jobs(client, args.jobs)
    if jobs := await listed_jobs(client, args.with_tag, scripts=scripts):
        return jobs
    raise NotFound(
        f"no job is tagged {' and '.join(map(repr, args.with_tag))}",
        hint="List jobs and their tags with `croncord job list`.",
    )


async def listed_jobs(
    client: Transport, tags: Sequence[str] = (), *, scripts: bool = False
) -> list[Job]:
    """Return the jobs that have all the tags, sorted by name."""
    query = ops.JobsQuery(tag=tuple(tags), scripts=scripts)
    return list((await client.call_all(ops.LIST_JOBS, query)).json)


async def _named_jobs(client: Transport, names: Sequence[str]) -> list[Job]:
    jobs = [(await get_job(client, name)).json for name in names]
    return list({job["id"]: job for job in jobs}.values())
