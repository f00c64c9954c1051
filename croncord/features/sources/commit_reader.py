"""Reading the job files of a commit. A subprocess does this, so the module imports little."""

import hashlib
import os
from collections.abc import Iterable, Sequence
from typing import Any, Final

import msgspec

from croncord.clock.parser_worker import report_progress
from croncord.features.sources.commit_files import Commit, CommitFiles, DamagedObject, TreeEntry
from croncord.jobfiles.lines import Lines
from croncord.jobfiles.reader import Definition, FileSummary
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
    known: dict[str, FileSummary]
    """The job files that need no reading."""


class CommitJob(msgspec.Struct):
    spec: Any
    """The JSON object of a `JobSpec`. In the subprocess, usually the `JobSpec` itself."""
    renamed_from: str
    created_at: str
    location: Location
    encoded_lines: bytes
    """Decoded only for a job that has an error."""
    digest: bytes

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
    summaries: dict[str, FileSummary] = {}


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
                known=request.known,
            )
        except DamagedObject:
            return DAMAGED
    if found.errors:
        content = content_digest(map(_digest, found.definitions), found.errors)
        result = CommitJobs([], found.errors, content, sorted(found.scripts), found.has_path)
    else:
        jobs = [_commit_job(it) for it in found.definitions]
        result = valid_commit(jobs, sorted(found.scripts), found.summaries)
    return msgspec.json.encode(result)


def valid_commit(
    jobs: list[CommitJob], scripts: list[str], summaries: dict[str, FileSummary]
) -> CommitJobs:
    content = content_digest((it.digest for it in jobs), [])
    return CommitJobs(jobs, [], content, scripts, summaries=summaries)


def content_digest(job_digests: Iterable[bytes], errors: Sequence[PlanError]) -> str:
    """Identify what job files say. Comments, formats and the places of jobs do not count."""
    digest = hashlib.sha256(b"".join(sorted(job_digests)))
    digest.update(msgspec.json.encode([(it.file, it.job, it.field, it.message) for it in errors]))
    return digest.hexdigest()


def _commit_job(it: Definition) -> CommitJob:
    lines = msgspec.msgpack.encode(it.lines)
    return CommitJob(_spec(it), it.renamed_from, it.created_at, it.location, lines, _digest(it))


def _spec(it: Definition) -> Any:
    if it.spec.autonomous or "autonomous" not in it.lines.keys:
        return it.spec
    # An adopted job keeps the field if its definition omits it.
    return msgspec.to_builtins(it.spec) | {"autonomous": False}


def _digest(it: Definition) -> bytes:
    return hashlib.sha256(
        msgspec.json.encode((_spec(it), it.renamed_from), order="sorted")
    ).digest()
