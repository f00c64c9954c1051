# Replicated state: CONTRIBUTING.md says how to change it.
"""The files that the runs of a job have received with `new`."""

from typing import Final

from msgspec.structs import replace

from croncord.domain.jobs.file_pattern import directory_of
from croncord.domain.model import Job, Value
from croncord.domain.runs.record import Run
from croncord.domain.runs.wait import WAITING_MAX, FileId, ReceivedFile
from croncord.state.state import ClusterState, FeatureTable

USED_KEPT: Final = 200
DIRECTORIES_KEPT: Final = 200


class UsedFiles(Value, frozen=True, kw_only=True):
    """The last ctime alone would lose a file with the same ctime, or an older one on another node.

    A job remembers its newest 200 files, and a limit for each of 200 directories. A file below its
    directory's limit is too old to tell whether a run has had it. Beyond 200 directories, one limit
    applies to all.
    """

    newest: tuple[FileId, ...] = ()
    until: FileId | None = None
    """All files up to this one count as used."""
    until_in_directories: tuple[FileId, ...] = ()
    """Likewise, each for its own directory: one that is moved in brings files with old ctimes."""
    returned: tuple[FileId, ...] = ()
    """Unused whatever their age, because their runs did not start."""

    def has(self, file: FileId) -> bool:
        if file in self.returned:
            return False
        limits = (self.until, self.until_beside(file))
        return file in self.newest or any(it is not None and file <= it for it in limits)

    def until_beside(self, file: FileId) -> FileId | None:
        directory = directory_of(file[1])
        return next(
            (it for it in self.until_in_directories if directory_of(it[1]) == directory), None
        )


USED_FILES = FeatureTable("used_files", UsedFiles)


def used_files(state: ClusterState, job: Job, node: str) -> UsedFiles:
    return USED_FILES.of(state).get(_used_key(job, node), UsedFiles())


def _used_key(job: Job, node: str) -> str:
    return f"{job.id}/{node if job.spec.target.every_node else ''}"


def prune_used_files(state: ClusterState) -> None:
    """Drop the entries of purged jobs and removed nodes."""
    table = USED_FILES.of(state)
    for key in list(table):
        job_id, _, node = key.partition("/")
        is_kept = job_id in state.jobs or job_id in state.deleted_jobs
        if not is_kept or (node and node not in state.nodes):
            del table[key]


def use_file(state: ClusterState, job: Job, node: str, file: FileId) -> bool:
    """Mark a file as used; False if it already is."""
    used = used_files(state, job, node)
    if used.has(file):
        return False
    if not used.newest:
        prune_used_files(state)
    newest = sorted((*used.newest, file))
    if len(newest) > USED_KEPT:
        used = _with_limit(used, newest.pop(0))
    returned = tuple(it for it in used.returned if it[1] != file[1])
    USED_FILES.of(state)[_used_key(job, node)] = replace(
        used, newest=tuple(newest), returned=returned
    )
    return True


def _with_limit(used: UsedFiles, dropped: FileId) -> UsedFiles:
    before = used.until_beside(dropped)
    others = (it for it in used.until_in_directories if it != before)
    limits = sorted((*others, max(dropped, before or dropped)))
    until = used.until
    if len(limits) > DIRECTORIES_KEPT:
        oldest = limits.pop(0)
        until = max(oldest, until or oldest)
    return replace(used, until=until, until_in_directories=tuple(limits))


def return_unused_file(state: ClusterState, run: Run) -> None:
    if run.returns_file and run.wait and (file := run.wait.new_file):
        return_file(state, run.job_id, file)


def return_file(state: ClusterState, job_id: str, file: ReceivedFile) -> bool:
    """Make a file new again; False if that is impossible."""
    job = state.jobs.get(job_id)
    if job is None:
        return False
    used = used_files(state, job, file.node)
    entry: FileId | None
    if file.found is None:  # a stored condition can lack it
        entry = max((it for it in used.newest if it[1] == file.path), default=None)
    else:
        entry = file.found.ctime_ns, file.path
        used = replace(used, returned=(*used.returned, entry)[-WAITING_MAX:])
    newest = tuple(it for it in used.newest if it != entry)
    USED_FILES.of(state)[_used_key(job, file.node)] = replace(used, newest=newest)
    return entry is not None
