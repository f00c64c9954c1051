"""Export of jobs, as the API returns them, to a job file."""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from croncord.domain.fields import write_fields
from croncord.domain.jobs.input_fields import has_implied_retry_cap
from croncord.domain.jobs.validation import read_job_fields
from croncord.domain.model import JobSpec, Parameter, WaitCondition
from croncord.jobfiles import toml_writer


def job_fields(job: Mapping[str, Any]) -> dict[str, Any]:
    """Return a job's fields without read-only fields and default values."""
    fields: dict[str, Any] = write_fields(read_job_fields(job))
    plain: dict[str, Any] = write_fields(JobSpec(name=job["name"], script=job["script"]))
    kept = {k: _without_defaults(v, plain[k]) for k, v in fields.items() if v != plain[k]}
    for name, default in (("parameters", Parameter(name="")), ("wait_for", WaitCondition())):
        if name in kept:
            kept[name] = [_without_defaults(it, write_fields(default)) for it in kept[name]]
    if has_implied_retry_cap(kept):
        del kept["retries"]["max_delay_seconds"]
    rest = {k: v for k, v in kept.items() if k not in {"schedule", "script"}}
    first = {"name": job["name"], "schedule": job["schedule"]}
    return first | rest | ({"script": job["script"]} if job["script"] else {})


def _without_defaults(value: Any, default: Any) -> Any:
    if isinstance(value, dict) and default:
        return {k: v for k, v in value.items() if v != default.get(k)}
    return value


def _exported(job: Mapping[str, Any]) -> dict[str, Any]:
    """Add `created_at` to a one-time job, so that it can be restored just after its run."""
    if "@at " in str(job["schedule"]).lower():  # one expression, or a list
        return {"name": job["name"], "created_at": job["created_at"]} | job_fields(job)
    return job_fields(job)


def write_jobs(jobs: Sequence[Mapping[str, Any]], *, as_json: bool) -> str:
    """Serialize jobs as a TOML or JSON job file."""
    fields = [_exported(job) for job in jobs]
    if as_json:
        return msgspec.json.format(msgspec.json.encode({"jobs": fields}), indent=2).decode() + "\n"
    return toml_writer.document(fields)
