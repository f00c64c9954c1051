"""Decides which job each definition in a commit of a source is.

Polls skip commits, and a revert or rollback has no `renamed_from`. The evidence is therefore what
the cluster knows about a job: its current and former names, and the work of its retained versions.
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import chain

from croncord.clock.pacing import paced
from croncord.domain.deleted_job import DeletedJob
from croncord.domain.jobs.validation import composed
from croncord.domain.model import Job, JobSpec
from croncord.domain.source_model import ManagedJob, Source
from croncord.jobfiles.plan import work_of
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees
from croncord.state.sources.managed_jobs import FORMER_NAMES, MANAGED_JOBS
from croncord.state.sources.table import SOURCES
from croncord.state.state import ClusterState


@dataclass(eq=False)
class KnownJob:
    """A job that a source manages, or managed until its deletion, as it was when planning began."""

    state: ClusterState
    job_id: str
    record: ManagedJob
    is_recorded: bool
    """False if the record ended with the job's deletion."""
    spec: JobSpec
    """The definition that its source last read."""
    job: Job | None
    deleted: DeletedJob | None

    @property
    def is_defined(self) -> bool:
        """Whether the last applied commit of its source defines it."""
        return self.is_recorded and not self.record.is_orphaned

    @cached_property
    def name(self) -> str:
        return composed(self.spec.name)

    @cached_property
    def work(self) -> bytes:
        return work_of(self.spec)

    @cached_property
    def _versions(self) -> Sequence[Job]:
        return self.state.versions.get(self.job_id, ())

    def names(self, *, from_versions: bool) -> set[str]:
        """Return the names. Some stored renames show only in versions, which are slow to read."""
        older = (it.name for it in self._versions) if from_versions else ()
        return {
            self.name,
            *map(composed, (*FORMER_NAMES.of(self.state).get(self.job_id, ()), *older)),
        }

    def works(self, *, from_versions: bool) -> set[bytes]:
        older = self._versions if from_versions else ()
        return {self.work, *(work_of(it.spec) for it in older)}

    def has_done(self, spec: JobSpec) -> bool:
        """Whether one of its versions does the same work."""
        if spec == self.spec or (spec.script == self.spec.script and work_of(spec) == self.work):
            return True
        alike = (it.spec for it in self._versions if it.spec.script == spec.script)
        return any(work_of(it) == work_of(spec) for it in alike)


@dataclass(eq=False)
class Definition:
    """A job in the commit."""

    name: str
    renamed_from: str
    is_rename_applied: bool = False
    """`renamed_from` is left over, and another job may have that name by now."""
    spec: JobSpec | None = None
    """None until it is parsed, and if it is invalid."""
    known: KnownJob | None = None
    """The job that it is; None for a new or unmanaged one."""

    @property
    def names(self) -> set[str]:
        return {self.name, self.renamed_from} - {""}

    @property
    def is_in_place(self) -> bool:
        """Whether the last applied commit has its job under the same name."""
        return self.known is not None and self.known.is_defined and self.known.name == self.name


