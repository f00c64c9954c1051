"""The changes needed to make the cluster's jobs match job files. Pure."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal

import msgspec

from croncord.domain.fields import write_fields
from croncord.domain.jobs.container_rules import with_placeholder_script
from croncord.domain.jobs.dependency_order import upstream_first
from croncord.domain.jobs.validation import READ_ONLY, composed, read_job_without_patterns
from croncord.domain.model import JobSpec, script_sha256
from croncord.errors import FieldError, Invalid

ChangeKind = Literal["create", "update", "delete", "unchanged"]


@dataclass(frozen=True)
class Difference:
    """One field of a job and its values before and after."""

    field: str
    before: Any
    after: Any


@dataclass(frozen=True)
class JobChange:
    """The planned change to one job."""

    kind: ChangeKind
    name: str
    spec: JobSpec | None = None
    """The desired definition; None for a deletion."""
    version: int | None = None
    """The existing version that was compared; None for a new job."""
    differences: tuple[Difference, ...] = ()


def plan(
    wanted: Sequence[JobSpec], current: Mapping[str, dict[str, Any]], *, prune: bool
) -> list[JobChange]:
    """Return one change per job: `wanted` in its order, then deletions sorted by name.

    `current` holds jobs by name as the API lists them. Raises Invalid if a name is defined twice.
    """
    known = {composed(name): name for name in current}
    wanted = [
        msgspec.structs.replace(spec, name=known.get(composed(spec.name), spec.name))
        for spec in wanted
    ]
    names = [spec.name for spec in wanted]
    twice = [name for name, times in Counter(names).items() if times > 1]
    if twice:
        raise Invalid([FieldError("name", f"{name} is defined twice") for name in twice])
    changes = [_change(spec, current.get(spec.name)) for spec in wanted]
    if prune:
        surplus = sorted(current.keys() - set(names))
        changes += [JobChange("delete", n, version=current[n]["version"]) for n in surplus]
    return changes


def in_saving_order(
    changes: Sequence[JobChange], current: Mapping[str, dict[str, Any]]
) -> list[JobChange]:
    """Order the changes so that none depends on a later one.

    Upstream jobs are saved first. Deletions follow, downstream jobs first.
    """
    by_name = {change.name: change for change in changes if change.kind != "unchanged"}

    def upstream_of(name: str) -> list[str]:
        if name in by_name and (spec := by_name[name].spec):
            return spec.upstream_jobs
        job = current.get(name, {})
        entries = (*job.get("after", ()), *job.get("wait_for", ()))
        return [entry["job"] for entry in entries if entry.get("job")]

    ordered = [by_name[name] for name in upstream_first(by_name, upstream_of) if name in by_name]
    return [*(it for it in ordered if it.spec), *(it for it in reversed(ordered) if not it.spec)]


def work_of(spec: JobSpec) -> bytes:
    """Return a key that jobs share if they run the same script in the same way."""
    if spec.heartbeat:  # only its name says which external job it monitors
        return msgspec.json.encode(spec.name)
    where = [spec.user, spec.working_directory, spec.target.nodes, spec.target.labels]
    defaults = {it.name: it.default for it in spec.parameters}
    work = [script_sha256(spec.script), spec.container, spec.environment, defaults, where]
    return msgspec.json.encode(work, order="sorted")


def _change(spec: JobSpec, job: dict[str, Any] | None) -> JobChange:
    if job is None:
        return JobChange("create", spec.name, spec)
    differences = tuple(_differences(_leaves(listed_fields(job)), _leaves(_fields(spec))))
    kind: ChangeKind = "update" if differences else "unchanged"
    return JobChange(kind, spec.name, spec, job["version"], differences)


def spec_differences(before: JobSpec | None, after: JobSpec) -> Iterator[Difference]:
    """Yield the changed fields. A new job is compared with the defaults."""
    old = _fields(before or JobSpec(name=after.name, script=""))
    if before is None and after.script:
        old["script"] = None
    return _differences(_leaves(old), _leaves(_fields(after)))


def _differences(before: dict[str, Any], after: dict[str, Any]) -> Iterator[Difference]:
    for field in dict.fromkeys([*before, *after]):
        old = before.get(field)
        new = after.get(field)
        if old != new:
            yield Difference(field, old, new)


def _fields(spec: JobSpec) -> dict[str, Any]:
    fields: dict[str, Any] = write_fields(spec)
    del fields["script"]
    return {**fields, "script": script_sha256(spec.script)}


def merged(
    spec: JobSpec, specified: Sequence[str], job: dict[str, Any]
) -> tuple[ChangeKind, JobSpec, int]:
    """Merge an imported job into an existing one; return change kind, spec and old version.

    Only the script or command and the fields in `specified` change. Other settings are preserved.
    """
    before = listed_fields(job)
    after = {**before, **write_fields({name: getattr(spec, name) for name in specified})}
    after["script"] = script_sha256(spec.script)
    after["container"] = after["container"] | {"command": spec.container.command}
    kind: ChangeKind = "unchanged" if after == before else "update"
    return kind, read_job_without_patterns({**after, "script": spec.script}), job["version"]


def listed_fields(job: dict[str, Any]) -> dict[str, Any]:
    """Return the writable fields of a job as the API lists it.

    They are parsed like any job definition, so that both sides of a comparison have the same
    defaults and notation. The script is given as its digest.
    """
    specified = {k: v for k, v in job.items() if k not in READ_ONLY}
    fields = _fields(read_job_without_patterns(with_placeholder_script(specified)))
    fields["script"] = job["script_sha256"]
    return fields


def _leaves(fields: Mapping[str, Any], path: str = "") -> dict[str, Any]:
    leaves: dict[str, Any] = {}
    for name, value in fields.items():
        if isinstance(value, dict):
            leaves |= _leaves(value, f"{path}{name}.")
        else:
            leaves[path + name] = value
    return leaves
