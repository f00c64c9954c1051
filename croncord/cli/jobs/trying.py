"""`croncord job try`: start a test run of a script or job file."""

import argparse
import contextlib
import sys
from pathlib import Path
from typing import Any

from croncord.cli.calling import connected, print_reply
from croncord.cli.jobs.checks import get_job
from croncord.cli.jobs.files import read_jobs
from croncord.cli.jobs.options import read_script, replace_code, set_field
from croncord.cli.jobs.run import describe_run
from croncord.cli.output import note
from croncord.cli.parser import Verbs, add_verb, option_type
from croncord.cli.runs.logs import follow_run
from croncord.client.http import Transport
from croncord.client.waiting import (
    wait_until_ended,
)
from croncord.domain.fields import merge_patch, write_sparse
from croncord.domain.jobs.field_text import parse_command
from croncord.domain.runs.lifecycle import RunState
from croncord.errors import ConfigError
from croncord.jobfiles.formats import format_of
from croncord.operations import Json
from croncord.operations import jobs as ops


def add_verbs(verbs: Verbs[Any]) -> None:
    trying = add_verb(
        verbs,
        "try",
        connected(try_job),
        "start a test run of a script, command line or job file without saving it, and stream the logs",
        example=(
            "croncord job try sweep.sh\n"
            "croncord job try --command 'df -h'\n"
            "croncord job try backup.sh --job backup   # use the settings of the job backup\n"
            "croncord job try new-job.toml --json   # the logs go to standard error"
        ),
    )
    code = trying.add_mutually_exclusive_group()
    code.add_argument(
        "file",
        nargs="?",
        metavar="FILE",
        help="a script, or a .toml, .json or .yaml file with one job",
    )
    code.add_argument("--command", help="command line to run, as in `job create`")
    code.add_argument(
        "--args",
        metavar="'ARG...'",
        type=option_type(parse_command),
        help="arguments for the image's ENTRYPOINT, as in `job create`",
    )
    trying.add_argument(
        "--job", metavar="NAME", help="run the script with the settings of this job"
    )
    trying.add_argument(
        "--image",
        help="run the script in a container of this image; without a script, run the image",
    )


async def try_job(client: Transport, args: argparse.Namespace) -> int:
    """Start a test run and stream its logs. Return 1 if it did not succeed."""
    definition = ops.JobFields(body=await _test_definition(client, args))
    run = (await client.call(ops.TRY_JOB, definition)).value
    note(f"Test run {run.id}:")
    with contextlib.redirect_stdout(sys.stderr if args.json else sys.stdout):
        await follow_run(client, run.id, run.attempt)
    reply = await wait_until_ended(client, run.id)
    print_reply(args, reply, lambda run: note(describe_run(run, is_followed=True)))
    return 0 if reply.value.state == RunState.SUCCEEDED else 1


async def _test_definition(client: Transport, args: argparse.Namespace) -> Json:
    """Return the job definition for a test run. Raises Invalid and ConfigError."""
    if args.image == "":
        raise ConfigError("--image is empty", hint="Name an image, or omit --image.")
    if all(it is None for it in (args.file, args.command, args.args, args.image)):
        raise ConfigError(
            "FILE, --command or --image is required",
            hint="To start a saved job as it is, use `croncord job run NAME`.",
        )
    if args.file is None or not format_of(args.file):
        job = (await get_job(client, args.job)).json if args.job else {}
        patch = {} if args.file is None else {"script": read_script(args.file)}
        if args.image:
            set_field(patch, "container.image", args.image)
        if args.args is not None:
            set_field(patch, "container.args", args.args)
        replace_code(patch, job, args.command)
        return dict(merge_patch(job, patch))
    if args.job or args.image:
        option = "--job" if args.job else "--image"
        raise ConfigError(
            f"{option} works only with a script, not with a job file", hint=f"Omit {option}."
        )
    jobs = read_jobs(Path(args.file)).jobs
    if len(jobs) != 1:
        raise ConfigError(
            f"{args.file} defines {len(jobs)} jobs", hint="Use a file with exactly one job."
        )
    return write_sparse(jobs[0])
