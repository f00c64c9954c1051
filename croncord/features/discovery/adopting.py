"""Previews and starts the adoption of entries."""

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from msgspec.structs import replace

from croncord.clock.pacing import paced
from croncord.domain.jobs.after_end import after_end_delay
from croncord.domain.jobs.validation import composed
from croncord.domain.model import Job, JobSpec, join_names
from croncord.errors import Conflict, CronCordError, TooLarge
from croncord.features.discovery import adopted_jobs
from croncord.features.discovery.inventory import NodeEntries
from croncord.features.discovery.messages import Draft
from croncord.features.discovery.operations import AdoptionRequest
from croncord.features.discovery.ownership import ImportedJobs, Owned
from croncord.features.discovery.selection import Selected
from croncord.features.discovery.steps import as_released
from croncord.features.imports.changes import Change, ChangeSet
from croncord.features.imports.node_notes import node_notes
from croncord.features.imports.node_plan import NodePlan
from croncord.operations.job_plans import is_script_warning
from croncord.service import Caller, Services
from croncord.service.alert_routing import recipients
from croncord.service.jobs.matching_nodes import placement
from croncord.service.jobs.warnings import JobWarnings
from croncord.service.plans.service import Planned
from croncord.state.adoptions.commands import AdoptionChange, StartAdoptions
from croncord.state.adoptions.table import ADOPTIONS, Adoption
from croncord.state.plans.batch import JobBatch

_SIBLINGS_MAX: Final = 200
_NEEDS_CLUSTER: Final = (
    "unlike the entry, the job starts only while its node is running and reaches a quorum "
    "(a majority of the cluster's voters) over the network"
)


@dataclass
class _Candidate:
    item: Selected
    host: NodeEntries
    owned: Owned
    draft: Draft
    spec: JobSpec
    job: Job | None
    step: int
    """Of the job's adoption when it was planned; 0 for none."""


