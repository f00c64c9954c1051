"""Previews the release of entries, and builds the changes that start it. Pure.

The release of a line that cron would not run afterward is refused, except with `--local`.
"""

from datetime import datetime

from msgspec.structs import replace

from croncord.domain.jobs.after_end import after_end_delay
from croncord.domain.model import Job
from croncord.features.discovery.host.masking import masked
from croncord.features.discovery.hosts import NoReply
from croncord.features.discovery.inventory import NodeEntries
from croncord.features.discovery.ownership import Owned
from croncord.features.discovery.selection import Selected
from croncord.features.discovery.steps import as_released
from croncord.features.imports.crontab.origin import field_digests
from croncord.state.adoptions.commands import AdoptionChange
from croncord.state.adoptions.table import ADOPTIONS, Adoption, scheduler_of
from croncord.state.state import ClusterState

_BEHAVIOR = ("schedule", "timezone", "script", "user", "environment", "working_directory")


def preview_release(host: NodeEntries, item: Selected) -> None:
    """Record in the item what its release would do."""
    if item.owned is None or item.view is None:
        return
    entry, adoption, job = item.owned
    is_owned = adoption is not None and adoption.is_owned
    if item.view.state == "releasing":
        item.result = "unchanged"
        item.reason = "the entry is already being released"
    elif not is_owned and entry.marker is None:
        item.result = "unchanged"
        item.reason = "the entry is not adopted"
    elif _only_ends_record(host, item.owned):
        item.result = "ready"
        paused = ", but the job is paused" if job else ""
        item.warnings.append(f"the entry is no longer on the host, so nothing is restored{paused}")
        if job is not None and entry.kind == "crontab" and job.spec.origin.line:
            line = masked(job.spec.origin.line)
            item.notes.append(f"for cron to run it again, add this line to {entry.file}: {line}")
    elif host.inventory.read_only and item.view.state != "adopting":
        item.refuse(
            f"{host.inventory.read_only}; or run `croncord discover release --local` as root on {host.node}"
        )
    elif job is not None and after_end_delay(job.spec):
        item.refuse("the job now has an @after-end schedule; give it a fixed schedule first")
    else:
        item.result = "ready"
        _explain(host, item, item.owned)


def _only_ends_record(host: NodeEntries, owned: Owned) -> bool:
    adoption = owned.adoption
    if adoption is None or adoption.phase != "adopted" or isinstance(host.reading.reply, NoReply):
        return False
    return host.host.changes.was_read(adoption.entry) and host.host.is_gone(adoption)


def _explain(host: NodeEntries, item: Selected, owned: Owned) -> None:
    entry, adoption, job = owned
    scheduler = scheduler_of(entry.kind)
    if isinstance(host.reading.reply, NoReply):
        item.warnings.append(
            f"{host.reading.reply.reason}; the release finishes when the node responds"
        )
    if adoption is not None and adoption.phase == "adopting":
        item.notes.append("this cancels the adoption, which has not finished")
    elif entry.is_active:
        item.notes.append(
            f"{scheduler} keeps running the entry that came back, and any disabled copy is removed"
        )
    elif entry.obstacle and entry.kind == "crontab":
        item.warnings.append(f"the release may fail: {entry.obstacle}")
    else:
        item.notes.append(f"{scheduler} runs the entry again")
    if "OnUnitActiveSec" in entry.schedule and not entry.is_active:
        item.warnings.append(
            "systemd cannot continue the job's interval: the timer starts over as after a boot, "
            "usually with a run at once"
        )
    if job is not None:
        _explain_job(host, item, owned, job)


def _explain_job(host: NodeEntries, item: Selected, owned: Owned, job: Job) -> None:
    entry = owned.entry
    adoption = owned.adoption
    scheduler = scheduler_of(owned.entry.kind)
    item.notes.append("the job is paused, and keeps its history")
    if adoption and (found := host.host.changes.compare(adoption, job)) and not entry.is_active:
        item.warnings += (f"cron also runs the similar line `{it.command}`" for it in found.gained)
    imported = job.spec.origin.imported
    digests = field_digests(job.spec, _BEHAVIOR)
    if edited := [name for name, it in digests.items() if imported.get(name, it) != it]:
        item.warnings.append(
            f"the entry does not get what was edited in CronCord: {', '.join(edited)}"
        )
    if job.spec.target.nodes != (host.node,):
        item.warnings.append(f"the job can run on other nodes, but the entry only on {host.node}")
    if job.spec.paused and item.view is not None and item.view.state == "adopted":
        item.warnings.append(f"the job is paused now, but {scheduler} will run the entry")


def released(
    state: ClusterState, host: NodeEntries, owned: Owned, *, request: str, at: datetime, by: str
) -> AdoptionChange:
    """Return the change that requests an entry's release."""
    adoption = owned.adoption
    if adoption is None or not (adoption.is_owned or adoption.job_id == owned.entry.marker):
        assert owned.entry.marker is not None, "the preview has checked this"
        adoption = Adoption(
            node=host.node,
            entry=host.host.as_adopted(owned.entry, owned.entry.marker),
            job_id=owned.entry.marker,
            has_job=False,
            phase="adopted",
            request=request,
            requested_at=at,
            requested_by=by,
        )
        if known := ADOPTIONS.of(state).get(adoption.key):
            adoption = replace(adoption, step=known.step)
    adoption = replace(adoption, request=request, requested_at=at, requested_by=by, problem="")
    if _only_ends_record(host, owned):
        return AdoptionChange(adoption=as_released(adoption), paused=True)
    if adoption.phase == "adopting":
        return AdoptionChange(adoption=replace(adoption, is_canceled=True))
    return AdoptionChange(adoption=replace(adoption, phase="releasing"))
