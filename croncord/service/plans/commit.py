"""Commits many changes to jobs as one command: all take effect, or none.

The changes apply in the given order, each under the rules of saving or deleting one job, so a list
that a `JobDraft` accepts can be committed. Each job can appear once.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from typing import Any, Final, TypeVar

import msgspec
from msgspec.structs import replace

from croncord.clock.pacing import paced
from croncord.domain.model import JobSpec
from croncord.errors import Conflict, CronCordError, Invalid, NotReady, TooLarge, VersionChanged
from croncord.operations.job_plans import CHANGE_BYTES_MAX, CHANGES_MAX
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees_all
from croncord.service.jobs.dry_run import JobDraft
from croncord.service.jobs.past_times import require_still_future
from croncord.service.patterns import PatternChecker
from croncord.service.plans.new_times import new_times
from croncord.service.plans.staging import staged
from croncord.service.state_client import SchedulerBehind, StateClient
from croncord.state.command import Command
from croncord.state.jobs import PutJob, is_due
from croncord.state.plans.batch import ApplyJobs, JobBatch
from croncord.state.plans.draft import Step
from croncord.state.state import ClusterState

T = TypeVar("T")
_ATTEMPTS: Final = 3
_SCHEDULER_WAIT_SECONDS: Final = 15.0
_POLL_SECONDS: Final = 0.05


@dataclass(frozen=True)
class Save:
    job_id: str
    spec: JobSpec
    expect_version: int
    """The stored version before all of the changes, not that in a draft; 0 creates the job."""
    keeps_paused: bool = False
    """Ignore `spec.paused` for an existing job. A pause does not change the version."""
    checked_at: datetime | None = None
    """When its `@at` times were checked. One that passes before the commit rejects the change."""


@dataclass(frozen=True)
class Delete:
    job_id: str
    expect_version: int
    kill: bool = False
    deletion: str = ""
    """See `DeleteJob`."""


Change = Save | Delete
BuildCommand = Callable[[datetime, JobBatch], Command]


class _OutdatedError(Exception):
    """Something that the checks have read has changed since."""


async def commit_changes(
    cluster: StateClient,
    patterns: PatternChecker,
    caller: Caller,
    changes: Sequence[Change],
    *,
    build: BuildCommand | None = None,
) -> Any:
    """Check the changes with the current permissions, commit them, and return the command's value.

    `build` replaces `ApplyJobs` with another command that calls `apply_batch`. It must use the
    given time. Raises what saving raises, with the job's name, and NeedsUpgrade and TooLarge.
    After any error except OutcomeUnknown, no job has changed.
    """
    require_within_limits(changes)
    build = build or (lambda at, batch: ApplyJobs(at=at, by=caller.name, batch=batch))
    for _ in range(_ATTEMPTS):
        await cluster.read()
        try:
            return await _Attempt(cluster, patterns, caller).commit(changes, build)
        except (_OutdatedError, SchedulerBehind):
            continue
    raise NotReady(
        "jobs, calendars or permissions kept changing during the checks, so no job was changed",
        hint="Try again in a few seconds.",
    )


def require_within_limits(changes: Sequence[Change]) -> None:
    """Raise TooLarge if the changes cannot be committed at once. A plan must report this too."""
    hint = "Split the change into several smaller ones. Unchanged jobs do not count."
    if len(changes) > CHANGES_MAX:
        raise TooLarge(
            f"the change affects {len(changes):,} jobs; the limit is {CHANGES_MAX:,}", hint=hint
        )
    size = sum(definition_bytes(it.spec) for it in changes if isinstance(it, Save))
    if size > CHANGE_BYTES_MAX:
        raise TooLarge(
            f"the changed jobs are larger than {CHANGE_BYTES_MAX // 2**20} MiB in total", hint=hint
        )


def definition_bytes(spec: JobSpec) -> int:
    return len(msgspec.msgpack.encode(spec))


def in_parts(items: Iterable[T], sizes: Iterable[int] | None = None) -> list[list[T]]:
    """Split the items, which have these sizes in bytes, into parts that fit one atomic change."""
    parts: list[list[T]] = []
    remaining = iter(sizes or ())
    used = 0
    for item in items:
        size = next(remaining, 0)
        if not parts or len(parts[-1]) == CHANGES_MAX or used + size > CHANGE_BYTES_MAX:
            parts.append([])
            used = 0
        parts[-1].append(item)
        used += size
    return parts


class _Attempt:
    """Does the slow work first, so that the time of the change is chosen as late as possible."""

    def __init__(self, cluster: StateClient, patterns: PatternChecker, caller: Caller) -> None:
        self._cluster = cluster
        self._caller = caller
        self._new_draft = partial(JobDraft, cluster, patterns, caller, is_strict=True)
        self._draft = self._new_draft()
        self._permissions = _permission_inputs(cluster.state)

    async def commit(self, changes: Sequence[Change], build: BuildCommand) -> Any:
        cluster = self._cluster
        steps = [await self._step(it) async for it in paced(changes)]
        async with staged(cluster, steps) as batch:
            at = cluster.now()
            jobs = self._draft.state.originals
            async for change in paced(changes):
                if isinstance(change, Save) and change.checked_at:
                    require_still_future(
                        change.spec, jobs.get(change.job_id), change.checked_at, at
                    )
            timed = [
                it
                for it in steps
                if not isinstance(it, PutJob) or it.is_retiming(jobs.get(it.job_id))
            ]
            await self._wait_for_scheduler(timed, at)
            saves = (it for it in timed if isinstance(it, PutJob))
            times = [new_times(cluster.state, it, at) async for it in paced(saves)]

            def command(_now: datetime) -> Command:
                self._require_current()
                return build(at, replace(batch, times=tuple(times)))

            try:
                return await cluster.propose(command, waits_for_scheduler=False)
            except (Conflict, Invalid):
                if not sees_all(self._caller):
                    await self._check_again(changes)
                raise

    async def _check_again(self, changes: Sequence[Change]) -> None:
        """Raise if jobs caused the command's rejection, whose message can name hidden ones."""
        self._require_current()
        known, self._draft = self._draft.state.originals, self._new_draft()
        async for change in paced(changes):
            await self._step(change)
        if known.keys() != self._draft.state.originals.keys():
            raise _OutdatedError

    async def _step(self, change: Change) -> Step:
        """Check a change on top of the earlier ones, and return its command."""
        draft = self._draft
        old = draft.find(change.job_id)
        stored = draft.state.originals[old.id] if old else None
        try:
            if (stored.version if stored else 0) != change.expect_version:
                raise VersionChanged(
                    "the job was edited or deleted after the change was planned",
                    hint="Review the job and apply your change again.",
                )
            if isinstance(change, Delete):
                await draft.delete(change.job_id)
            else:
                await draft.save(change.spec, old, new_id=change.job_id)
        except CronCordError as error:
            named = change.spec if isinstance(change, Save) else old
            error.message = f"job {named.name if named else change.job_id!r}: {error.message}"
            error.args = (error.message,)
            raise
        step = replace(draft.steps[-1], expect_version=change.expect_version)
        if isinstance(change, Save):
            return replace(step, keeps_paused=change.keeps_paused)
        return replace(step, kill=change.kill, deletion=change.deletion)

    async def _wait_for_scheduler(self, steps: Sequence[Step], at: datetime) -> None:
        """Wait until each run that was due by `at` has a record. Later runs do not prolong this."""
        cluster = self._cluster
        give_up_at = cluster.clock.monotonic() + _SCHEDULER_WAIT_SECONDS
        for step in steps:
            while (job := cluster.state.jobs.get(step.job_id)) and is_due(job, at):
                if cluster.clock.monotonic() >= give_up_at:
                    raise NotReady(
                        f"the scheduler has not processed a due run of job {job.name!r} yet, so "
                        "no job was changed",
                        hint="Try again in a few seconds.",
                    )
                await cluster.clock.sleep(_POLL_SECONDS)

    def _require_current(self) -> None:
        state = self._cluster.state
        if _permission_inputs(state) != self._permissions:
            raise _OutdatedError
        for read in self._draft.state.originals.values():
            job = state.jobs.get(read.id)
            if job is None or (job.version, job.rights) != (read.version, read.rights):
                raise _OutdatedError


def _permission_inputs(state: ClusterState) -> object:
    """Return what the permission checks of saving read, other than jobs and the caller."""
    return (
        {it.grants for table in (state.users, state.tokens) for it in table.values()},
        {it.only_for for table in (state.nodes, state.join_tokens) for it in table.values()},
        {name: secret.tags for name, secret in state.secrets.items()},
    )
