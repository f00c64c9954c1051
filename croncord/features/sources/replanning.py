"""What a node remembers of the commits that it has read and planned, so that most polls only fetch."""

import asyncio
import hashlib
from collections.abc import Sequence
from typing import Final, NamedTuple

import msgspec

from croncord.domain.source_model import Source, SourceSpec
from croncord.features.sources.commit_files import CommitFiles
from croncord.jobfiles.tree import has_path, job_files_in, normalized
from croncord.service.state_client import StateClient
from croncord.state.sources.managed_jobs import MANAGED_JOBS

REPLAN_SECONDS: Final = 600.0
"""For causes outside the replicated state, such as a missing Python package."""


class ReadCommit(NamedTuple):
    id: str
    content: str
    scripts: Sequence[str]
    files_digest: bytes


class _Planned(NamedTuple):
    stamp: str
    commit: str
    inputs: tuple[int, ...]
    expires_at: float


class CommitMemory:
    """The last commit that was read, and the last pending one that was planned, by source ID."""

    def __init__(self, client: StateClient) -> None:
        self._client = client
        self._read: dict[str, ReadCommit] = {}
        self._planned: dict[str, _Planned] = {}

    async def remember_files(
        self, source: Source, files: CommitFiles, scripts: Sequence[str], content: str
    ) -> None:
        digest = await asyncio.to_thread(_files_digest, source.spec, files, scripts)
        self._read[source.id] = ReadCommit(files.commit.id, content, scripts, digest)

    async def same_files(self, source: Source, files: CommitFiles) -> ReadCommit | None:
        """Return the commit that was read last if it has the same job files and script files."""
        known = self._read.get(source.id)
        if known is None:
            return None
        digest = await asyncio.to_thread(_files_digest, source.spec, files, known.scripts)
        return known if digest == known.files_digest else None

    def inputs(self) -> tuple[int, ...]:
        """Return the digests of the tables that a plan reads. Call this before planning."""
        state = self._client.state
        tables = (
            *(state.versions, MANAGED_JOBS.of(state), state.secrets, state.calendars),
            *(state.channels, state.nodes, state.join_tokens, state.users, state.tokens),
            state.deleted_jobs,
        )
        return (state.level, *(it.digest for it in tables))

    def remember_plan(
        self, source: Source, stamp: str, commit: str, inputs: tuple[int, ...]
    ) -> None:
        """Note that the source shows the plan of that commit at the revision `stamp`."""
        expires_at = self._client.clock.monotonic() + REPLAN_SECONDS
        self._planned[source.id] = _Planned(stamp, commit, inputs, expires_at)

    def shows_current_plan(self, source: Source, commit: str) -> bool:
        known = self._planned.get(source.id)
        return (
            known is not None
            and (known.stamp, known.commit, known.inputs) == (source.stamp, commit, self.inputs())
            and self._client.clock.monotonic() < known.expires_at
        )

    def move(self, source: Source, known: ReadCommit, commit: str, stamp: str = "") -> None:
        """Note that a commit with the same files has replaced `known`; at `stamp` if it is pending."""
        self._read[source.id] = known._replace(id=commit)
        if stamp and (planned := self._planned.get(source.id)):
            self._planned[source.id] = planned._replace(stamp=stamp, commit=commit)

    def keep_only(self, source_ids: set[str]) -> None:
        self._read = {key: it for key, it in self._read.items() if key in source_ids}
        self._planned = {key: it for key, it in self._planned.items() if key in source_ids}


def _files_digest(spec: SourceSpec, files: CommitFiles, scripts: Sequence[str]) -> bytes:
    """Identify the files that reading depends on, by their blob IDs."""
    path = normalized(spec.path)
    job_files = job_files_in(files.entries, path, files.links, spec.exclude)
    entries = [[(it, files.entries.get(it)) for it in paths] for paths in (job_files, scripts)]
    described = (path, has_path(files.entries, path), entries)
    return hashlib.sha256(msgspec.msgpack.encode(described)).digest()
