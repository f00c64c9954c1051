"""The `--job` and `--tag` options of commands that read many runs."""

import argparse

from croncord.cli.parser import SingleValue
from croncord.client.http import Transport
from croncord.operations.jobs import GET_JOB, JobQuery
from croncord.operations.runs import LIST_RUNS, RunsQuery


def add_job_and_tag(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--job", action=SingleValue, metavar="NAME", help="only runs of this job")
    parser.add_argument(
        "--tag",
        action="append",
        metavar="TAG",
        help="only runs of jobs with this tag; repeat it to require several tags",
    )


async def require_known_job(client: Transport, job: str) -> None:
    """Raise NotFound, with suggestions, unless the job exists or was deleted and still has runs."""
    if not (await client.call(LIST_RUNS, RunsQuery(job=job, limit=1))).json["items"]:
        await client.call(GET_JOB, JobQuery(job=job))
