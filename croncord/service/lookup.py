"""Job lookup with permission checks and spelling suggestions.

All access to jobs, and through them to runs, calendar uses and logs, goes through here. A job
outside the caller's grants is reported as not found.
"""

import difflib
import re
import shlex
from collections.abc import AsyncIterator, Collection, Iterable, Iterator
from functools import cached_property
from typing import Literal, overload

import msgspec

from croncord.clock.pacing import paced
from croncord.domain.auth.credentials import Scope, Secret
from croncord.domain.deleted_job import KEPT_FOR, DeletedJob
from croncord.domain.jobs.misread_values import misread_errors
from croncord.domain.jobs.validation import composed, look_alike_errors
from croncord.domain.model import Job, JobSpec
from croncord.domain.runs.lifecycle import Trigger
from croncord.domain.runs.record import Run
from croncord.errors import Conflict, FieldError, NotFound
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees, visible_job_ids
from croncord.state.state import ClusterState

_LIKE_AN_ID = re.compile(r"[0-9a-f]{16}")
_NAMES_AT_ONCE = 500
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
    """Return the job with this ID or name, and check that the caller may perform `act`.

    Raises NotFound if no such job is visible, Forbidden if the action is not allowed, and Conflict
    if `ref` is the ID of one job and the name of another.
    """
    caller.require_some_job(act)
    named = state.job_named(ref) or state.job_named(composed(ref))
    found = [job for job in (state.jobs.get(ref), named) if job and sees(caller, job)]
    if not found:
        if missing_ok:
            return None
        raise NotFound(f"job {ref[:128]!r} not found", hint=_suggestion(state, caller, ref))
    job = found[0]
    if found[-1] is not job:
        raise Conflict(
            f"{ref!r} is ambiguous: it is the ID of job {job.name!r} and the name of another job",
            hint=f"To select job {job.name!r}, use its name. To select the other job, use its ID, "
            f"{found[1].id}.",
        )
    if act != "read":
        caller.require_job(act, job.spec.tags)
    return job


class DeletedJobs:
    """Lookup of the deleted jobs that a caller can see."""

    def __init__(self, state: ClusterState, caller: Caller) -> None:
        self._state = state
        self._caller = caller

    def all(self, ref: str) -> list[DeletedJob]:
        """Return the job with this ID, or else those with this name in the order of deletion."""
        deleted = self._state.deleted_jobs.get(ref)
        if deleted is not None and sees(self._caller, deleted.job):
            return [deleted]
        return self._by_name.get(ref) or self._by_name.get(composed(ref), [])

    def newest(self, ref: str) -> DeletedJob | None:
        return next(reversed(self.all(ref)), None)

    def find(self, ref: str) -> DeletedJob:
        """Like `newest`, but raises NotFound."""
        if deleted := self.newest(ref):
            return deleted
        if find_job(self._state, self._caller, ref, missing_ok=True):
            raise NotFound(
                f"job {ref!r} is not deleted",
                hint="Roll it back with `croncord job restore NAME VERSION`, or delete it with "
                "`croncord job delete NAME`.",
            )
        hint = (
            f"Deleted jobs are purged after {KEPT_FOR.days} days. List the remaining ones with "
            "`croncord job deleted`."
        )
        raise NotFound(f"deleted job {ref[:128]!r} not found", hint=hint)

    @cached_property
    def _by_name(self) -> dict[str, list[DeletedJob]]:
        found: dict[str, list[DeletedJob]] = {}
        for deleted in self._state.deleted_jobs.values():
            if sees(self._caller, deleted.job):
                found.setdefault(deleted.job.name, []).append(deleted)
        return found


def normalize_names(spec: JobSpec, old: Job | None) -> JobSpec:
    """Normalize the definition's new name and tags; existing ones stay unchanged.

    Clients that split `a, b` at the comma send tags with surrounding spaces.
    """
    name = spec.name if old is not None and old.name == spec.name else composed(spec.name)
    had = old.spec.tags if old is not None else ()
    tags = (tag if tag in had else tag.strip() or tag for tag in spec.tags)
    return msgspec.structs.replace(spec, name=name, tags=tuple(dict.fromkeys(tags)))


