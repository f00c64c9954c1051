"""Previews and starts the adoption of entries.

If the entry changes after the preview, a job that was already created stays paused, and the next
adoption uses it.
"""

import dataclasses
import shlex
from collections import defaultdict
from collections.abc import Iterator
from datetime import datetime
from typing import Final, Literal

from msgspec.structs import replace

from croncord.clock.pacing import paced
from croncord.domain.jobs.after_end import after_end_delay
from croncord.domain.jobs.validation import composed
from croncord.domain.model import Job, JobSpec, join_names
from croncord.domain.runs.placement import named_nodes
from croncord.errors import Conflict, CronCordError, TooLarge
from croncord.features.discovery import adopted_jobs
from croncord.features.discovery.changes.authors import Authors
from croncord.features.discovery.cron_mail import explain_alerts, with_cron_mail
from croncord.features.discovery.inventory import NodeEntries
from croncord.features.discovery.messages import Difference, Draft, Entry
from croncord.features.discovery.operations import AdoptionRequest
from croncord.features.discovery.ownership import ImportedJobs, Owned
from croncord.features.discovery.selection import Selected
from croncord.features.discovery.steps import as_released
from croncord.features.imports.changes import Change, ChangeSet
from croncord.features.imports.node_notes import node_notes
from croncord.features.imports.node_plan import NodePlan
from croncord.operations.job_plans import is_import_warning
from croncord.service import Caller, Services
from croncord.service.jobs.matching_nodes import placement
from croncord.service.jobs.warnings import JobWarnings
from croncord.service.plans.service import Planned
from croncord.state.adoptions.commands import AdoptionChange, StartAdoptions
from croncord.state.adoptions.table import ADOPTIONS, Adoption, Baseline
from croncord.state.delegations.owners import why_no_owner
from croncord.state.plans.batch import JobBatch

_SIBLINGS_MAX: Final = 200
_EVERY_NODE: Final = (
    "each node gets its own job; for one job on all of them, use `croncord job create --every-node` "
    "instead, and remove the entries from the hosts"
)
_NEEDS_CLUSTER: Final = (
    "unlike the entry, the job starts only while its node is running and reaches a quorum "
    "(a majority of the cluster's voters) over the network"
)
_AUTONOMOUS: Final = (
    "the job is autonomous: its node starts it on time, even without the cluster, but its alerts "
    "and output wait while the node is cut off"
)
_MAKE_AUTONOMOUS: Final = "to change that, run `croncord job edit --autonomous JOB...`"
_AT_BOOT: Final = "the run after a boot needs the cluster: it waits until the node reaches a quorum"


