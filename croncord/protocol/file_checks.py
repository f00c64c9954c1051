"""File conditions: what a node must check, what a check returns, and what the node reports."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

import msgspec

from croncord.domain.model import Instant
from croncord.domain.runs.stable_hash import stable_hash
from croncord.domain.runs.wait import FileId

STATUS_TEXTS: Final = {
    "unchecked": "not checked yet",
    "missing": "no such file",
    "no_new": "no new file",
    "too_old": (
        "found files that are too old to tell whether a run has received them "
        "(use touch on a file to have it processed)"
    ),
    "other_file": "the file at that path is not the one that the run received",
    "not_a_file": "not a regular file",
    "too_small": "smaller than min_bytes",
    "settling": "found, but not yet unchanged for steady_seconds",
    "growing": "still growing",
    "ready": "ready, and accepted once all of the run's files are and no earlier run has it",
    "denied": "permission denied for the job's user",
    "bad_name": "the file name is not valid UTF-8",
    "too_many": "more than 100,000 directory entries to search",
    "io_error": "the file system returned an error",
    "hangs": "the check hangs (unresponsive mount?)",
    "user_refused": "the job's user does not exist or is not allowed",
    "failed": "the check failed (see the node's log)",
}
EXCEPTIONS_MAX: Final = 50
"""Members forward the status reports of all their workers in one bounded message."""


class FileQuery(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    key: int
    """See `status_key`."""
    path: str
    is_literal: bool = False
    is_new: bool = False
    ctime_ns: int | None = None
    """The only version of the file that counts."""
    min_bytes: int = 0
    steady_seconds: int = 0


class RunWatch(msgspec.Struct, frozen=True):
    """The files that a run lacks. It stands for the newer runs that lack the same files."""

    run_id: str
    queries: tuple[FileQuery, ...]


class JobWatch(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The files that one node checks for one version of a job."""

    job_id: str
    job_version: int
    user: str = ""
    needs_own_user: bool = False
    newest_wait: Instant
    runs: tuple[RunWatch, ...]
    used: tuple[FileId, ...] = ()
    used_until: FileId | None = None
    used_until_in_directories: tuple[FileId, ...] = ()
    returned: tuple[FileId, ...] = ()
    """See `UsedFiles`."""


class FileInfo(msgspec.Struct, frozen=True, array_like=True):
    ctime_ns: int
    path: str
    size: int
    mtime_ns: int
    is_readable: bool = True


class Listing(msgspec.Struct, frozen=True, array_like=True):
    """The oldest matching files that are large enough and unused, or the reason for none."""

    files: tuple[FileInfo, ...] = ()
    status: str = "missing"


FileCheck = Callable[[JobWatch], Awaitable[Sequence[Listing]]]
"""Returns a listing for each query of each run, in order. It may never return."""


class FileStatuses(msgspec.Struct, frozen=True, kw_only=True):
    """A node's keys of `STATUS_TEXTS` for the waits that began up to `newest_wait`."""

    newest_wait: Instant
    usual: str
    """The status of all other conditions; empty if there are too many exceptions."""
    exceptions: dict[int, str]


def status_key(job_id: str, job_version: int, position: int, path: str) -> int:
    return stable_hash(job_id, str(job_version), str(position), path)
