"""Reading the job files of a commit. A subprocess does this, so the module imports little."""

import hashlib
import os
from collections.abc import Sequence
from typing import Any, Final

import msgspec

from croncord.clock.parser_worker import report_progress
from croncord.features.sources.commit_files import Commit, CommitFiles, DamagedObject, TreeEntry
from croncord.jobfiles.lines import Lines
from croncord.jobfiles.reader import Definition
from croncord.jobfiles.tree import read_tree
from croncord.operations.job_plans import Location, PlanError

DAMAGED: Final = b""
"""The output of `read_commit` if git cannot return a file."""


class ReadRequest(msgspec.Struct):
    commit: Commit
    entries: dict[str, TreeEntry]
    descriptors: tuple[int, int]
    file_bytes_max: int
    source: str
    path: str
    exclude: tuple[str, ...]


class CommitJob(msgspec.Struct):
    spec: Any
    """A `JobSpec` in the subprocess, and its JSON object in the daemon."""
    renamed_from: str
    location: Location
    encoded_lines: bytes
    """Decoded only for a job that has an error."""

    @property
    def file(self) -> str:
        return self.location.file

    @property
    def lines(self) -> Lines:
        return msgspec.msgpack.decode(self.encoded_lines, type=Lines)


class CommitJobs(msgspec.Struct):
    """What the daemon needs of `JobFiles`."""

    jobs: list[CommitJob]
    errors: list[PlanError]
    content: str
    """See `content_digest`."""
    scripts: list[str] = []
    has_path: bool = True


def read_commit(data: bytes) -> bytes:
    """Take a `ReadRequest` as MessagePack, and return `CommitJobs` as JSON."""
    request = msgspec.msgpack.decode(data, type=ReadRequest)
    to_git, from_git = request.descriptors
    with os.fdopen(to_git, "wb", buffering=0) as requests, os.fdopen(from_git, "rb") as responses:
        files = CommitFiles(
            request.commit, request.entries, (requests, responses), request.file_bytes_max
        )

        def read(path: str) -> bytes:
            report_progress(path)
            return files.read(path)

        try:
            found = read_tree(
                files.paths,
                read,
                path=request.path,
                links=files.links,
                link_target=files.link_target,
                exclude=request.exclude,
                source=request.source,
            )
        except DamagedObject:
            return DAMAGED
    jobs = [
        CommitJob(it.spec, it.renamed_from, it.location, msgspec.msgpack.encode(it.lines))
        for it in ([] if found.errors else found.definitions)
    ]
    content = content_digest(found.definitions, found.errors)
    return msgspec.json.encode(
        CommitJobs(jobs, found.errors, content, sorted(found.scripts), found.has_path)
    )


def content_digest(definitions: Sequence[Definition], errors: Sequence[PlanError]) -> str:
    """Identify what job files say. Comments, formats and the places of jobs do not count."""
    digest = hashlib.sha256()
    for it in sorted(definitions, key=lambda it: it.spec.name):
        digest.update(msgspec.json.encode((it.spec, it.renamed_from), order="sorted"))
    digest.update(msgspec.json.encode([(it.file, it.job, it.field, it.message) for it in errors]))
    return digest.hexdigest()
