"""Jobs of other schedulers as jobs of the cluster: what each becomes, and what importing it changes."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from itertools import islice
from typing import Any, Final, Protocol, TypeVar

from croncord.domain.jobs.dependency_order import upstream_first
from croncord.domain.jobs.scheduled_times import ticks_after
from croncord.domain.jobs.validation import read_job_without_patterns
from croncord.domain.model import JobSpec
from croncord.errors import Invalid
from croncord.features.imports.crontab.origin import digest_of, is_imported
from croncord.features.imports.source_job import Found
from croncord.jobfiles.plan import ChangeKind, merged

_WAITS: Final = {"paused": digest_of(True)}
"""What a job remembers that was imported with --paused."""


@dataclass
class ImportedJob:
    """A job as the old scheduler calls it, and what becomes of it."""

    label: str
    remarks: Sequence[str]
    spec: JobSpec | None = None
    """The job that does the same; None when it is refused."""
    change: ChangeKind | None = None
    """What importing it does to the cluster, once that was compared."""
    version: int | None = None
    """Of the job that is updated."""
    refusal: str = ""
    """Why it is not imported."""
    said: Sequence[str] = ()
    """The fields that the old scheduler says something about."""
    old: list[datetime] | None = None
    """Its next runs by the old rules; None when nobody can know them."""
    new: list[datetime] = field(default_factory=list)
    """Its next runs by ours."""

    @property
    def waits(self) -> bool:
        """Whether --paused holds it back, and not the old scheduler."""
        return self.spec is not None and self.spec.origin.imported == _WAITS

    def told_of(self, job: Mapping[str, Any]) -> Sequence[str]:
        """Return what the old scheduler says, but for whether it is paused: that was decided here since.

        A job that waits since an import with --paused goes on now.
        """
        assert self.spec is not None
        told = [name for name in self.said if name not in {"paused", "origin"}]
        waited = job["paused"] and (job.get("origin") or {}).get("imported") == _WAITS
        return [*told, "paused", "origin"] if waited and not self.spec.paused else told


def read_found(
    found: Iterable[Found], *, prefix: str, paused: bool, now: datetime, count: int
) -> list[ImportedJob]:
    """Return what becomes of each, with `count` next runs."""
    return [_read(each, prefix, paused, now, count) for each in found]


def _read(each: Found, prefix: str, paused: bool, now: datetime, count: int) -> ImportedJob:  # noqa: FBT001 - a field of the job
    item = ImportedJob(each.label, each.remarks, refusal=each.refusal)
    if each.refusal:
        return item
    fields = {**each.fields, "name": prefix + each.fields["name"], "origin": {"line": each.label}}
    if "after" in fields:
        fields["after"] = [{**entry, "job": prefix + entry["job"]} for entry in fields["after"]]
    if paused and not fields["paused"]:
        fields |= {"paused": True, "origin": {**fields["origin"], "imported": _WAITS}}
    try:
        item.spec = read_job_without_patterns(fields)
    except Invalid as error:
        item.refusal = error.message
        return item
    item.said = tuple(fields)
    item.new = list(islice(ticks_after(item.spec, item.spec.name, now, now), count))
    if each.times is not None:
        item.old = list(islice(each.times.after(now), count))
    return item


def compare(items: Iterable[ImportedJob], current: Mapping[str, dict[str, Any]]) -> None:
    """Note for each job whether it is created, updated or there already.

    What a person has set on an imported job and its source does not tell, such as tags or a time
    limit, stays. A job of the same name that came from elsewhere is left alone. `current` holds jobs
    as the API lists them.
    """
    for item in items:
        if item.spec is None:
            continue
        job = current.get(item.spec.name)
        if job is None:
            item.change = "create"
        elif source := (job.get("origin") or {}).get("crontab"):
            item.refusal = (
                f"a job named {item.spec.name} already exists and was imported from {source}"
            )
            item.spec = None
        elif not is_imported(job):
            item.refusal = (
                f"a job named {item.spec.name} already exists and was not created by an import"
            )
            item.spec = None
        else:
            item.change, item.spec, item.version = merged(item.spec, item.told_of(job), job)


class HasSpec(Protocol):
    """Something that may become a job."""

    @property
    def spec(self) -> JobSpec | None:
        """The job; None for none."""


Becoming = TypeVar("Becoming", bound=HasSpec)


def in_order(items: Iterable[Becoming]) -> Iterator[Becoming]:
    """Return jobs after those that they run after, which must be there first."""
    waiting = {item.spec.name: item for item in items if item.spec is not None}

    def upstream_of(name: str) -> list[str]:
        spec = waiting[name].spec
        return [entry.job for entry in spec.after if entry.job in waiting] if spec else []

    return (waiting[name] for name in upstream_first(waiting, upstream_of))
