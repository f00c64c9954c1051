"""Finding what a person named, within their reach; or saying what they may have meant.

Every job, and through it every run, calendar use and output, is found here: what a caller's grants do
not cover is not found, just as what does not exist.
"""

import difflib
import re
from collections.abc import Collection, Iterator
from typing import Literal, overload

import msgspec

from croncord.domain.auth.credentials import Scope, Secret
from croncord.domain.jobs.validation import composed, look_alike_errors
from croncord.domain.model import Job, JobSpec
from croncord.domain.runs.lifecycle import Trigger
from croncord.domain.runs.record import Run
from croncord.errors import Conflict, FieldError, NotFound
from croncord.service.auth.rbac import Caller
from croncord.state.state import ClusterState

_LIKE_AN_ID = re.compile(r"[0-9a-f]{16}")
_RUNS_PER_LOOKUP = 8
"""Looking up the active runs of a job costs as much as testing this many runs."""


@overload
def find_job(
    state: ClusterState,
    caller: Caller,
    ref: str,
    act: Scope = "read",
    *,
    missing_ok: Literal[False] = False,
) -> Job: ...


@overload
def find_job(
    state: ClusterState, caller: Caller, ref: str, act: Scope = "read", *, missing_ok: Literal[True]
) -> Job | None: ...


def find_job(
    state: ClusterState, caller: Caller, ref: str, act: Scope = "read", *, missing_ok: bool = False
) -> Job | None:
    """Return the job of that id or name, to which the caller may do `act`.

    Raises NotFound when there is none that the caller sees, Forbidden when it may only be seen, and
    Conflict when the text is the id of one and the name of another.
    """
    caller.require_some_job(act)
    named = state.job_named(ref) or state.job_named(composed(ref))
    found = [job for job in (state.jobs.get(ref), named) if job and sees(caller, job)]
    if not found:
        if missing_ok:
            return None
        raise NotFound(f"job {ref[:128]!r} not found", hint=_meant(state, caller, ref))
    job = found[0]
    if found[-1] is not job:
        raise Conflict(
            f"{ref!r} is ambiguous: it is the ID of job {job.name!r} and the name of another job",
            hint=f"To select job {job.name!r}, use its name. To select the other job, use its ID, "
            f"{found[1].id}.",
        )
    caller.require_job(act, job.spec.tags)
    return job


def plainly_named(spec: JobSpec, old: Job | None) -> JobSpec:
    """Return the definition with new names as they are saved; those that the job had stay as they are.

    Programs that split `a, b` at the comma send tags with blanks around them.
    """
    name = spec.name if old is not None and old.name == spec.name else composed(spec.name)
    had = old.spec.tags if old is not None else ()
    tags = (tag if tag in had else tag.strip() or tag for tag in spec.tags)
    return msgspec.structs.replace(spec, name=name, tags=tuple(dict.fromkeys(tags)))


def naming_errors(spec: JobSpec, old: Job | None) -> Iterator[FieldError]:
    """Yield what is wrong with names that a definition gives and that the job did not have before."""
    if old is None or old.name != spec.name:
        yield from look_alike_errors(spec.name)
        if _LIKE_AN_ID.fullmatch(spec.name):
            yield FieldError("name", "must not look like a job ID (16 hexadecimal digits)")
    for tag in spec.tags:
        if old is None or tag not in old.spec.tags:
            yield from look_alike_errors(tag, "tags")


def sees(caller: Caller, job: Job) -> bool:
    """Whether the job exists for the caller."""
    if caller.is_limited:
        return not caller.readable_tags.isdisjoint(job.spec.tags)
    return caller.may_job("read", job.spec.tags)


def seen_jobs(state: ClusterState, caller: Caller) -> Iterator[Job]:
    """Yield the jobs that exist for the caller at the time of the call, oldest first."""
    return iter(jobs_of(state, job_ids_in_reach(state, caller)))


def jobs_of(state: ClusterState, job_ids: frozenset[str] | None) -> list[Job]:
    """Return the jobs with these ids, or all jobs for None, oldest first."""
    if job_ids is None:
        return list(state.jobs.values())
    return [state.jobs[job_id] for job_id in state.tagged.in_table_order(job_ids)]


def sees_job_id(state: ClusterState, caller: Caller, job_id: str) -> bool:
    """Whether what belongs to that job exists for the caller; of a deleted job only unlimited ones see it."""
    if not caller.is_limited:
        return True
    job = state.jobs.get(job_id)
    return job is not None and sees(caller, job)


def is_own_trial(caller: Caller, run: Run) -> bool:
    """Whether it is the caller's trial: theirs to see and to end, though there is no job that says so."""
    return run.trigger is Trigger.TRIAL and run.by == caller.name


def job_ids_in_reach(state: ClusterState, caller: Caller) -> frozenset[str] | None:
    """Return the ids of all jobs that the caller sees; None for no limit."""
    return state.tagged.with_any(caller.readable_tags) if caller.is_limited else None


def job_ids_with_tags(
    state: ClusterState, caller: Caller, tags: Collection[str]
) -> frozenset[str] | None:
    """Return the ids of the jobs that the caller sees and that have all the tags; None for all jobs."""
    in_reach = job_ids_in_reach(state, caller)
    if not tags:
        return in_reach
    tagged = state.tagged.with_all(tags)
    return tagged if in_reach is None else tagged & in_reach


def open_runs_of(state: ClusterState, job_ids: frozenset[str] | None) -> Collection[Run]:
    """Return the active runs of these jobs, or of all jobs for None, in no particular order."""
    runs = state.open_runs.values()
    if job_ids is None:
        return runs
    if len(job_ids) * _RUNS_PER_LOOKUP < len(runs):
        return [run for job_id in job_ids for run in state.runs_of_job(job_id)]
    return [run for run in runs if run.job_id in job_ids]


def may_use_secret(caller: Caller, secret: Secret) -> bool:
    """Whether the caller may name the secret in some job: of those with its tags there are theirs."""
    if not secret.tags:
        return caller.may_some_job("edit")
    return any(caller.may_job("edit", [tag]) for tag in secret.tags)


def _meant(state: ClusterState, caller: Caller, ref: str) -> str:
    names = [job.name for job in seen_jobs(state, caller)][:1000]
    close = difflib.get_close_matches(ref[:64], names, n=3)
    return f"Did you mean {' or '.join(close)}?" if close else "List jobs with `croncord job list`."
