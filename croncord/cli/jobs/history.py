"""`croncord job history`, `logs` and `kill`: the commands of `croncord run`, for one job."""

import argparse
from typing import Any

from croncord.cli.calling import connected
from croncord.cli.parser import Verbs, add_alias, add_verb
from croncord.cli.runs.commands import add_run_filters, add_verb_kill, find_runs, print_runs
from croncord.cli.runs.logs import add_verb_log
from croncord.client.http import Transport


def add_verbs(verbs: Verbs[Any]) -> None:
    history = add_verb(
        verbs,
        "history",
        connected(show_history),
        "list the runs of a job, newest first",
        example="croncord job history backup --state failed",
    )
    history.add_argument("job", metavar="NAME", help="job name")
    add_run_filters(history)
    add_verb_log(verbs, "job", "backup")
    add_verb_kill(verbs, "job", "backup")
    add_alias(verbs, "runs", of="history")


async def show_history(client: Transport, args: argparse.Namespace) -> None:
    """Print the runs of a job. A deleted job can be specified by ID."""
    runs = await find_runs(client, args)
    print_runs(runs, as_json=args.json, of_one_job=True)
