"""The three responses to a change on the host: keep the job, update it, or pause it.

If an update takes over a new line, the old one becomes a plain comment. If the host has restored
the entry, the job cannot be kept, and a pause releases the entry.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Final, Literal

from msgspec.structs import replace

from croncord.domain.jobs.imported_lines import digest_of
from croncord.domain.model import JobSpec
from croncord.errors import Conflict, CronCordError
from croncord.features.discovery.adopted_jobs import differing, overridden_edits
from croncord.features.discovery.adopting import AdoptionPlan
from croncord.features.discovery.changes.comparison import (
    adopted_command,
    has_same_service,
    is_outdated,
    is_translated,
    operands,
)
from croncord.features.discovery.hosts import NoReply
from croncord.features.discovery.inventory import NodeEntries
from croncord.features.discovery.messages import Difference, Draft, Entry
from croncord.features.discovery.ownership import Owned
from croncord.features.discovery.releasing import preview_release, released
from croncord.features.discovery.selection import Selected
from croncord.features.discovery.steps import without_alert
from croncord.features.imports.crontab.pam.settings import copied_variables
from croncord.state.adoptions.commands import AdoptionChange
from croncord.state.adoptions.table import ADOPTIONS, scheduler_of
from croncord.state.state import ClusterState

_OF_DISABLING: Final = ("managed", "package", "cron-fallback")
"""The differences that come from disabling an entry, which only a handover does."""


class Changed:
    """An adopted job, compared with its host. Raises Conflict if it cannot be."""

    def __init__(self, host: NodeEntries, item: Selected) -> None:
        _, adoption, job = item.owned or (None, None, None)
        if adoption is None or job is None or not adoption.is_owned:
            raise Conflict("the job owns no entry")
        if adoption.is_moving or host.host.was_released_locally(adoption):
            raise Conflict("its entry is being moved; try again when that has finished")
        comparison = host.host.changes.compare(adoption, job)
        if comparison is None or isinstance(host.reading.reply, NoReply):
            raise Conflict(f"cannot read its entry: {'; '.join(host.view.problems)}")
        self.host = host
        self.item = item
        self.adoption = adoption
        self.job = job
        self.comparison = comparison
        self.returned = host.host.returned(adoption)

    @property
    def texts(self) -> list[str]:
        if self.returned:
            return [f"{scheduler_of(self.adoption.entry.kind)} runs the entry again"]
        return [it.text for it in self.comparison.changes]

    def successor(self, chosen: str) -> Entry:
        """Return the entry that the job has to follow. Raises Conflict."""
        marked = self.comparison.marked
        if chosen:
            return self._chosen(chosen)
        if self.returned:
            return self.returned[0]
        if lines := self.comparison.replacing:
            return self._closest(lines)
        if marked is None:
            raise Conflict(
                "its entry is gone, and no similar line replaces it; keep or pause the job, "
                "or give the ID of its new line with --entry"
            )
        if marked.source.halt:
            raise Conflict(f"{marked.source.halt}; fix that, or keep or pause the job")
        return marked

    def _chosen(self, chosen: str) -> Entry:
        old = self.adoption.entry
        marked = self.comparison.marked
        entry = self.host.host.by_id.get(chosen.removeprefix(f"{self.host.node}:"))
        if entry is None or not entry.is_active or {entry.kind, old.kind} != {"crontab"}:
            raise Conflict(f"{chosen!r} is not a line that cron runs on {self.host.node}")
        if marked is not None and marked.file != entry.file:
            raise Conflict(f"delete the job's disabled line in {marked.file} first")
        return entry

    def _closest(self, lines: Sequence[Entry]) -> Entry:
        old = self.adoption.entry
        command = adopted_command(old, self.job)

        def distance(line: Entry) -> tuple[int, int, bool]:
            other = operands(line.command) ^ operands(command)
            words = set(line.command.split()) ^ set(command.split())
            return len(other), len(words), line.schedule != old.schedule

        best, *others = sorted(lines, key=distance)
        if others and distance(others[0]) == distance(best):
            ids = ", ".join(f"{self.host.node}:{it.id}" for it in (best, *others[:4]))
            raise Conflict(f"several lines may replace its entry ({ids}); choose one with --entry")
        return best

    def preview(self, choice: Literal["keep", "pause"], version: str | None) -> None:
        """Record in the item what that choice would do."""
        item = self.item
        found = self.comparison.changes
        item.host_changes = self.texts
        item.version = digest_of([it.key for it in found])
        if self.returned and choice == "pause":
            preview_release(self.host, item)
        elif self.returned:
            item.refuse("it would keep running twice; update or pause the job")
        elif choice == "pause":
            item.result = "ready"
            item.notes.append("the job is paused, and the host is left as it is")
            if not self.comparison.gained:
                item.warnings.append("nothing runs the command until you resume the job")
        elif version not in (None, item.version):
            item.refuse("the host has changed again since the preview; preview it again")
        elif not self.comparison.open and not self.adoption.has_conflict:
            item.result = "unchanged"
            item.reason = "there is no change to accept"
        else:
            item.result = "ready"
            item.notes.append("the job stays as it is, and the next change is reported again")
            if (marked := self.comparison.marked) and marked.source.halt:
                item.warnings.append(f"its runs may fail: {marked.source.halt}")
            if is_outdated(self.adoption):
                item.warnings.append(
                    "the job was adopted before the upgrade, and gets the host's variables and "
                    "limits only through an update, which needs its entry on the host"
                )
            item.warnings += (
                f"cron keeps running `{it.command}` as well" for it in self.comparison.gained
            )

    def settled(
        self,
        state: ClusterState,
        choice: Literal["keep", "pause"],
        *,
        request: str,
        at: datetime,
        by: str,
    ) -> AdoptionChange:
        if self.returned:
            assert self.item.owned is not None
            return released(state, self.host, self.item.owned, request=request, at=at, by=by)
        adoption = replace(
            without_alert(self.adoption), request=request, requested_at=at, requested_by=by
        )
        if choice == "pause":
            return AdoptionChange(adoption=adoption, paused=True)
        kept = tuple(it.key for it in self.comparison.changes)
        entry = replace(adoption.entry, baseline=replace(self.comparison.baseline, kept=kept))
        return AdoptionChange(adoption=replace(adoption, entry=entry))


def _effects(before: JobSpec, after: JobSpec, entry: Entry) -> Iterator[str]:
    if entry.is_active:
        resumed = "is resumed and " if before.paused else ""
        yield f"the job {resumed}takes over this entry, which is then disabled on the host"
    if fields := differing(before, after):
        yield f"this changes the job's {', '.join(fields)}"
    if dropped := sorted(copied_variables(before).keys() - after.environment.keys()):
        yield f"runs get these variables from the host instead of a copy: {', '.join(dropped)}"


def _replaces(marked: Entry) -> Difference:
    return Difference(
        kind="replace",
        text=f"the new line may be an addition, but it would replace `{marked.schedule} "
        f"{marked.command[:300]}`, which then no longer runs; to run both, keep the job",
    )


class UpdatePlan(AdoptionPlan):
    """Adopts the entries of jobs anew. Only an entry that the host runs needs a handover."""

    action = "update"

    def follow(self, host: NodeEntries, item: Selected, chosen: str) -> Selected:
        """Plan the update of the item's job, and return the item of the entry that it follows."""
        try:
            changed = Changed(host, item)
            item.host_changes = changed.texts
            owned = Owned(changed.successor(chosen), changed.adoption, changed.job)
            item = Selected.of(host, owned, self._services.state_client.now())
            item.host_changes = changed.texts
            self._add(changed, item, owned)
            marked = changed.comparison.marked
            if (
                marked
                and not chosen
                and owned.entry in changed.comparison.replacing
                and not changed.returned
            ):
                item.differences.append(_replaces(marked))
        except CronCordError as error:
            item.refuse(error.message)
        return item

    def _add(self, changed: Changed, item: Selected, owned: Owned) -> None:
        entry = owned.entry
        adoption = changed.adoption
        job = changed.job
        is_changed = entry.is_active or bool(changed.comparison.changes)
        is_due = is_changed or adoption.has_conflict or is_outdated(adoption)
        if not (is_due or self._authors.has_unconfirmed_code(job)):
            item.result = "unchanged"
            item.reason = "the job matches its entry"
            return
        draft = self._draft(changed, item, entry)
        candidate = self._candidate(changed.host, item, owned, draft, set())
        is_copy = entry.kind == "timer" and is_translated(candidate.spec)
        if is_copy and not has_same_service(candidate.spec, entry):
            raise Conflict(
                "the job was edited, so it cannot start the service instead of its own script; "
                "edit the script, and then keep the job"
            )
        if is_changed and (lost := overridden_edits(job.spec, candidate.spec, draft.spec)):
            text = f"the job keeps its edited {', '.join(lost)}, and does not get the entry's"
            item.differences.append(Difference(kind="edits", text=text))
        item.notes = [*_effects(job.spec, candidate.spec, entry), *draft.notes]
        if not entry.is_active:
            item.differences = [it for it in item.differences if it.kind not in _OF_DISABLING]
        self._candidates.append(candidate)

    def _confirm(self, item: Selected) -> None:
        if not item.host_changes and item.owned and not item.owned.entry.is_active:
            # The job has had these differences since its adoption.
            item.warnings += (it.text for it in item.differences)
            item.differences = []
        super()._confirm(item)

    def _draft(self, changed: Changed, item: Selected, entry: Entry) -> Draft:
        host = changed.host
        draft = next((it for it in host.inventory.drafts if it.id == entry.id), None)
        if draft is None:
            raise Conflict(entry.obstacle or "the entry no longer has an equivalent job")
        versions = self._request.versions
        if versions and versions.get(item.id) != draft.fingerprint:
            raise Conflict("the entry has changed since the preview; preview it again")
        if not entry.is_active:
            return draft
        if host.inventory.read_only or self._state.paused:
            raise Conflict(host.inventory.read_only or "the cluster is paused; resume it first")
        planned = (it.owned for it in self._candidates if it.host is host)
        for other, _, job in (*host.owned, *planned):
            if other.id == entry.id and job is not None and job.id != changed.job.id:
                raise Conflict(f"the line belongs to the job {job.name}")
        return draft

    def _changes(
        self, request_id: str, at: datetime, job_ids: dict[str, str]
    ) -> Iterator[AdoptionChange]:
        table = ADOPTIONS.of(self._services.replica.state)
        adopting = super()._changes(request_id, at, job_ids)
        for it, change in zip(self._candidates, adopting, strict=True):
            new = change.adoption
            if it.owned.entry.is_active:
                # Until the handover, cron runs the command that the job now has too.
                new = replace(new, is_stopped=True)
            else:
                new = replace(without_alert(table[new.key]), entry=new.entry, step=new.step)
                new = replace(new, request=request_id, requested_at=at)
            yield AdoptionChange(adoption=replace(new, requested_by=self._caller.name))
