"""The job files of the last valid commit that a node has read, so that it reads only changed ones.

Reading a job file depends only on its blob and those of its script files, and not on the cluster.
"""

from typing import Final, NamedTuple

from croncord.features.sources.commit_files import CommitFiles, TreeEntry
from croncord.features.sources.commit_reader import CommitJobs, valid_commit
from croncord.jobfiles.reader import FileSummary
from croncord.service.cache import Cache

_KIND: Final = "source files"
_JOB_BYTES: Final = 1200
"""An estimate for one job in memory, without its values."""


class _Kept(NamedTuple):
    found: CommitJobs
    entries: dict[str, TreeEntry]
    """Of its job files and script files."""


def kept_files(cache: Cache, source_id: str) -> _Kept | None:
    kept: _Kept | None = cache.find((_KIND, source_id), None)
    return kept


class KnownFiles:
    """What the cache has of one commit of a source."""

    def __init__(self, cache: Cache, source_id: str, files: CommitFiles) -> None:
        self._cache = cache
        self._key = (_KIND, source_id)
        self._entries = files.entries
        self._found = CommitJobs([], [], "")
        self.unchanged: dict[str, FileSummary] = {}
        kept = kept_files(cache, source_id)
        if kept is not None:
            changed = {path for path, it in kept.entries.items() if files.entries.get(path) != it}
            self._found = kept.found
            self.unchanged = {
                file: it
                for file, it in kept.found.summaries.items()
                if file not in changed and changed.isdisjoint(it.scripts)
            }

    def with_content(self, content: str) -> CommitJobs | None:
        """Return the jobs of the kept commit if that is its content."""
        return self._found if self._found.content == content else None

    def complete(self, found: CommitJobs) -> CommitJobs:
        """Add the jobs of the unchanged files to those of the others, in the order of a full read."""
        summaries = found.summaries
        skipped = summaries.keys() & self.unchanged.keys()
        jobs = [*(it for it in self._found.jobs if it.file in skipped), *found.jobs]
        jobs.sort(key=lambda it: (it.file not in summaries, it.file))
        return valid_commit(jobs, found.scripts, summaries)

    def keep(self, found: CommitJobs) -> None:
        """Keep all jobs of a commit without errors for the next one."""
        entries = {it: self._entries[it] for it in (*found.summaries, *found.scripts)}
        size = _JOB_BYTES * len(found.jobs) + sum(it.size for it in found.summaries.values())
        self._cache.put(self._key, None, _Kept(found, entries), size)
