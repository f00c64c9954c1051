"""`croncord run logs`: print the logs of a run to standard output, byte for byte apart from gaps."""

import argparse
from contextlib import aclosing
from typing import Any

from msgspec.structs import replace

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.output import note, print_bytes
from croncord.cli.parser import SingleValue, Verbs, add_alias, add_verb, whole_number
from croncord.cli.runs.log_stream import Piece, Position, read_output
from croncord.cli.runs.reference import add_run_argument, find_run
from croncord.client.http import Transport
from croncord.client.waiting import wait_for_attempt_after
from croncord.operations.runs import GET_RUN, LogQuery, RunQuery


def add_verb_log(verbs: Verbs[Any], noun: str, example: str) -> None:
    """Add `logs` to `job` or `run`. `example` is the argument in the help."""
    log = add_verb(
        verbs,
        "logs",
        connected(show_log),
        "print the logs (stdout and stderr) of a run",
        example=(
            f"croncord {noun} logs {example} > backup.out\ncroncord {noun} logs -f --tail 20 backup"
        ),
        prints_data=False,
    )
    add_run_argument(log)
    log.add_argument(
        "-f", "--follow", action="store_true", help="stream the logs until the run finishes"
    )
    log.add_argument("--tail", type=whole_number, metavar="N", help="only the last N lines")
    log.add_argument(
        "--attempt", type=whole_number, metavar="N", help="attempt number; default: the latest"
    )
    log.add_argument(
        "--stream",
        action=SingleValue,
        choices=("stdout", "stderr"),
        help="only this stream; default: both",
    )
    add_alias(verbs, "log", of="logs")


async def show_log(client: Transport, args: argparse.Namespace) -> None:
    args.run = await find_run(client, args.run, "newest" if args.follow else "newest started")
    run = (await client.call(GET_RUN, RunQuery(run=args.run))).value
    attempt = run.attempt if args.attempt is None else args.attempt
    if attempt == run.attempt and run.reason == "unreported":
        note(f"note: {fmt.cell(run.delegated_to)} has not reported this run or sent any logs")
    if failure := run.storage_failure(attempt):
        note(f"note: the logs are incomplete: {fmt.cell(failure)}")
    query = LogQuery(run=args.run, attempt=attempt, stream=args.stream or "", follow=args.follow)
    await _copy(client, replace(query, tail=args.tail))
    if args.follow and args.attempt is None:
        await _follow_retries(client, query, attempt)


async def follow_run(client: Transport, run_id: str, attempt: int) -> None:
    """Stream a run's logs from that attempt on."""
    query = LogQuery(run=run_id, attempt=attempt, follow=True)
    await _copy(client, query)
    await _follow_retries(client, query, attempt)


async def _follow_retries(client: Transport, query: LogQuery, attempt: int) -> None:
    """Stream the logs of all attempts after the given one."""
    while following := await wait_for_attempt_after(client, query.run, attempt):
        attempt = following
        note(f"attempt {attempt}:")
        await _copy(client, replace(query, attempt=attempt))


async def _copy(client: Transport, query: LogQuery) -> None:
    position = Position()
    async with aclosing(read_output(client, query, position)) as pieces:
        async for piece in pieces:
            _show(piece)
    if position.cut_short:
        note("note: the end of the logs is missing")


def _show(piece: Piece) -> None:
    if piece.is_message:
        for line in piece.data.decode(errors="replace").strip().split("\n"):
            note(f"note: {fmt.printable(line)}")
    else:
        print_bytes(piece.data)
