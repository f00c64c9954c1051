"""`croncord run artifacts`: list or download the artifacts of a run."""

import argparse
import contextlib
import hashlib
import os
from pathlib import Path
from typing import Any, Final

from croncord.cli import format as fmt
from croncord.cli.output import Column, echo, note, print_json, print_table
from croncord.cli.parser import Verbs, add_verb, whole_number
from croncord.cli.runs.reference import add_run_argument, with_run
from croncord.client.http import Transport
from croncord.errors import ConfigError, NotFound, Unreachable
from croncord.features.artifacts.operations import (
    DOWNLOAD_ARTIFACT,
    LIST_ARTIFACTS,
    FileQuery,
    FilesQuery,
)
from croncord.protocol.artifacts import KeptFile, make_executable, path_below
from croncord.text.os_errors import os_error_text

_QUIET_SECONDS: Final = 60


def add_verbs(verbs: Verbs[Any]) -> None:
    files = add_verb(
        verbs,
        "artifacts",
        with_run(show_files, "newest started"),
        "list or download the artifacts of a run: the files it wrote to $CRONCORD_FILES",
        example=(
            "croncord run artifacts 06kh1v7qbs8n2g5m9k3d0r4c\n"
            "croncord run artifacts 06kh1v7qbs8n2g5m9k3d0r4c report.pdf --to /tmp"
        ),
    )
    add_run_argument(files)
    files.add_argument("names", nargs="*", metavar="NAME", help="artifact names; default: all")
    files.add_argument(
        "--to", type=Path, metavar="DIR", help="download the artifacts into this directory"
    )
    files.add_argument(
        "--attempt", type=whole_number, metavar="N", help="attempt number; default: the latest"
    )


async def show_files(client: Transport, args: argparse.Namespace) -> None:
    reply = await client.call(LIST_ARTIFACTS, FilesQuery(run=args.run, attempt=args.attempt))
    found = reply.value
    wanted = [file for file in found.items if not args.names or file.name in args.names]
    missing = set(args.names) - {file.name for file in wanted}
    if missing:
        names = ", ".join(map(fmt.cell, sorted(missing)))
        raise NotFound(
            f"artifact not found: {names}",
            hint="Run the command without names to list the run's artifacts.",
        )
    if args.to is not None:
        for file in wanted:
            await _download(client, args, file)
    if args.json:
        items = [it for it in reply.json["items"] if not args.names or it["name"] in args.names]
        print_json(reply.json | {"items": items})
        return
    if args.to is None:
        columns: list[Column[KeptFile]] = [
            Column("NAME", lambda file: fmt.cell(file.name)),
            Column("SIZE", lambda file: fmt.size(file.size), align="right"),
        ]
        print_table(columns, wanted, "The run has no artifacts.")
    else:
        echo(f"Downloaded {fmt.plural(len(wanted), 'file')} to {args.to}.")
    for left_out in found.left_out:
        note(f"not stored: {fmt.cell(left_out.name)}: {left_out.reason}")


async def _download(client: Transport, args: argparse.Namespace, file: KeptFile) -> None:
    """Download to a temporary file, verify its digest, then replace the destination."""
    destination = path_below(args.to, file.name)
    temporary = destination.with_name(f".croncord-{os.getpid()}")
    query = FileQuery(run=args.run, path=file.name, attempt=args.attempt)
    digest = hashlib.sha256()
    try:
        destination.parent.mkdir(parents=True, exist_ok=True)
        with temporary.open("wb") as target:
            async with client.stream(
                DOWNLOAD_ARTIFACT, query, quiet_seconds=_QUIET_SECONDS
            ) as pieces:
                async for piece in pieces:
                    digest.update(piece)
                    target.write(piece)
        if digest.hexdigest() != file.sha256:
            raise Unreachable(
                f"the download of {file.name} is incomplete or corrupt", hint="Try again."
            )
        if file.executable:
            make_executable(temporary)
        temporary.replace(destination)
    except OSError as error:
        raise ConfigError(f"{destination}: {os_error_text(error)}") from error
    finally:
        with contextlib.suppress(OSError):
            temporary.unlink()