@dataclasses.dataclass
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

    action: Literal["adopt", "update"] = "adopt"

    def __init__(
        self, services: Services, caller: Caller, request: AdoptionRequest, imported: ImportedJobs
    ) -> None:
        self._services = services
        self._request = request
        self._caller = dataclasses.replace(caller, is_adopting=True)
        self._authors = Authors(services)
        self._state = services.replica.state
        self._imported = imported
        self._names: set[str] = set()
        self._candidates: list[_Candidate] = []
        self._planned: Planned | None = None
        self._node_faults: dict[object, list[str]] = {}

    async def add(self, host: NodeEntries, items: list[Selected]) -> None:
        drafts = {it.id: it for it in host.inventory.drafts}
        taken = {it.job.id for it in host.owned if it.job}
        doubles = await _doubles(host)
        async for item in paced(items):
            if item.owned is None or item.view is None:
                continue
            if item.view.state in ("adopting", "adopted"):
                item.result = "unchanged"
                item.reason = f"the entry is already {item.view.state}"
                continue
            try:
                draft = self._usable_draft(host, item, drafts.get(item.owned.entry.id))
                self._candidates.append(self._candidate(host, item, item.owned, draft, taken))
                if double := doubles.get(item.owned.entry.id):
                    item.differences.append(double)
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
        state = self._state
        node = host.node
        spec = adopted_jobs.trusted_spec(draft, owned.entry, node)
        job = owned.job or self._job_of_command(node, owned.entry, spec, taken)
        item.version = draft.fingerprint
        item.differences = [*draft.differences]
        item.notes = [*draft.notes]
        # A host of release 0.7.0 repeats the differences among its warnings.
        repeated = {it.text for it in draft.differences}
        item.warnings = [it for it in draft.warnings if it not in repeated]
        if claim := self._imported.false_claims.get((node, owned.entry.id)):
            item.warnings.append(claim)
        if job is None:
            spec = replace(spec, tags=self._request.tags, paused=True)
            item.change = "create"
        else:
            spec = self._reuse(job, spec, owned.entry, item)
            taken.add(job.id)
        item.job = spec.name
        if after_end_delay(spec):
            raise Conflict("a job with an @after-end schedule has no fixed times to hand over")
        if faults := self._faults(spec, job):
            raise Conflict(" ".join(faults))
        known = ADOPTIONS.of(state).get(job.id) if job else None
        if known and known.is_owned and known != owned.adoption:
            raise Conflict(f"its job {spec.name} has adopted another entry")
        return _Candidate(item, host, owned, draft, spec, job, known.step if known else 0)

    def _job_of_command(
        self, node: str, entry: Entry, wanted: JobSpec, taken: set[str]
    ) -> Job | None:
        """Return the job that was imported from the entry when that had another schedule."""
        imported = self._imported
        for job in imported.remaining(node, entry, taken):
            has_same_command = adopted_jobs.has_same_command(job, wanted)
            if has_same_command and imported.is_credible(job, node, entry):
                return job
        return None

    def _reuse(self, job: Job, wanted: JobSpec, entry: Entry, item: Selected) -> JobSpec:
        """Return the new definition of an existing job, and describe it in the item."""
        if composed(job.name) in self._names:
            raise Conflict(f"its job {job.name} is adopting another entry of this request")
        spec, changed, kept, held = adopted_jobs.for_existing(self._state, job, wanted, entry)
        spec = adopted_jobs.without_imported_pause(spec)
        self._names.add(composed(job.name))
        item.change = "update" if changed else "unchanged"
        item.notes.insert(0, _reuse_note(job, changed, self._request.tags))
        if "schedule" in changed:
            old, new = (", ".join(it.schedule) for it in (job.spec, spec))
            item.warnings.append(f"the job's schedule changes from {old} to {new}")
        if held:
            item.warnings.append(
                f"the job keeps its {', '.join(held)}, because it was edited, has secrets "
                "or can run on other nodes"
            )
        if kept:
            item.warnings.append(f"the job keeps what was edited in CronCord: {', '.join(kept)}")
        spec, item.own_code = self._authors.review(job, spec, wanted)
        return spec

    def _faults(self, spec: JobSpec, job: Job | None) -> list[str]:
        """Return why no node would run the job now."""
        key = job.id if job else (spec.target.nodes, spec.user, spec.limits.cpu_percent)
        if key not in self._node_faults:
            state = self._state
            client = self._services.state_client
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
        nodes = defaultdict(set)
        for it in self._candidates:
            nodes[it.owned.entry.command_digest].add(it.host.node)
        async for it in paced(self._candidates):
            if it.job is None:
                self._name_new_job(it, is_shared=len(nodes[it.owned.entry.command_digest]) > 1)
            self._decide_autonomy(it)
            self._route_alerts(it)
            self._confirm(it.item)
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
            it.item.warnings += filter(is_import_warning, warnings.get(it.spec.name, ()))
        self._candidates = [it for it in self._candidates if it.item.result == "ready"]

    def _confirm(self, item: Selected) -> None:
        if item.own_code:
            item.differences.insert(0, item.own_code)
        item.confirm(self._request.accept)

    def _name_new_job(self, it: _Candidate, *, is_shared: bool) -> None:
        it.item.job = adopted_jobs.free_name(
            self._state, it.spec.name, it.host.node, self._names, needs_node=is_shared
        )
        it.spec = replace(it.spec, name=it.item.job)
        if is_shared:
            it.item.notes.append(_EVERY_NODE)

    def _decide_autonomy(self, it: _Candidate) -> None:
        item = it.item
        obstacle = adopted_jobs.why_not_autonomous(self._state, it.spec)
        known = ADOPTIONS.of(self._state).get(it.job.id) if it.job else None
        # A job with a current baseline has the value that its user left.
        is_new = not known or not (
            known.is_owned or (known.entry.baseline or Baseline()).is_current
        )
        if is_new and not obstacle and not it.spec.autonomous:
            it.spec = replace(it.spec, autonomous=True)
            item.change = "update" if it.job else "create"
        for node in named_nodes(it.spec.target, self._state.nodes):
            obstacle = obstacle or why_no_owner(self._state, node)
        is_only_at_boot = it.spec.target.on_boot and set(it.spec.schedule) <= {"@manual"}
        if it.spec.autonomous and not obstacle:
            item.notes.append(_AUTONOMOUS)
            item.differences = [each for each in item.differences if each.kind != "network"]
        elif not is_only_at_boot:  # the next warning says it
            item.notes.append(f"{_NEEDS_CLUSTER}; {obstacle or _MAKE_AUTONOMOUS}")
        if it.spec.target.on_boot:
            item.warnings.append(_AT_BOOT)

    def _route_alerts(self, it: _Candidate) -> None:
        it.spec = with_cron_mail(self._state, it.spec, it.draft, it.host.node)
        if it.job and it.spec.notify != it.job.spec.notify:
            it.item.change = "update"
        explain_alerts(self._state, it.spec, it.draft, it.host.node, it.item)

    async def start(self, request_id: str) -> bool:
        """Commit the jobs and the intent together. Return whether there was anything to start."""
        assert self._planned is not None, "it was checked"
        if not self._candidates:
            return False
        steps = self._planned.changes
        job_ids = {it.name: it.job_id for it in self._planned.steps}

        def build(at: datetime, batch: JobBatch) -> StartAdoptions:
            changes = tuple(self._changes(request_id, at, job_ids))
            return StartAdoptions(
                at=at, by=self._caller.name, batch=batch, changes=changes, action=self.action
            )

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
            job = state.jobs.get(job_id)
            known = ADOPTIONS.of(state).get(job_id)
            if it.job and job is None:
                raise Conflict(
                    f"nothing was adopted, because the job {it.job.name} was just deleted"
                )
            entry = it.host.host.as_adopted(it.owned.entry, job_id)
            baseline = it.host.host.changes.baseline(it.owned.entry, job_id)
            entry = replace(entry, baseline=baseline)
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
                is_changed=known is not None and known.is_changed,
                alert=known.alert if known else "",
            )
            yield AdoptionChange(adoption=adoption)
            former = it.owned.adoption
            if former is not None and former.phase == "adopted" and former.key != job_id:
                yield AdoptionChange(adoption=as_released(former))  # its job was deleted


async def _doubles(host: NodeEntries) -> dict[str, Difference]:
    """Return the new lines that seem to replace the entry of an active job, by their ID."""
    found = {}
    async for entry, adoption, job in paced(host.owned):
        if not (adoption and adoption.is_owned and job) or job.spec.paused or entry.is_active:
            continue
        compared = host.host.changes.compare(adoption, job)
        if compared is None:
            continue
        for line in compared.replacing:
            text = (
                f"the job {job.name} runs a similar line, and both would run; to replace that, "
                f"use `croncord discover update {shlex.quote(job.name)}` instead"
            )
            found[line.id] = Difference(kind="duplicate", text=text)
    return found


def _reuse_note(job: Job, changed: list[str], tags: tuple[str, ...]) -> str:
    resumed = " and resumed" if job.spec.paused else ""
    updates = f", with the entry's current {', '.join(changed)}" if changed else ""
    untagged = "; its tags do not change" if set(tags) - set(job.spec.tags) else ""
    return f"the existing job {job.name} is used{resumed}{updates}{untagged}"
