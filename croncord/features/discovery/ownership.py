"""Pairs a host's entries with adoptions and imported jobs, and finds conflicts."""

from collections import defaultdict
from collections.abc import Iterator
from functools import cached_property
from typing import NamedTuple

from croncord.domain.jobs.imported_lines import digest_of
from croncord.domain.model import Job
from croncord.features.discovery.changes.authors import Authors
from croncord.features.discovery.changes.comparison import HostChanges
from croncord.features.discovery.messages import Entry, Inventory, returned_entries
from croncord.features.imports.crontab.origin import imported_from
from croncord.state.adoptions.table import ADOPTIONS, AdoptedEntry, Adoption, scheduler_of
from croncord.state.state import ClusterState


class Owned(NamedTuple):
    """An entry with what the cluster knows about it."""

    entry: Entry
    adoption: Adoption | None
    job: Job | None


def adoptions_by_node(state: ClusterState) -> dict[str, list[Adoption]]:
    found = defaultdict(list)
    for adoption in ADOPTIONS.of(state).values():
        found[adoption.node].append(adoption)
    return dict(found)


class HostEntries:
    """An inventory, indexed so that the work for each adoption does not grow with its size."""

    def __init__(self, inventory: Inventory) -> None:
        self.inventory = inventory
        self.by_id = {it.id: it for it in inventory.entries}
        self.by_marker = {it.marker: it for it in inventory.entries if it.marker}
        self.by_command: dict[str, list[Entry]] = defaultdict(list)
        for entry in self.by_id.values():
            self.by_command[entry.command_digest].append(entry)

    def returned(self, adoption: Adoption) -> list[Entry]:
        related = self.by_command.get(adoption.entry.command_digest, ())
        return returned_entries(adoption.entry, adoption.job_id, related)

    @cached_property
    def changes(self) -> HostChanges:
        return HostChanges(self.inventory)

    def as_adopted(self, entry: Entry, job_id: str) -> AdoptedEntry:
        """Describe an entry so that it is recognized if it comes back."""
        related = self.by_command.get(entry.command_digest, ())
        siblings = [it for it in related if it.id != entry.id and it.marker != job_id]
        return AdoptedEntry(
            id=entry.id,
            kind="timer" if entry.kind == "timer" else "crontab",
            file=entry.file,
            user=entry.user,
            schedule=entry.schedule,
            line_digest=entry.line_digest,
            command_digest=entry.command_digest,
            siblings=tuple(it.id for it in siblings),
            twins=sum(it.line_digest == entry.line_digest for it in siblings),
        )

    def is_gone(self, adoption: Adoption) -> bool:
        """Whether the host has neither the entry's marker nor the entry."""
        return adoption.job_id not in self.by_marker and not self.returned(adoption)

    def was_released_locally(self, adoption: Adoption) -> bool:
        """Whether `discover release --local` has restored the entry."""
        has_receipt = adoption.job_id in self.inventory.released
        return adoption.phase == "adopted" and has_receipt and bool(self.returned(adoption))

    def conflict(self, adoption: Adoption, job: Job | None) -> str:
        """Return why a finished adoption or release does not leave exactly one owner."""
        if job is None:
            return self._abandonment(adoption)
        where = f"{adoption.entry.file} on {adoption.node}"
        scheduler = scheduler_of(adoption.entry.kind)
        if adoption.phase == "adopted" and (returned := self.returned(adoption)):
            return (
                f"{scheduler} runs the entry in {returned[0].file} on {adoption.node} again, "
                "although the job has adopted it. Stop whatever restored the entry and adopt it "
                "again, or release it"
            )
        is_released = adoption.phase == "released"
        if is_released and not job.spec.paused and self.returned(adoption):
            return (
                f"the job was resumed after its release, and {scheduler} also runs the entry in "
                f"{where}. Adopt the entry, or pause the job"
            )
        is_disabled = job.id in self.by_marker and not self.returned(adoption)
        if is_released and job.spec.paused and is_disabled:
            return (
                f"the entry in {where} was released but is disabled again, so nothing runs it. "
                "Release it again"
            )
        return ""

    def _abandonment(self, adoption: Adoption) -> str:
        entry = self.by_marker.get(adoption.job_id)
        if adoption.has_job or adoption.phase != "adopted" or entry is None:
            return ""
        if entry.is_active or self.returned(adoption):
            return ""
        return (
            f"nothing runs the entry {adoption.key} in {adoption.entry.file}: it is disabled for a "
            "job that does not own it here, as after a restore from an older backup. Release it "
            "and adopt it again, or delete it on the host"
        )