class JobIdentities:
    """Call `match_names`, and then `recognize` once the definitions are parsed."""

    def __init__(
        self, state: ClusterState, source: Source, caller: Caller, definitions: Sequence[Definition]
    ) -> None:
        self.definitions = definitions
        self._state = state
        self._source = source
        self._caller = caller
        self._unmatched: dict[str, KnownJob] = {}
        """By job ID, also those of other sources."""
        self._by_name: dict[str, list[KnownJob]] = defaultdict(list)
        """By current and former name."""

    def is_own(self, known: KnownJob) -> bool:
        return known.record.source == self._source.name

    def shares_repository(self, known: KnownJob) -> bool:
        other = SOURCES.of(self._state).get(known.record.source)
        return other is not None and other.spec.repository == self._source.spec.repository

    def removed(self) -> list[KnownJob]:
        """Return the source's recorded jobs that no definition is."""
        return [it for it in self._unmatched.values() if it.is_recorded and self.is_own(it)]

    def unmatched(self, job_id: str) -> KnownJob | None:
        return self._unmatched.get(job_id)

    def all_unmatched(self) -> list[KnownJob]:
        return list(self._unmatched.values())

    def match(self, definition: Definition, known: KnownJob | None) -> None:
        definition.known = known
        if known is not None:
            self._unmatched.pop(known.job_id, None)

    async def match_names(self) -> None:
        """Match by the names that the source's jobs have in the repository, which no override changes."""
        await self._load()
        named = {it.name: it async for it in paced(self.removed())}
        same_name = [named.pop(it.name, None) async for it in paced(self.definitions)]
        # Only an unmatched definition can be an older job, or be left over from an older rename.
        has_new = None in same_name
        async for known in paced(self.all_unmatched()):
            from_versions = has_new and named.get(known.name) is known
            for name in known.names(from_versions=from_versions):
                self._by_name[name].append(known)
        taken = {it.job_id for it in same_name if it}
        async for definition, same in paced(zip(self.definitions, same_name, strict=True)):
            former_name = definition.renamed_from
            bearers = [same] if same else self._by_name.get(definition.name, [])
            definition.is_rename_applied = any(
                it.name != former_name and former_name in it.names(from_versions=False)
                for it in bearers
                if it is same or it.job_id not in taken
            )
            former = None if definition.is_rename_applied else named.pop(former_name, None)
            definition.is_rename_applied |= bool(same and former_name and not former)
            self.match(definition, same if same and same.job else former or same)

    async def recognize(self, new: Sequence[Definition], *, take_over: bool) -> None:
        """Match definitions whose name no job has, starting with the strongest evidence."""
        async for definition in paced(new):
            self.match(definition, self._by_name_and_work(definition))
        absent: dict[bytes, list[KnownJob]] = defaultdict(list)
        if any(map(self.has_unknown_former_name, new)):
            async for known in paced(self.all_unmatched()):
                if self.is_own(known) or not known.is_defined:
                    absent[known.work].append(known)
        async for definition in paced(new):
            if definition.known is None and definition.spec is not None:
                alike = absent.get(work_of(definition.spec), [])
                is_only = len(alike) == 1 and alike[0].job_id in self._unmatched
                if is_only and self.has_unknown_former_name(definition):
                    self.match(definition, alike[0])  # renamed twice between two polls
                else:
                    self.match(definition, self._by_name_alone(definition, take_over=take_over))

    async def _load(self) -> None:
        state = self._state
        records = MANAGED_JOBS.of(self._state)
        async for job_id in paced(list(dict.fromkeys(chain(records, state.deleted_jobs)))):
            job = state.jobs.get(job_id)
            deleted = state.deleted_jobs.get(job_id)
            record = records.get(job_id) or (deleted.managed if deleted else None)
            last = deleted.job if deleted else job
            last_spec = last and last.spec
            spec = record and (record.definition or last_spec)
            if not (record and spec):
                continue
            is_recorded = job_id in records
            is_visible = sees(self._caller, last)
            if is_visible or (is_recorded and record.source == self._source.name):
                restorable = deleted if is_visible else None
                known = KnownJob(state, job_id, record, is_recorded, spec, job, restorable)
                self._unmatched[job_id] = known

    def bearers(self, definition: Definition) -> list[KnownJob]:
        """Return the jobs that have or had the definition's name or former name."""
        found = chain.from_iterable(self._by_name.get(it, ()) for it in sorted(definition.names))
        return list(dict.fromkeys(found))

    def unmatched_bearers(self, definition: Definition) -> list[KnownJob]:
        return [it for it in self.bearers(definition) if it.job_id in self._unmatched]

    def is_leaving(self, known: KnownJob) -> bool:
        """Whether this commit removes the job from the source."""
        return self.is_own(known) and known.is_defined and known.job_id in self._unmatched

    def has_unknown_former_name(self, definition: Definition) -> bool:
        """Whether it was renamed from a name in a commit that the source has skipped."""
        name = definition.renamed_from
        return bool(name) and name not in self._by_name and self._source.applied is not None

    def _by_name_and_work(self, definition: Definition) -> KnownJob | None:
        spec = definition.spec
        found = [it for it in self.unmatched_bearers(definition) if spec and it.has_done(spec)]
        if existing := [it for it in found if it.job]:
            return existing[0] if len(existing) == 1 else None
        return found[-1] if found else None  # the one that was deleted last

    def _by_name_alone(self, definition: Definition, *, take_over: bool) -> KnownJob | None:
        """Return the job that was edited while it was renamed back, restored or moved."""
        named = self.unmatched_bearers(definition)
        for name in (definition.renamed_from, definition.name):
            for known in reversed(named):
                if known.name == name and self.may_continue(known, definition, take_over=take_over):
                    return known
        leaving = [it for it in named if self.is_leaving(it)]
        return leaving[0] if len(leaving) == 1 else None

    def may_continue(self, known: KnownJob, definition: Definition, *, take_over: bool) -> bool:
        """Whether a definition that names the job is that job, even if it is another source's."""
        spec = definition.spec
        if take_over or self.is_own(known) or (spec is not None and known.has_done(spec)):
            return True
        is_same_team = spec is not None and belongs_to_same_team(self._source, known.spec, spec)
        return is_same_team and self.shares_repository(known)


def belongs_to_same_team(source: Source, old: JobSpec, new: JobSpec) -> bool:
    """Whether replacing a job with a definition of the source takes nothing from another team.

    A job seems to be another team's if it has a tag that neither the definition nor the source has.
    For a source without tags, so does one with another script and another owner or Unix user.
    """
    if not {*new.tags, *source.spec.tags}.issuperset(old.tags):
        return False
    is_same_holder = old.user == new.user and old.owner in ("", new.owner)
    is_same_code = old.script == new.script and (bool(old.script) or old.container == new.container)
    return bool(source.spec.tags) or is_same_holder or is_same_code
