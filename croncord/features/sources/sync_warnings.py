"""The warnings that a source keeps of an applied plan, and those that it notifies."""

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from croncord.clock.pacing import paced
from croncord.domain.model import JobSpec
from croncord.domain.source_model import Source, SyncWarning, SyncWarnings, short_commit
from croncord.operations.job_plans import is_script_warning
from croncord.service.auth.visibility import sees
from croncord.service.jobs.warnings import JobWarnings
from croncord.service.plans.source_rules import SourcePlan, source_caller
from croncord.service.script_checker import ScriptChecker, ScriptWarnings
from croncord.service.state_client import StateClient
from croncord.state.audit import shorten
from croncord.state.sources.apply import ApplySource
from croncord.state.sources.managed_jobs import MANAGED_JOBS
from croncord.state.state import ClusterState

_WARNINGS_MAX: Final = 100
_TEXT_MAX: Final = 600
_NOTIFICATION_MAX: Final = 2000


async def with_warnings(
    client: StateClient, source: Source, planned: SourcePlan, command: ApplySource
) -> ApplySource:
    """Add the warnings and the notification to the command that applies a plan."""
    ended = ended_rollback(source, planned, command)
    changes, job_ids = await _split(client, source, planned)
    if ended:
        changes.insert(0, SyncWarning(job="", text=ended))
    if source.applied and not planned.records:  # such as a pipeline's sync after the poll
        changes = list(source.applied.warnings.changes)
    warnings = SyncWarnings(
        changes=tuple(changes[:_WARNINGS_MAX]),
        job_ids=tuple(job_ids[:_WARNINGS_MAX]),
        omitted=len(changes[_WARNINGS_MAX:]) + len(job_ids[_WARNINGS_MAX:]),
    )
    undone = [ended] if ended else []
    if not command.reset:
        undone += _discarded_overrides(client.state, planned, command.commit)
    notification = shorten(" ".join(undone), _NOTIFICATION_MAX)
    return replace(command, warnings=warnings, notification=notification)


def ended_rollback(source: Source, planned: SourcePlan, command: ApplySource) -> str:
    """Describe the end of a rollback, unless the jobs stay as they are."""
    old = source.applied
    if old is None or not old.instead_of or command.instead_of or not planned.changes:
        return ""
    cause = "the jobs changed in git"
    if command.requested_by:
        cause = f"{command.requested_by} synced the source"
    return (
        f"The rollback to commit {short_commit(old.commit)} ended, because {cause}. "
        f"Commit {short_commit(command.commit)} was applied."
    )


async def current_warnings(
    client: StateClient, checker: ScriptChecker, source: Source
) -> list[SyncWarning]:
    """Return the stored warnings about changes, and those about definitions that still hold."""
    if source.applied is None:
        return []
    stored = source.applied.warnings
    caller = source_caller(client.state, source)
    jobs = [it for it in map(client.state.jobs.get, stored.job_ids) if it and sees(caller, it)]
    scripts = ScriptWarnings(checker, caller.quota_name)
    await scripts.prepare(it.spec for it in jobs)
    checks = _checks(client, source, scripts)
    found = list(stored.changes)
    async for job in paced(jobs):
        found += [SyncWarning(job=job.name, text=it) for it in await checks.of(job.spec, job)]
    if stored.omitted:
        text = "More jobs had warnings. To see all, run `croncord job plan --source` in a checkout."
        found.append(SyncWarning(job="", text=text))
    return list(dict.fromkeys(found))


async def _split(
    client: StateClient, source: Source, planned: SourcePlan
) -> tuple[list[SyncWarning], list[str]]:
    """Return the warnings about changes, and the IDs of the jobs whose definitions have warnings."""
    checks = _checks(client, source)
    recorded = {it.job_id for it in planned.records}
    changes = []
    job_ids = []
    async for step, item in paced(zip(planned.steps, planned.plan.items, strict=True)):
        lasting = [it for it in item.warnings if it not in step.warnings]
        if lasting and step.change == "update" and step.old and step.spec:
            once_saved = await checks.of(step.spec, replace(step.old, spec=step.spec))
            lasting = [it for it in lasting if it in once_saved or is_script_warning(it)]
        if lasting:
            job_ids.append(step.job_id)
        if step.job_id in recorded:
            texts = (shorten(it, _TEXT_MAX) for it in item.warnings if it not in lasting)
            changes += [SyncWarning(job=step.name, text=it) for it in texts]
    return changes, job_ids


def _checks(
    client: StateClient, source: Source, scripts: ScriptWarnings | None = None
) -> JobWarnings:
    caller = source_caller(client.state, source)
    return JobWarnings(client.state, caller, client.now(), client.node_reports(), scripts=scripts)


def _discarded_overrides(state: ClusterState, planned: SourcePlan, commit: str) -> Iterator[str]:
    by_id = {it.job_id: it for it in planned.changes}
    saved = {it.name for it in planned.changes if it.spec}
    for change in planned.records:
        record = MANAGED_JOBS.of(state).get(change.job_id)
        job = state.jobs.get(change.job_id)
        if record is None or record.override is None or record.definition is None:
            continue
        if job is None:  # the override was a deletion
            name = record.definition.name
            is_discarded = change.job_id in by_id or name in saved
        else:
            name = job.name
            step = by_id.get(job.id)
            is_discarded = step is not None and _undoes(step.spec, job.spec, record.definition)
        if is_discarded:
            yield (
                f"Commit {short_commit(commit)} discarded the override of job {name!r} by "
                f"{record.override.by} ({record.override.reason})."
            )


def _undoes(new: JobSpec | None, overridden: JobSpec, before: JobSpec) -> bool:
    """Whether a new definition, or None for a deletion, lacks a value that an override has set."""
    if new is None:
        return True
    return any(
        getattr(overridden, it) not in (getattr(before, it), getattr(new, it))
        for it in JobSpec.__struct_fields__
        if it != "paused"
    )
