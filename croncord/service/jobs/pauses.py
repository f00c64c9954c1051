"""When a pause ends, and whether saving a definition changes it. Git sources have their own rule.

A pause creates no version, so `paused: false` may come from an earlier read or a deployed file. It
counts only if the request shows that the caller means the current pause.
"""

import shlex
from datetime import datetime, timedelta
from typing import NamedTuple

from msgspec.structs import replace

from croncord.clock import to_milliseconds
from croncord.domain.model import SECONDS_MAX, Job, JobSpec
from croncord.domain.runs.explanation import actor
from croncord.errors import FieldError, Forbidden, Invalid
from croncord.operations import Json, QuietBody
from croncord.operations.job_plans import STAYS_PAUSED
from croncord.schedule import instant_in
from croncord.service.auth.rbac import Caller
from croncord.state.adoptions.table import is_left_to_host
from croncord.state.jobs import was_saved_paused
from croncord.state.quiet.table import pause_details
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_utc


class Definition(NamedTuple):
    """A definition with the pause that the job will have."""

    spec: JobSpec
    keeps_paused: bool = False
    """The job stays paused or active, even if that changes before the commit."""
    warnings: tuple[str, ...] = ()


def end_time(body: QuietBody, zone: str, now: datetime) -> datetime | None:
    """Return when a pause or mute that starts now ends. Raises Invalid."""
    if not body.until:
        return now + timedelta(seconds=body.for_seconds) if body.for_seconds else None
    if body.for_seconds:
        raise Invalid([FieldError("until", "cannot be combined with a duration; set only one")])
    until = to_milliseconds(instant_in(body.until, zone, field="until"))
    if not now < until <= now + timedelta(seconds=SECONDS_MAX):
        problem = "is in the past" if until <= now else "is more than 366 days ahead"
        raise Invalid([FieldError("until", f"{iso_utc(until)} {problem}; choose another time")])
    return until


def keeping_pause(spec: JobSpec, job: Job) -> Definition:
    return Definition(replace(spec, paused=job.spec.paused), keeps_paused=True)


def patched(caller: Caller, spec: JobSpec, patch: Json, job: Job) -> Definition:
    """Decide for a merge patch, which names only what should change. Raises Forbidden."""
    if "paused" not in patch:
        return keeping_pause(spec, job)
    return Definition(spec) if spec.paused else _resuming(caller, spec, job)


def replaced(
    state: ClusterState, caller: Caller, spec: JobSpec, fields: Json, job: Job | None
) -> Definition:
    """Decide for a complete definition, which was read from `fields`. Raises Forbidden."""
    # An editor sends back the pause that it has read, which may have an end time or have reached it.
    if job is not None and spec.paused and _repeats_timed_pause(state, fields, job):
        return keeping_pause(spec, job)
    if job is None or spec.paused:
        return Definition(spec)
    if not job.spec.paused:
        return keeping_pause(spec, job)
    if _asks_to_resume(state, caller, spec, fields, job):
        return _resuming(caller, spec, job)
    return keeping_pause(spec, job)._replace(warnings=(_stays_paused(state, job),))


def _repeats_timed_pause(state: ClusterState, fields: Json, job: Job) -> bool:
    has_end = fields.get("paused_until") or pause_details(state, job.id).until
    return bool(has_end) and fields.get("state") == "paused"


def _asks_to_resume(
    state: ClusterState, caller: Caller, spec: JobSpec, fields: Json, job: Job
) -> bool:
    is_own = job.paused_by == caller.name
    # A job that was read and sent back has the `state` that the caller saw.
    has_seen_pause = fields.get("state") == "paused" or (is_own and "state" not in fields)
    if "paused" in fields and has_seen_pause:
        return True
    # What `paused: true` in a definition began, the next definition from the same place can end.
    return (is_own or _is_activated_by_import(spec, job)) and was_saved_paused(state, job)


def _is_activated_by_import(spec: JobSpec, job: Job) -> bool:
    """Whether an import changes its record of `paused`, as it does when run without `--paused`."""
    before = job.spec.origin.imported.get("paused")
    return bool(before and spec.origin.line) and spec.origin.imported.get("paused") != before


def _resuming(caller: Caller, spec: JobSpec, job: Job) -> Definition:
    if caller.may_job("run", job.spec.tags):
        return Definition(spec)
    if not job.spec.paused:
        return keeping_pause(spec, job)
    if job.paused_by == caller.name:
        return Definition(spec)
    raise Forbidden(
        f"job {job.name!r} was paused {_origin(job)}, and {caller.name} is not allowed to resume it",
        hint="Use a token with the `run` scope, or leave `paused` as it is.",
    )


def _stays_paused(state: ClusterState, job: Job) -> str:
    if is_left_to_host(state, job.id):
        return f"{STAYS_PAUSED} Its entry is with cron or systemd; adopt it to run it in CronCord."
    return (
        f"{STAYS_PAUSED} It was paused {_origin(job)}. To resume it, run "
        f"`croncord job resume {shlex.quote(job.name)}`."
    )


def _origin(job: Job) -> str:
    if job.is_auto_paused:
        return "after repeated failures"
    return f"by {actor(job.paused_by)}" if job.paused_by else "earlier"
