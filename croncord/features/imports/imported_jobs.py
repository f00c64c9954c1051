"""`ImportedJob`, which every import fills in, and the import of Cronicle and Dkron exports.

The CLI and the API convert a source and compare it with the cluster's jobs in the same functions:

- a crontab in `crontab.conversion.read_lines` and `crontab.sync.compare`
- timers in `systemd.sync.plan_timers`
- an export in `read_found` and `compare`

The CLI then saves the jobs with `ImportPlan`, and the API with
`NodePlan`.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from itertools import islice
from typing import Any, Final

from msgspec.structs import replace

from croncord.domain.jobs.container_rules import has_image
from croncord.domain.jobs.imported_lines import digest_of
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.jobs.validation import read_job_without_patterns
from croncord.domain.model import JobSpec, script_sha256
from croncord.errors import Invalid
from croncord.features.imports.container_commands import CONTAINER_NOTE, container_notes
from croncord.features.imports.crontab.origin import (
    ExistingJob,
    import_refusal,
    is_imported,
    name_conflict,
)
from croncord.features.imports.source_job import Found
from croncord.jobfiles.plan import ChangeKind, Difference, JobChange, merged

PAUSED_BY_IMPORT: Final = {"paused": digest_of(True)}
"""Marker in the origin of a job that was imported with --paused."""


@dataclass
class ImportedJob:
    """An entry of the source, such as a timer or a crontab line, and the result of importing it."""

    label: str
    """The entry's name in the source, such as `backup.timer` or `line 3`."""
    remarks: Sequence[str] = ()
    """Notes on differences from the source scheduler, and on likely mistakes."""
    spec: JobSpec | None = None
    """The equivalent CronCord job; None if it is rejected."""
    change: ChangeKind | None = None
    """The effect on the cluster; set by `compare`."""
    version: int | None = None
    """Version of the existing job that is updated."""
    refusal: str = ""
    """Why it is not imported."""
    cannot_run: Sequence[str] = ()
    """Why the nodes cannot run the job."""
    said: Sequence[str] = ()
    """The fields that the source scheduler defines."""
    old: list[datetime] | None = None
    """Next run times in the source scheduler; None if they cannot be predicted."""
    new: list[datetime] = field(default_factory=list)
    """Next run times in CronCord."""
    differences: Sequence[Difference] = ()
    kept: Sequence[str] = ()
    """Fields that were edited in the cluster and are preserved."""
    stop_command: str = ""
    """See `Found`."""
    wanted_name: str = ""
    """The name by which other jobs of the import depend on it, even if it is rejected."""
    renamed_from: str = ""
    """The former name that a job file gives."""
    created_at: str = ""
    """Marks a job that was exported to a job file."""
    stale_name: str = ""
    """Instead of `spec`: the name of an existing job whose crontab line no longer exists."""
    where: str = ""
    """The nodes that it can run on; set only by the API."""
    done: bool = False
    """Whether the change was made; set only by the API."""

    @property
    def name(self) -> str:
        """The job's name; empty for none."""
        return self.spec.name if self.spec else self.stale_name

    @property
    def is_change(self) -> bool:
        return self.change in {"create", "update", "delete"}

    @property
    def waits(self) -> bool:
        """Whether the job is paused by --paused, not by the source scheduler."""
        return self.spec is not None and "paused" in self.spec.origin.imported

    def record_change(self, change: JobChange) -> None:
        self.change = change.kind
        self.version = change.version
        self.differences = change.differences

    def drop_container_note(self) -> None:
        self.remarks = [it for it in self.remarks if it != CONTAINER_NOTE]

    def fields_to_update(self, job: Mapping[str, Any]) -> Sequence[str]:
        """Return the fields to overwrite in an existing job.

        The pause state is preserved, except that a job paused by an earlier import with --paused is
        resumed.
        """
        assert self.spec is not None
        names = [name for name in self.said if name not in {"paused", "origin"}]
        waited = job["paused"] and (job.get("origin") or {}).get("imported") == PAUSED_BY_IMPORT
        return [*names, "paused", "origin"] if waited and not self.spec.paused else names


def read_found(
    found: Iterable[Found], *, prefix: str, paused: bool, now: datetime, count: int
) -> list[ImportedJob]:
    """Convert each job and compute its next `count` run times."""
    return [_read(each, prefix, paused, now, count) for each in found]


def _read(each: Found, prefix: str, paused: bool, now: datetime, count: int) -> ImportedJob:  # noqa: FBT001 - a field of the job
    item = ImportedJob(
        each.label, each.remarks, refusal=each.refusal, stop_command=each.stop_command
    )
    if each.refusal:
        return item
    fields = {**each.fields, "name": prefix + each.fields["name"], "origin": {"line": each.label}}
    item.wanted_name = fields["name"]
    if "after" in fields:
        fields["after"] = [{**entry, "job": prefix + entry["job"]} for entry in fields["after"]]
    if paused and not fields["paused"]:
        fields |= {"paused": True, "origin": {**fields["origin"], "imported": PAUSED_BY_IMPORT}}
    try:
        item.spec = read_job_without_patterns(fields)
    except Invalid as error:
        item.refusal = error.message
        return item
    item.said = tuple(fields)
    item.remarks = [*item.remarks, *container_notes(item.spec)]
    item.new = next_runs(item.spec, now, count)
    if each.times is not None:
        item.old = list(islice(each.times.after(now), count))
    return item


def next_runs(spec: JobSpec, now: datetime, count: int) -> list[datetime]:
    return list(islice(Timetable.if_saved(spec, None, {}, now, spec.name).undecided(), count))


def compare(items: Iterable[ImportedJob], current: Mapping[str, dict[str, Any]]) -> None:
    """Record for each job whether the import creates it, updates it or leaves it unchanged.

    Settings that a user added and the source does not define, such as tags or a timeout, are
    preserved. A job of the same name with another origin is left alone. `current` holds jobs as the
    API lists them.
    """
    for item in items:
        if item.spec is None:
            continue
        job = current.get(item.spec.name)
        if job is None:
            item.change = "create"
        elif (job.get("origin") or {}).get("crontab") or not is_imported(job):
            item.refusal = name_conflict(job)
            item.spec = None
        else:
            _update(item, item.spec, job)


def _update(item: ImportedJob, wanted: JobSpec, job: dict[str, Any]) -> None:
    now = ExistingJob(job, None).definition()
    if has_image(job):
        _update_container_job(item, wanted, now, job)
    elif wanted.container.image:
        item.spec = None
        item.refusal = (
            f"the existing job {job['name']} runs on the host, and an import does not move it "
            "into a container; set its container field yourself, or delete the job"
        )
    else:
        item.change, item.spec, item.version = merged(wanted, item.fields_to_update(job), job)
    if item.spec and (refusal := import_refusal(now, item.spec, wanted)):
        item.refusal = refusal
        item.spec = None
        item.change = None


def _update_container_job(
    item: ImportedJob, wanted: JobSpec, now: JobSpec, job: dict[str, Any]
) -> None:
    """Keep the container and the script: the source's script may not work in that image."""
    own = ("script", "container")
    names = item.fields_to_update(job)
    listed = replace(wanted, script=script_sha256(wanted.script))
    item.kept = [it for it in own if it in names and getattr(listed, it) != getattr(now, it)]
    spec = replace(now, **{it: getattr(wanted, it) for it in names if it not in own})
    item.change = "unchanged" if spec == now else "update"
    item.version = job["version"]
    item.spec = spec if "script" in item.kept else replace(spec, script=wanted.script)
    item.drop_container_note()
