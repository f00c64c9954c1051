"""Finds the definitions in a commit that may be another job than the one they were matched with."""

from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from croncord.clock.pacing import paced
from croncord.domain.model import Job, JobSpec
from croncord.jobfiles.plan import work_of
from croncord.service.plans.source_identity import Definition, JobIdentities, KnownJob


class Doubt(NamedTuple):
    """Why a definition is ambiguous, in words for the user."""

    definition: Definition
    suspicion: str
    """Continues a sentence whose subject is the job."""
    remedy: str
    twin: Job | None = None
    """The existing job that does the same work."""


class DoubtFinder:
    """Compares new and changed definitions with the jobs whose work the commit does not keep."""

    def __init__(self, identities: JobIdentities, take_over_command: str) -> None:
        self._identities = identities
        self._take_over_command = take_over_command
        self._suspects: set[KnownJob] = set()
        self._by_work: dict[bytes, list[KnownJob]] = defaultdict(list)
        self._leaving: list[KnownJob] = []
        self._leaving_by_outline: dict[Hashable, list[KnownJob]] = defaultdict(list)
        self._unmanaged: dict[Hashable, Job] = {}
        """By work and schedule."""

    async def find(
        self, definitions: Sequence[Definition], unmanaged: Iterator[Job]
    ) -> list[Doubt]:
        changed = [it async for it in paced(definitions) if _has_new_work(it)]
        if not changed:
            return []
        await self._index(changed, unmanaged)
        identities = self._identities
        has_candidates = any(map(identities.shares_repository, identities.all_unmatched()))
        found = [self._doubt(it, has_candidates=has_candidates) async for it in paced(changed)]
        return list(filter(None, found))

    async def _index(self, changed: Sequence[Definition], unmanaged: Iterator[Job]) -> None:
        identities = self._identities
        has_new = not all(it.is_in_place for it in changed)
        async for known in paced(identities.all_unmatched()):
            # After a rollback, a job's work in the next commit is that of an older version.
            self._add(known, from_versions=has_new and identities.shares_repository(known))
            if identities.is_leaving(known):
                self._leaving.append(known)
                self._leaving_by_outline[_outline(known.spec)].append(known)
        async for known in paced(filter(None, (it.known for it in changed))):
            self._add(known, from_versions=False)
        if scripts := {it.spec.script for it in changed if it.spec and it.known is None}:
            async for job in paced(unmanaged):
                if job.spec.script in scripts:
                    self._unmanaged[work_of(job.spec), job.spec.schedule] = job

    def _add(self, known: KnownJob, *, from_versions: bool) -> None:
        self._suspects.add(known)
        for work in known.works(from_versions=from_versions):
            self._by_work[work].append(known)

    def _doubt(self, definition: Definition, *, has_candidates: bool) -> Doubt | None:
        spec = definition.spec
        assert spec is not None
        others = (it for it in self._rivals(definition, spec) if it is not definition.known)
        if other := next(others, None):
            twin = other.job if other.work == work_of(spec) else None
            return Doubt(definition, self._suspicion(other), self._remedy(definition, other), twin)
        job = self._unmanaged.get((work_of(spec), spec.schedule))
        if job is not None and definition.known is None:
            suspicion = f"may be job {job.name!r}, which no source manages"
            return Doubt(definition, suspicion, _declare_rename(job.name), job)
        is_skipped = self._identities.has_unknown_former_name(definition)
        if is_skipped and has_candidates and not definition.is_in_place:
            return Doubt(
                definition,
                f"is renamed from {definition.renamed_from[:128]!r}, a name that no job has had",
                "Set renamed_from to the job's name in the cluster, or remove it for a new job",
            )
        return None

    def _rivals(self, definition: Definition, spec: JobSpec) -> Iterator[KnownJob]:
        identities = self._identities
        known = definition.known
        is_skipped = identities.has_unknown_former_name(definition)
        for it in self._by_work.get(work_of(spec), ()):
            if it.is_defined and not identities.is_own(it):  # its source may not have polled yet
                is_twin = identities.shares_repository(it) and it.spec.schedule == spec.schedule
                if known is None and (is_twin or is_skipped):
                    yield it
            elif it.job or known is None or known.job is None:
                yield it
        yield from (
            it
            for it in identities.bearers(definition)
            if it in self._suspects and it.has_done(spec)
        )
        if known is None or known.name != definition.renamed_from:
            yield from self._weak_rivals(definition, spec)

    def _weak_rivals(self, definition: Definition, spec: JobSpec) -> Iterator[KnownJob]:
        """Yield the jobs that a rename together with an edit may have turned into the definition."""
        identities = self._identities
        for it in identities.unmatched_bearers(definition):
            is_near = identities.shares_repository(it) or it.name in definition.names
            if identities.is_leaving(it) or (definition.known is None and is_near):
                yield it
        if not definition.is_in_place and (outline := _outline(spec)):
            yield from self._leaving_by_outline.get(outline, ())
        if identities.has_unknown_former_name(definition):
            yield from self._leaving

    def _suspicion(self, other: KnownJob) -> str:
        job = "the deleted job" if other.job is None else "job"
        if self._identities.is_own(other):
            return f"may be {job} {other.name!r} under another name"
        return f"may be {job} {other.name!r} of source {other.record.source}"

    def _remedy(self, definition: Definition, other: KnownJob) -> str:
        if definition.known is not None and definition.known.job is not None:
            return (
                "If so, use two commits: first rename or remove the job that has this name now, "
                "and then rename the other one with renamed_from"
            )
        if other.name in definition.names:
            return f"If so, an admin can continue it with {self._take_over_command}"
        return _declare_rename(other.name)


def _declare_rename(name: str) -> str:
    return f"If so, set renamed_from to {name!r} to keep its ID, run history and pause"


def _has_new_work(definition: Definition) -> bool:
    spec = definition.spec
    known = definition.known
    return spec is not None and not (known is not None and known.has_done(spec))


def _outline(spec: JobSpec) -> Hashable:
    """Return when, where and how a job runs, without its script; None if it runs only on request."""
    if spec.schedule == ("@manual",) and not spec.after:
        return None
    return spec.schedule, spec.after, work_of(replace(spec, script=""))
