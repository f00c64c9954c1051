"""Comparison of crontabs with the jobs imported from them, to plan a repeated import."""

import dataclasses
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from croncord.domain.jobs.imported_lines import digest_of
from croncord.domain.model import JobSpec
from croncord.features.imports.crontab import Assignment, Entry
from croncord.features.imports.crontab.conversion import ImportedLine
from croncord.features.imports.crontab.marker import marked_lines
from croncord.features.imports.crontab.origin import (
    UNNAMED,
    Crontab,
    ExistingJob,
    ImportOrigin,
    JobsOfCrontabs,
    free_name,
    import_refusal,
    name_conflict,
    pairs,
    updated,
)
from croncord.features.imports.crontab.pam.settings import (
    PamSettings,
    adds_only_records,
    with_limits,
    with_pam,
)
from croncord.jobfiles.plan import JobChange, plan

_ALL_GONE: Final = (
    "the crontab that the job was imported from is empty or missing, as is usual after a migration; "
    "delete the job if you no longer need it"
)
_NOT_REVERTED: Final = (
    "the job has adopted this line, so an import leaves it unchanged; "
    "use `croncord discover update`, or `discover adopt` after a release"
)
_ADOPTED: Final = (
    "the job's line was adopted, and is now a comment; "
    "`croncord discover release` hands it back to cron"
)

Jobs = Mapping[str, Mapping[str, Any]]
"""Jobs as the API lists them, by name."""


@dataclasses.dataclass(frozen=True)
class Stale:
    """A job whose line is no longer in its crontab."""

    name: str
    version: int
    doubt: str = ""
    """The reason for keeping the job anyway."""
    refusal: str = ""
    """Why the cluster did not delete it."""


class _AdoptedLines:
    """The lines that `croncord discover adopt` has turned into comments with a job ID."""

    def __init__(self, crontabs: Iterable[Crontab]) -> None:
        marked = [it for crontab in crontabs for it in marked_lines(crontab.text)]
        self.job_ids = {marker.job_id for _, marker in marked}
        self._texts = {text.strip() for text, _ in marked}

    def has_line_of(self, job: ExistingJob) -> bool:
        """Whether a comment has the job's ID, or the job's line with another ID."""
        if job.job["id"] in self.job_ids:
            return True
        return job.entry is not None and job.entry.text.strip() in self._texts


def compare(
    crontabs: Sequence[Crontab],
    items: Sequence[ImportedLine],
    home: ImportOrigin,
    current: Jobs,
    folders: Iterable[str] = (),
    *,
    candidates: Iterable[Mapping[str, Any]] | None = None,
) -> list[Stale]:
    """Set each line's planned change, and return the jobs that no longer have a line.

    Crontabs that are missing from `folders` count as deleted. If a job keeps its script, the new
    definition has only the digest. `candidates` are the jobs in `current` that may come from the
    crontabs; the default is all.
    """
    known = JobsOfCrontabs(current.values() if candidates is None else candidates, home)
    taken = set(current)
    adopted = _AdoptedLines(crontabs)
    stale = []
    for crontab in crontabs:
        lines = {item.number: item for item in items if item.crontab is crontab}
        unmatched = _update_matching_jobs(crontab, lines, known.of(crontab))
        for item in lines.values():
            if item.spec and item.change is None:
                _create(item, crontab.user or home.machine or "other", current, taken)
            item.update_remarks()
        stale += [_stale(job, crontab, lines.values(), adopted) for job in unmatched]
    for name in known.of_lost_files(folders, crontabs):
        job = current[name]
        doubt = _ADOPTED if job["id"] in adopted.job_ids else _ALL_GONE
        stale.append(Stale(job["name"], job["version"], doubt))
    return stale