class AdoptionPlan:
    """One request. `add` and `check` record their results in the selected items."""

    def __init__(
        self, services: Services, caller: Caller, request: AdoptionRequest, imported: ImportedJobs
    ) -> None:
        self._services, self._caller, self._request = services, caller, request
        self._state = services.replica.state
        self._imported = imported
        self._names: set[str] = set()
        self._candidates: list[_Candidate] = []
        self._planned: Planned | None = None
        self._node_faults: dict[object, list[str]] = {}

    async def add(self, host: NodeEntries, items: list[Selected]) -> None:
        drafts = {it.id: it for it in host.inventory.drafts}
        taken = {it.job.id for it in host.owned if it.job}
        async for item in paced(items):
            if item.owned is None or item.view is None:
                continue
            if item.view.state in ("adopting", "adopted"):
                item.result, item.reason = "unchanged", f"the entry is already {item.view.state}"
                continue
            try:
                draft = self._usable_draft(host, item, drafts.get(item.owned.entry.id))
                self._candidates.append(self._candidate(host, item, item.owned, draft, taken))
            except CronCordError as error:
                item.refuse(error.message)

    def _usable_draft(self, host: NodeEntries, item: Selected, draft: Draft | None) -> Draft:
        assert item.view is not None
        assert item.owned is not None
        entry, adoption, _ = item.owned
        if item.view.state == "releasing" or (adoption and adoption.phase == "draining"):
            raise Conflict("its release has not finished yet")
        if not item.view.can_adopt or draft is None:
            reason = entry.obstacle or host.inventory.read_only or item.view.reason
            raise Conflict(reason or "the node did not describe the entry")
        if self._request.versions.get(item.id, draft.fingerprint) != draft.fingerprint:
            raise Conflict("the entry has changed since the preview; preview it again")
        if len(host.host.by_command[entry.command_digest]) > _SIBLINGS_MAX:
            raise Conflict(f"more than {_SIBLINGS_MAX} entries of the node have this command")
        if self._state.paused:
            raise Conflict("the cluster is paused, so the job would not run; resume it first")
        return draft

    def _candidate(
        self, host: NodeEntries, item: Selected, owned: Owned, draft: Draft, taken: set[str]
    ) -> _Candidate:
        state, node = self._state, host.node
        spec = adopted_jobs.trusted_spec(draft, owned.entry, node)
        others = self._imported.remaining(node, owned.entry, taken)
        job = owned.job or next(
            (it for it in others if adopted_jobs.has_same_command(it, spec)), None
        )
        item.version, item.differences = draft.fingerprint, [*draft.differences]
        item.notes, item.warnings = [_NEEDS_CLUSTER, *draft.notes], [*draft.warnings]
        if job is None:
            name = adopted_jobs.free_name(state, spec.name, node, self._names)
            spec = replace(spec, name=name, tags=self._request.tags, paused=True)
            item.change = "create"
        else:
            if composed(job.name) in self._names:
                raise Conflict(f"its job {job.name} is adopting another entry of this request")
            spec, changed, kept = adopted_jobs.for_existing(state, job, spec)
            spec = adopted_jobs.without_imported_pause(spec)
            taken.add(job.id)
            self._names.add(composed(job.name))
            item.change = "update" if changed else "unchanged"
            item.notes.insert(0, _reuse_note(job, changed, self._request.tags))
            if "schedule" in changed:
                old, new = (", ".join(it.schedule) for it in (job.spec, spec))
                item.warnings.append(f"the job's schedule changes from {old} to {new}")
            if kept:
                item.warnings.append(
                    f"the job keeps what was edited in CronCord: {', '.join(kept)}"
                )
        item.job = spec.name
        if after_end_delay(spec):
            raise Conflict("a job with an @after-end schedule has no fixed times to hand over")
        if faults := self._faults(spec, job):
            raise Conflict(" ".join(faults))
        known = ADOPTIONS.of(state).get(job.id) if job else None
        if known and known.is_owned and known != owned.adoption:
            raise Conflict(f"its job {spec.name} has adopted another entry")
        return _Candidate(item, host, owned, draft, spec, job, known.step if known else 0)

    def _faults(self, spec: JobSpec, job: Job | None) -> list[str]:
        """Return why no node would run the job now."""
        key = job.id if job else (spec.target.nodes, spec.user, spec.limits.cpu_percent)
        if key not in self._node_faults:
            state, client = self._state, self._services.state_client
            reports = client.node_reports()
            where = placement(state, reports, spec, job)
            found = JobWarnings(state, self._caller, client.now(), reports).about_nodes(spec, job)
            faults = node_notes(spec.target, where.matching, found)
            if not faults and all(state.nodes[it].draining for it in where.matching):
                faults = [f"{join_names(where.matching)} is drained, so the job would not run"]
            self._node_faults[key] = faults
        return self._node_faults[key]

    async def check(self) -> None:
        """Check the jobs under the rules for saving them. Raises TooLarge."""
        async for it in paced(self._candidates):
            self._explain_alerts(it)
            it.item.confirm(self._request.accept)
        if not self._request.dry_run:  # a preview also checks the entries that await a confirmation
            self._candidates = [it for it in self._candidates if it.item.result == "ready"]
        changes = [
            Change(it.spec.name, it.spec, it.job.version if it.job else 0)
            for it in self._candidates
            if it.job is None or it.spec != it.job.spec
        ]
        plan = NodePlan(self._services, self._caller, ChangeSet(changes, ()))
        self._planned = planned = await plan.check()
        if planned.plan.errors:  # only a size limit concerns no single job
            raise TooLarge(planned.plan.errors[0].message, hint="Adopt fewer entries at a time.")
        warnings = {it.job: it.warnings for it in planned.plan.items}
        async for it in paced(self._candidates):
            if refusal := plan.refused.get(it.spec.name):
                it.item.refuse(refusal)
                continue
            it.item.warnings += filter(is_script_warning, warnings.get(it.spec.name, ()))
        self._candidates = [it for it in self._candidates if it.item.result == "ready"]

    def _explain_alerts(self, it: _Candidate) -> None:
        now = self._services.state_client.now()
        job = it.job or Job(
            id="",
            version=0,
            spec=it.spec,
            created_at=now,
            updated_at=now,
            updated_by="",
            anchor=now,
            next_due=None,
        )
        channels, events = recipients(self._state, job)
        mail = it.draft.mail_to and f"cron emails any output to {it.draft.mail_to}; from now on, "
        if mail and channels and "output" in events:
            it.item.notes.append(f"{mail}it is sent to {', '.join(channels)}")
            mail = ""
        if channels and "failure" in events:
            it.item.notes.append(f"{mail}failures are reported to {', '.join(channels)}")
        else:
            it.item.warnings.append(
                f"{mail}nobody is notified of failures until you set up a notification channel"
            )

    async def start(self, request_id: str) -> bool:
        """Commit the jobs and the intent together. Return whether there was anything to start."""
        assert self._planned is not None, "it was checked"
        if not self._candidates:
            return False
        steps = self._planned.changes
        job_ids = {it.name: it.job_id for it in self._planned.steps}

        def build(at: datetime, batch: JobBatch) -> StartAdoptions:
            changes = tuple(self._changes(request_id, at, job_ids))
            return StartAdoptions(at=at, by=self._caller.name, batch=batch, changes=changes)

        await self._services.plans.commit(self._caller, steps, build=build)
        for it in self._candidates:
            it.item.result = "started"
        return True

    def _changes(
        self, request_id: str, at: datetime, job_ids: dict[str, str]
    ) -> Iterator[AdoptionChange]:
        state = self._services.replica.state
        for it in self._candidates:
            job_id = it.job.id if it.job else job_ids[it.spec.name]
            job, known = state.jobs.get(job_id), ADOPTIONS.of(state).get(job_id)
            if it.job and job is None:
                raise Conflict(
                    f"nothing was adopted, because the job {it.job.name} was just deleted"
                )
            entry = it.host.host.as_adopted(it.owned.entry, job_id)
            is_repeated = known is not None and known.phase == "adopted"
            adoption = Adoption(
                node=it.host.node,
                entry=replace(entry, fingerprint=it.draft.fingerprint),
                job_id=job_id,
                phase="adopting",
                step=it.step,
                request=request_id,
                requested_at=at,
                requested_by=self._caller.name,
                is_repeated=is_repeated,
                # An active job already runs beside its entry, so there is nothing to wait for.
                is_stopped=job is None or job.spec.paused,
                handed_over_at=known.handed_over_at if known else None,
                has_conflict=known is not None and known.has_conflict,
                alert=known.alert if known else "",
            )
            yield AdoptionChange(adoption=adoption)
            former = it.owned.adoption
            if former is not None and former.phase == "adopted" and former.key != job_id:
                yield AdoptionChange(adoption=as_released(former))  # its job was deleted


def _reuse_note(job: Job, changed: list[str], tags: tuple[str, ...]) -> str:
    resumed = " and resumed" if job.spec.paused else ""
    updates = f", with the entry's current {', '.join(changed)}" if changed else ""
    untagged = "; its tags do not change" if set(tags) - set(job.spec.tags) else ""
    return f"the existing job {job.name} is used{resumed}{updates}{untagged}"
