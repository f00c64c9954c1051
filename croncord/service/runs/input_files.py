"""Input files of a run.

They are stored like artifacts: under the run ID, on three nodes, until the run record is deleted.
The receiving node stores them before the run is committed, so the executing node can find them.
"""

import hashlib
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import aclosing, asynccontextmanager
from pathlib import PurePosixPath, PureWindowsPath
from typing import Final, NamedTuple

import msgspec

from croncord.domain.model import JobSpec
from croncord.domain.runs.log_replicas import choose_replicas
from croncord.domain.runs.record import InputFiles, Run, RunFiles
from croncord.errors import Conflict, CronCordError, OutcomeUnknown, StoreError, TooLarge
from croncord.protocol.artifacts import PART_BYTES_MAX, FullFrames, KeptFile, Listing, StoredFiles
from croncord.protocol.ports import LogKey, RunLogs
from croncord.service.idempotency import note_content
from croncord.service.state_client import StateClient
from croncord.state.cluster.worker_orders import is_worker

BYTES_MAX: Final = 256 * 2**20
"""Limit for all input files of a run together."""


class InputFile(NamedTuple):
    """An uploaded file for a parameter."""

    name: str
    pieces: AsyncGenerator[bytes, None]
    """The content; can be read only once."""


Files = Mapping[str, InputFile]
"""Input files by parameter name."""


class InputFileService:
    """Stores input files on this node, and retrieves those of earlier runs."""

    def __init__(self, state_client: StateClient, logs: RunLogs, name: str) -> None:
        self._state_client = state_client
        self._logs = logs
        self._name = name

    @asynccontextmanager
    async def kept_for(self, run_id: str, files: Files) -> AsyncIterator[InputFiles | None]:
        """Store the files while a run is created, and delete them if it was not.

        Raises TooLarge, StoreError, Conflict.
        """
        if not files:
            yield None
            return
        key = LogKey(run_id, 0).files
        try:
            yield await self._keep(key, files)
        except OutcomeUnknown:  # the run may have been created
            raise
        except BaseException:
            await self._drop_unused(key)
            raise
        await self._drop_unused(key)  # a retry may have returned an earlier run

    async def _drop_unused(self, key: LogKey) -> None:
        if self._state_client.state.run(key.run_id) is None:
            await self._logs.delete([key])

    async def _keep(self, key: LogKey, files: Files) -> InputFiles:
        frames = FullFrames()
        kept = []
        size = 0
        at = await self._logs.open(key, started_at=self._state_client.now())
        for parameter, file in files.items():
            digest = hashlib.sha256()
            begun = size
            async with aclosing(file.pieces) as pieces:
                async for piece in pieces:
                    size += len(piece)
                    if size > BYTES_MAX:
                        raise TooLarge(
                            f"the input files of a run must not exceed {BYTES_MAX // 2**20} MiB "
                            "in total"
                        )
                    digest.update(piece)
                    at = await self._logs.append(key, at, frames.add(piece))
            name = f"{parameter}/{file.name}"
            kept.append(KeptFile(name=name, size=size - begun, sha256=digest.hexdigest()))
        note_content({file.name: file.sha256 for file in kept})
        listing = msgspec.json.encode(Listing(files=tuple(kept)))
        await self._logs.append(key, at, frames.add(listing) + frames.end())
        stored = await self._logs.close(key)
        if stored.truncated_bytes or not stored.complete:
            raise StoreError(
                "this node does not have enough disk space for the input files",
                hint="Send the request to another node.",
            )
        nodes = self._state_client.state.nodes.values()
        up = [node.name for node in nodes if node.up and not is_worker(node)]
        return InputFiles(
            run=key.run_id,
            names={parameter: file.name for parameter, file in files.items()},
            files=RunFiles(count=len(kept), bytes=size, stored=stored),
            replicas=choose_replicas(key.run_id, self._name, up),
        )

    async def checksums(self, given: InputFiles | None) -> dict[str, str]:
        """Return the SHA-256 of each stored input file, by `PARAMETER/NAME`."""
        if given is None:
            return {}
        listing = await stored_files(self._logs, given).listing()
        return {file.name: file.sha256 for file in listing.files}

    async def of_earlier(self, run: Run, spec: JobSpec, instead: Files) -> Files:
        """Return `instead` plus the earlier run's files for the job's other file parameters.

        Raises Conflict if those files are unavailable.
        """
        wanted = {it.name for it in spec.parameters if it.kind == "file"} - instead.keys()
        if run.given is None or wanted.isdisjoint(run.given.names):
            return instead
        stored = stored_files(self._logs, run.given)
        try:
            listing = await stored.listing()
        except CronCordError as error:
            raise Conflict(
                f"the input files of run {run.id} are not available: {error.message}",
                hint="Start a new run of the job and upload the files again.",
            ) from error
        found = dict(instead)
        for file, at in listing.places():
            parameter, _, name = file.name.partition("/")
            if parameter in wanted:
                found[parameter] = InputFile(name, stored.contents(file, at))
        return found


async def read_checksums(files: Files) -> dict[str, str]:
    """Consume files without storing them, and return what `InputFileService.checksums` would."""
    found = {}
    for parameter, file in files.items():
        digest = hashlib.sha256()
        async with aclosing(file.pieces) as pieces:
            async for piece in pieces:
                digest.update(piece)
        found[f"{parameter}/{file.name}"] = digest.hexdigest()
    return found


def stored_files(logs: RunLogs, given: InputFiles) -> StoredFiles:
    """Return a reader for a run's input files."""
    return StoredFiles(logs, LogKey(given.run, 0), given.files, given.replicas)


def file_name(text: str) -> str:
    """Return a safe file name for the script, without any directory sent by the client."""
    name = PurePosixPath(PureWindowsPath(text).name).name
    plain = "".join(letter for letter in name if letter.isprintable()).strip()
    short = plain.encode()[-PART_BYTES_MAX:].decode(errors="ignore")
    return "file" if short in {"", ".", ".."} else short