def _update_matching_jobs(
    crontab: Crontab, lines: Mapping[int, ImportedLine], known: Iterable[ExistingJob]
) -> list[ExistingJob]:
    """Plan the update of each job that still has a line, and return the other jobs."""
    unmatched = {job.name: job for job in known}
    # Another line with the same command must not change the job of an adopted one.
    adopted_ids = _AdoptedLines([crontab]).job_ids
    jobs = [job for job in unmatched.values() if job.job["id"] not in adopted_ids]
    entries = [
        (item.line, item.spec.name)
        for item in lines.values()
        if isinstance(item.line, Entry) and item.spec
    ]
    for entry, job in pairs(entries, jobs):
        del unmatched[job.name]
        _update(lines[entry.line], job)
    return list(unmatched.values())


def _update(item: ImportedLine, known: ExistingJob) -> None:
    assert item.spec is not None
    assert isinstance(item.line, Entry)
    now = known.definition()
    if _has_adoption_settings(now):
        _, item.kept = updated(item.spec, now)
        item.spec, item.pam, item.doubts = now, PamSettings(), (*item.doubts, _NOT_REVERTED)
        item.record_change(planned_update(now, known.job, ["script"]))
        return
    item.pam = item.pam.for_job(item.line, now)
    wanted = with_pam(item.spec, item.line, item.pam, now)
    spec, kept = updated(wanted, now)
    if refusal := import_refusal(now, spec, wanted):
        item.refusal = refusal
        item.spec = None
        return
    spec, kept_limits = with_limits(spec, wanted, now)
    item.spec = replace(spec, origin=now.origin) if adds_only_records(spec, now) else spec
    item.kept = [*kept, *kept_limits]
    item.pam = item.pam.after_edits(spec)
    item.record_change(planned_update(item.spec, known.job, item.kept))


def _has_adoption_settings(spec: JobSpec) -> bool:
    imported = spec.origin.imported
    catches_up = spec.misfire.if_host_was_up and imported.get("misfire") == digest_of(spec.misfire)
    return catches_up or "run_like" in imported


def planned_update(spec: JobSpec, job: Mapping[str, Any], kept: Collection[str]) -> JobChange:
    """Return the change of `job`, without listing differences in its origin or a kept script."""
    [change] = plan([spec], {job["name"]: dict(job)}, prune=False)
    changed = [d for d in change.differences if d.field != "script" or "script" not in kept]
    return dataclasses.replace(
        change,
        kind="update" if changed else "unchanged",
        differences=tuple(d for d in changed if not d.field.startswith("origin.")),
    )


def _create(item: ImportedLine, owner: str, current: Jobs, taken: set[str]) -> None:
    assert item.spec is not None
    name = free_name(item.spec.name, owner, current, taken)
    if not name:
        item.refusal = name_conflict(current[item.spec.name])
        item.spec = None
        return
    taken.add(name)
    assert isinstance(item.line, Entry)
    item.spec = replace(with_pam(item.spec, item.line, item.pam), name=name)
    item.change = "create"


def _stale(
    job: ExistingJob, crontab: Crontab, lines: Collection[ImportedLine], adopted: _AdoptedLines
) -> Stale:
    """Describe a job that matches no line of its crontab, with any reason for keeping it."""
    if adopted.has_line_of(job):
        return Stale(job.name, job.job["version"], _ADOPTED)
    command = job.entry.command if job.entry else "\n"  # an unknown command is in no line
    refused = [
        item.number
        for item in lines
        if item.refusal and not isinstance(item.line, Assignment) and command in item.line.text
    ]
    doubt = ""
    if not job.remembers:
        doubt = (
            "this crontab has no line for the job, but the job may come from another host's crontab; "
            "if it does not, delete the job"
        )
    elif crontab.place == UNNAMED:
        doubt = (
            "this crontab has no line for the job, but the job may come from another user's crontab; "
            "specify the owner of this crontab with --user"
        )
    elif refused:
        doubt = (
            f"the job may come from line {refused[0]} of this crontab, which could not be imported"
        )
    elif all(item.is_setting for item in lines):
        doubt = _ALL_GONE
    return Stale(job.name, job.job["version"], doubt)