class ImportedJobs:
    """The imported jobs that own no entry, by their crontab. Each is handed out only once."""

    def __init__(self, authors: Authors) -> None:
        self._authors = authors
        self._by_source: dict[str, dict[str, list[Job]]] = defaultdict(lambda: defaultdict(list))
        self.false_claims: dict[tuple[str, str], str] = {}
        """By node and entry ID, why a job whose `origin` names the entry is not its job."""

    def add(self, state: ClusterState, job: Job) -> None:
        adoption = ADOPTIONS.of(state).get(job.id)
        if not (adoption and adoption.is_owned) and (origin := imported_from(job.spec)):
            self._by_source[origin[0]][digest_of(origin[1])].append(job)

    def take(self, node: str, entry: Entry, taken: set[str]) -> Job | None:
        """Return the job that was imported from this line, and add its ID to `taken`."""
        for lines in self._of_crontab(node, entry):
            for job in lines.get(entry.line_digest, ()):
                is_free = job.id not in taken and job.spec.target.nodes in ((), (node,))
                if is_free and self.is_credible(job, node, entry):
                    taken.add(job.id)
                    return job
        return None

    def is_credible(self, job: Job, node: str, entry: Entry) -> bool:
        """Whether to believe a job's `origin`, which any editor can write. Records why not.

        It is believed if the job already ran as the entry's user on that node, or its author is
        allowed to run such a job. Otherwise an adoption creates a new job, and warns.
        """
        author = self._authors.of_false_origin(job, entry.user, node)
        if author:
            self.false_claims[node, entry.id] = (
                f"the job {job.name} names this entry as its origin, but {author}, who saved that, "
                f"is not allowed to run a job as {entry.user} on {node}; that job is left as it is"
            )
        return not author

    def remaining(self, node: str, entry: Entry, taken: set[str]) -> Iterator[Job]:
        """Yield the other jobs from the entry's crontab on this node."""
        for jobs in self._by_source.get(f"{entry.place} on {node}", {}).values():
            yield from (job for job in jobs if job.id not in taken)

    def _of_crontab(self, node: str, entry: Entry) -> Iterator[dict[str, list[Job]]]:
        # A stored origin can lack the host, as after an import of pasted text.
        for source in (f"{entry.place} on {node}", entry.place, entry.file):
            if source in self._by_source:
                yield self._by_source[source]


def pair(
    state: ClusterState,
    node: str,
    host: HostEntries,
    adoptions: list[Adoption],
    imported: ImportedJobs,
) -> list[Owned]:
    """Return each entry of a node once, including adopted ones that the host did not report."""
    records: dict[str, Adoption] = {}
    missing = []
    for record in sorted(adoptions, key=lambda it: (not it.is_owned, it.key)):
        entry = _entry_of(record, host)
        if entry is not None and entry.id not in records:
            records[entry.id] = record
        elif record.is_owned:
            missing.append(record)
    taken = {it.key for it in records.values()}
    found = []
    for entry in host.by_id.values():
        adoption = records.get(entry.id)
        job = state.jobs.get(adoption.key) if adoption else None
        if adoption is None and entry.marker in taken:
            continue  # the older marker of an entry that came back
        if job is None and entry.marker is None and not (adoption and adoption.is_owned):
            job = imported.take(node, entry, taken)
        found.append(Owned(entry, adoption, job))
    return found + [Owned(_remembered(it, host), it, state.jobs.get(it.key)) for it in missing]


def _entry_of(adoption: Adoption, host: HostEntries) -> Entry | None:
    same = host.by_id.get(adoption.entry.id)
    if adoption.phase == "adopted" and (returned := host.returned(adoption)):
        return returned[0]
    if same is not None and same.marker == adoption.job_id:
        return same
    if marked := host.changes.marked(adoption):
        return marked
    if same is None or same.marker is not None:
        return None
    # An identical line has inherited the ID of one that was deleted.
    return None if same.is_active and adoption.phase == "adopted" else same


def _remembered(adoption: Adoption, host: HostEntries) -> Entry:
    entry = adoption.entry
    return Entry(
        id=adoption.job_id if entry.id in host.by_id else entry.id,
        kind=entry.kind,
        file=entry.file,
        user=entry.user,
        schedule=entry.schedule,
    )