def new_value_errors(spec: JobSpec, old: Job | None) -> Iterator[FieldError]:
    """Yield the errors in a definition's new values. Those that the job already has stay valid."""
    yield from misread_errors(spec, old.spec if old else None)
    if old is None or old.name != spec.name:
        yield from look_alike_errors(spec.name)
        if _LIKE_AN_ID.fullmatch(spec.name):
            yield FieldError("name", "must not look like a job ID (16 hexadecimal digits)")
    for tag in spec.tags:
        if old is None or tag not in old.spec.tags:
            yield from look_alike_errors(tag, "tags")


def seen_jobs(state: ClusterState, caller: Caller) -> Iterator[Job]:
    """Iterate over a snapshot of the jobs that the caller can see, oldest first."""
    return iter(jobs_of(state, visible_job_ids(state, caller)))


def jobs_of(state: ClusterState, job_ids: frozenset[str] | None) -> list[Job]:
    """Return the jobs with these ids, or all jobs for None, oldest first."""
    if job_ids is None:
        return list(state.jobs.values())
    return [state.jobs[job_id] for job_id in state.tagged.in_table_order(job_ids)]


def is_own_test_run(caller: Caller, run: Run) -> bool:
    """Whether this is the caller's test run, which they can see and kill even without a job."""
    return run.trigger is Trigger.TRIAL and run.by == caller.name


def job_ids_with_tags(
    state: ClusterState, caller: Caller, tags: Collection[str]
) -> frozenset[str] | None:
    """Return the ids of the jobs that the caller sees and that have all the tags; None for all jobs."""
    visible_ids = visible_job_ids(state, caller)
    if not tags:
        return visible_ids
    tagged = state.tagged.with_all(tags)
    return tagged if visible_ids is None else tagged & visible_ids


def search_key(text: str) -> str:
    """Normalize typed text for a search in case-folded names."""
    return composed(text).strip().casefold()


async def jobs_named_like(
    state: ClusterState, job_ids: frozenset[str] | None, text: str
) -> AsyncIterator[Job]:
    """Yield those of the jobs whose name contains `text`, ignoring case."""
    part = search_key(text)
    jobs = jobs_of(state, job_ids)
    async for start in paced(range(0, len(jobs), _NAMES_AT_ONCE)):
        for job in jobs[start : start + _NAMES_AT_ONCE]:
            if part in job.spec.name.casefold():
                yield job


async def job_ids_by_tag(
    state: ClusterState, job_ids: frozenset[str] | None, text: str = ""
) -> dict[str, frozenset[str]]:
    """Group these jobs, or all jobs for None, by those of their tags that contain `text`."""
    part = search_key(text)
    return {
        tag: tagged
        async for tag in paced(state.tagged.names())
        if part in search_key(tag) and (tagged := state.tagged.with_tag(tag, job_ids))
    }


def open_runs_of(state: ClusterState, job_ids: frozenset[str] | None) -> Collection[Run]:
    """Return the active runs of these jobs, or of all jobs for None, in no particular order."""
    runs = state.open_runs.values()
    if job_ids is None:
        return runs
    if len(job_ids) * _RUNS_PER_LOOKUP < len(runs):
        return [run for job_id in job_ids for run in state.runs_of_job(job_id)]
    return [run for run in runs if run.job_id in job_ids]


def may_use_secret(caller: Caller, secret: Secret) -> bool:
    """Whether the caller can edit some job that is allowed to use the secret."""
    if not secret.tags:
        return caller.may_some_job("edit")
    return any(caller.may_job("edit", [tag]) for tag in secret.tags)


def external_secrets(state: ClusterState, names: Iterable[str]) -> set[str]:
    """Return those of the names that belong to external secrets."""
    return {name for name in names if (secret := state.secrets.get(name)) and secret.reference}


def _suggestion(state: ClusterState, caller: Caller, ref: str) -> str:
    deleted = DeletedJobs(state, caller).newest(ref)
    if deleted is not None and caller.may_job("edit", deleted.job.spec.tags):
        return (
            f"The job was deleted. To undo that, run `croncord job restore {shlex.quote(ref)}` "
            '(API: `POST /api/v1/deleted-jobs:restore` with {"jobs": ["NAME"]}).'
        )
    names = [job.name for job in seen_jobs(state, caller)]
    part = search_key(ref)
    close = difflib.get_close_matches(ref[:64], names[:1000], n=3)
    close = close or [name for name in names if part in name.casefold()][:3]
    return f"Did you mean {' or '.join(close)}?" if close else "List jobs with `croncord job list`."
