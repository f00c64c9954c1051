"""API operations for artifacts."""

import msgspec

from croncord.operations import Operation
from croncord.operations.runs import Count, RunRead
from croncord.protocol.artifacts import KeptFile, LeftOutFile


class FilesQuery(RunRead, frozen=True, kw_only=True):
    attempt: Count | None = None


class FileQuery(FilesQuery, frozen=True, kw_only=True):
    path: str


class FileList(msgspec.Struct, frozen=True, kw_only=True):
    """The artifacts of one attempt of a run.

    `left_out` lists the first few files that were not stored.
    """

    items: tuple[KeptFile, ...]
    left_out: tuple[LeftOutFile, ...]
    """The run record has the total number of files that were not stored."""


LIST_ARTIFACTS = Operation(
    "GET /api/v1/runs/{run}/files", FilesQuery, FileList, "List a run's artifacts"
)
DOWNLOAD_ARTIFACT = Operation(
    "GET /api/v1/runs/{run}/files/{path}",
    FileQuery,
    bytes,
    "Download an artifact. The path can contain slashes",
    media=("application/octet-stream",),
)
