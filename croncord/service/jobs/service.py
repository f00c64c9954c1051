"""Job management: definitions, pauses and mutes."""

import secrets
import shlex
from collections.abc import Sequence
from datetime import datetime

from croncord.domain.calendar_model import Calendar
from croncord.domain.calendars import preview_days
from croncord.domain.jobs.input_fields import merge_job_patch
from croncord.domain.jobs.schedule_preview import Preview, preview
from croncord.domain.jobs.validation import READ_ONLY, decode_script
from croncord.domain.model import Job, JobSpec
from croncord.errors import Conflict, FieldError, Invalid, NotFound, VersionChanged
from croncord.operations import INDEFINITELY, Json, QuietBody, ReadInput
from croncord.operations import jobs as ops
from croncord.operations.jobs import JobAnswer
from croncord.operations.timeline import PreviewQuery
from croncord.schedule import MONDAY_TO_FRIDAY, BusinessCalendar
from croncord.schedule.english import reject_english
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import redact_job
from croncord.service.auth.visibility import visible_job_ids
from croncord.service.autonomous.definitions import require_qualified
from croncord.service.autonomous.nodes import down_owners, unconfirmed_jobs
from croncord.service.filters import values_of
from croncord.service.implements import implements
from croncord.service.jobs import pauses
from croncord.service.jobs.check import JobCheck
from croncord.service.jobs.edits import version_views
from croncord.service.jobs.kept_views import KeptViews
from croncord.service.jobs.listing import JobListing
from croncord.service.jobs.manual_runs import ManualRuns
from croncord.service.jobs.matching_nodes import placement
from croncord.service.jobs.next_allowed_time import OpenTicks
from croncord.service.jobs.past_times import require_future_times
from croncord.service.jobs.saving import delete_job, save_job, with_omitted
from croncord.service.jobs.search.names import names_with_prefix
from croncord.service.jobs.views import job_view, spec_json, with_script
from croncord.service.lookup import (
    find_job,
    job_ids_by_tag,
    jobs_named_like,
    may_use_secret,
    search_key,
)
from croncord.service.patterns import PatternChecker
from croncord.service.plans.managed_views import managed_by
from croncord.service.script_checker import ScriptChecker
from croncord.service.state_client import StateClient
from croncord.state.adoptions.table import is_left_to_host
from croncord.state.delegations.owners import ReclaimJob
from croncord.state.jobs import DeleteJob, PauseJob, PutJob
from croncord.state.quiet.commands import MuteJob
from croncord.state.sources.managed_jobs import VERSION_COMMITS
from croncord.state.state import ClusterState, Outcome
from croncord.state.tables.job_versions import VERSIONS_KEPT

PREVIEW_MAX = 100


class JobService:
    """Creates, reads, updates and deletes jobs. `list` and `run` have classes of their own."""

    def __init__(
        self,
        state_client: StateClient,
        scripts: ScriptChecker,
        patterns: PatternChecker,
        manual_runs: ManualRuns,
    ) -> None:
        self._state_client = state_client
        self._patterns = patterns
        self._open_ticks = OpenTicks()
        self._views = KeptViews(state_client.cache, self._open_ticks, state_client.problem_index)
        self.checks = JobCheck(state_client, scripts, state_client.node_reports, patterns)
        listing = JobListing(state_client, self._views, self._open_ticks)
        self.list = listing.page
        self.list_for_people = listing.page_for_people
        self.selected = listing.selected
        self.run = manual_runs.start

    # Reading

    async def get(self, caller: Caller, ref: str, *, stale: bool = False) -> JobAnswer:
        """Return a job by name or id."""
        state = await self._state_client.read(stale=stale)
        return self._shown(caller, find_job(state, caller, ref), state)

    @implements(ops.LIST_NAMES)
    async def names(self, caller: Caller, query: ops.NamesQuery) -> ops.NameList:
        caller.require("viewer")
        state = await self._state_client.read(stale=bool(query.stale))
        return ops.NameList(items=await names_with_prefix(state, caller, query.prefix))

    @implements(ops.LIST_VERSIONS)
    async def versions(self, caller: Caller, ref: ops.JobRef) -> ops.JobVersions:
        state = await self._state_client.read()
        job_id = find_job(state, caller, ref.job).id
        kept = state.versions.get(job_id, ())
        commits = {it.version: it.commit for it in VERSION_COMMITS.of(state).get(job_id, ())}
        return ops.JobVersions(
            items=version_views([redact_job(state, caller, job) for job in kept], commits)
        )

    def preview(
        self,
        expr: str,
        tz: str,
        *,
        after: datetime | None = None,
        n: int = 10,
        dst: str = "cron",
        business: BusinessCalendar = MONDAY_TO_FRIDAY,
    ) -> Preview:
        """Return an expression's next times, description and notes."""
        if not 1 <= n <= PREVIEW_MAX:
            raise Invalid([FieldError("n", f"must be an integer from 1 to {PREVIEW_MAX}")])
        reject_english(expr)
        return preview(expr, tz, after or self._state_client.now(), n, dst, business=business)

    async def business_days(self, caller: Caller, query: PreviewQuery) -> BusinessCalendar:
        """Return the business days for a preview. Only named calendars need a quorum."""
        specs = []
        if names := dict.fromkeys(query.business_calendar):
            caller.require("viewer")
            calendars = (await self._state_client.read()).calendars
            if unknown := next((name for name in names if name not in calendars), None):
                raise Invalid(
                    [FieldError("business_calendar", f"no calendar is named {unknown[:128]!r}")],
                    hint="List calendars with `croncord calendar list`.",
                )
            specs = [calendars[name].spec for name in names]
        return preview_days(query.business_week, specs, query.closed)

    # Changing

    def calendars(self, caller: Caller) -> Sequence[Calendar]:
        """Return the calendars that a job can use, sorted by name, from the local state."""
        caller.require("viewer")
        return [calendar for _, calendar in sorted(self._state_client.state.calendars.items())]

    async def suggestions(self, caller: Caller, field: str, text: str) -> Sequence[str]:
        """Return the existing names for a job field that contain `text`, from the local state.

        Case is ignored, and the names that start with the text are first.
        """
        caller.require_some_job("edit")
        state = self._state_client.state
        part = search_key(text)
        visible = visible_job_ids(state, caller)
        if field == "after":
            names = [job.name async for job in jobs_named_like(state, visible, text)]
        elif field == "tags":
            names = [*await job_ids_by_tag(state, visible, text)]
        elif field == "secrets":
            usable = (it.name for it in state.secrets.values() if may_use_secret(caller, it))
            names = [name for name in usable if part in name.casefold()]
        elif field == "target.nodes":
            names = [name for name in state.nodes if part in name.casefold()]
        else:
            raise Invalid([FieldError("field", "must be after, tags, secrets or target.nodes")])
        return sorted(names, key=lambda name: (not name.casefold().startswith(part), name))

    async def create(self, caller: Caller, fields: Json) -> JobAnswer:
        """Create a job. Raises Invalid, and Conflict when the name is taken."""
        caller.require_some_job("edit")
        spec = await self._patterns.read_job(caller, fields)
        self._require_future_times(spec, None, fields)
        return await self._create(caller, spec)

    async def replace(
        self, caller: Caller, ref: str, fields: Json, *, if_match: int | None = None
    ) -> JobAnswer:
        """Replace a job, or create it with the name `ref`. `if_match` 0 only creates."""
        job, _ = await self.put(caller, ref, fields, if_match=if_match)
        return job

    async def put(
        self, caller: Caller, ref: str, fields: Json, *, if_match: int | None = None
    ) -> tuple[JobAnswer, bool]:
        """Like `replace`, but also return whether the job was created."""
        state = await self._state_client.read()
        if saved := self._original(caller, PutJob):
            is_new = saved.value.version == 1 and not saved.is_unchanged
            return self._shown(caller, saved.value, state), is_new
        old = find_job(state, caller, ref, "edit", missing_ok=True)
        if old is not None:
            spec = await self._patterns.read_job(caller, {"name": old.name} | fields, old.spec)
            self._require_future_times(spec, old, fields)
            # If `old` is deleted first, edits that are based on it must not apply to the new job.
            if if_match == 0 and spec.name == old.name:
                return await self._create(caller, spec), True
            spec = with_omitted(state, spec, fields, old)
            decided = pauses.replaced(state, caller, spec, fields, old)
            return await self._put(caller, old.id, decided, expect_version=if_match), False
        if if_match:
            raise VersionChanged(
                "the job does not exist", hint="Omit the If-Match header to create the job."
            )
        spec = await self._patterns.read_job(caller, {"name": ref} | fields)
        if spec.name != ref:
            message = f"is {spec.name!r} in the request body but {ref!r} in the URL"
            raise Invalid([FieldError("name", message)])
        self._require_future_times(spec, None, fields)
        return await self._create(caller, spec), True

    async def patch(
        self, caller: Caller, ref: str, patch: Json, *, if_match: int | None = None
    ) -> JobAnswer:
        """Apply a JSON merge patch (RFC 7396); null resets a field to its default."""
        caller.require_some_job("edit")
        if fixed := [name for name in patch if name in READ_ONLY]:
            raise Invalid([FieldError(name, "is read-only") for name in fixed])
        state = await self._state_client.read()
        if saved := self._original(caller, PutJob):
            return self._shown(caller, saved.value, state)
        job = find_job(state, caller, ref, "edit")
        fields = merge_job_patch(spec_json(job.spec), patch)
        spec = await self._patterns.read_job(caller, fields, job.spec)
        self._require_future_times(spec, job, patch)
        if patch.get("autonomous"):  # an adopted job would ignore the request
            require_qualified(state, spec, job)
        decided = pauses.patched(caller, spec, patch, job)
        return await self._put(caller, job.id, decided, expect_version=_base_version(job, if_match))

    async def set_script(
        self, caller: Caller, ref: str, data: bytes, *, if_match: int | None = None
    ) -> JobAnswer:
        """Replace the script with the contents of a file."""
        script = (
            decode_script(data) or "\n"
        )  # an empty upload is blank, and must not remove the script
        return await self.patch(caller, ref, {"script": script}, if_match=if_match)

    async def restore(
        self, caller: Caller, ref: str, version: int, *, if_match: int | None = None
    ) -> JobAnswer:
        """Save a retained version as the newest version, keeping the current pause state.

        Raises NotFound if that version is no longer retained.
        """
        state = await self._state_client.read()
        if saved := self._original(caller, PutJob):
            return self._shown(caller, saved.value, state)
        job = find_job(state, caller, ref, "edit")
        old = state.job_version(job.id, version)
        if old is None:
            hint = (
                f"Only the last {VERSIONS_KEPT} versions are retained. Check the job's version "
                "history."
            )
            raise NotFound(f"version {version} of job {job.name!r} not found", hint=hint)
        seen = redact_job(state, caller, old).spec
        spec = await self._patterns.read_job(caller, spec_json(seen), seen)
        decided = pauses.keeping_pause(spec, job)
        return await self._put(caller, job.id, decided, expect_version=_base_version(job, if_match))

    async def delete(
        self, caller: Caller, ref: str, *, kill: bool = False, if_match: int | None = None
    ) -> None:
        """Delete a job; `kill` also kills its active runs."""
        state = await self._state_client.read()
        if self._original(caller, DeleteJob):
            return
        job = find_job(state, caller, ref, "edit")
        await delete_job(self._state_client, caller, job.id, kill=kill, expect_version=if_match)

    async def pause(self, caller: Caller, ref: str, body: QuietBody = INDEFINITELY) -> JobAnswer:
        """Skip the job's scheduled runs until it is resumed."""
        return await self._set_paused(caller, ref, body, paused=True)

    async def resume(self, caller: Caller, ref: str) -> JobAnswer:
        return await self._set_paused(caller, ref, INDEFINITELY, paused=False)

    @implements(ops.RECLAIM_JOB)
    async def reclaim(self, caller: Caller, request: ops.JobReclaim) -> ops.ReclaimedJob:
        """Reclaim nothing if no node is down, so that the request can be repeated."""
        state = await self._state_client.read()
        job = find_job(state, caller, request.job, "edit")
        wanted = values_of(request.node) or down_owners(state, job.id)
        nodes = sorted(state.delegations.of_job(job.id).keys() & wanted)
        if nodes:
            await self._state_client.propose(
                lambda at: ReclaimJob(at=at, by=caller.name, job_id=job.id, nodes=tuple(nodes))
            )
        return ops.ReclaimedJob(name=job.name, nodes=nodes)

    @implements(ops.LIST_UNCONFIRMED)
    async def unconfirmed(self, caller: Caller, query: ReadInput) -> ops.UnconfirmedJobs:
        caller.require("viewer")
        await self._state_client.read(stale=bool(query.stale))
        return ops.UnconfirmedJobs(items=await unconfirmed_jobs(self._state_client, caller))

    async def mute(self, caller: Caller, ref: str, body: QuietBody = INDEFINITELY) -> JobAnswer:
        return await self._set_muted(caller, ref, body, muted=True)

    async def unmute(self, caller: Caller, ref: str) -> JobAnswer:
        return await self._set_muted(caller, ref, INDEFINITELY, muted=False)

    def has_applied_request(self) -> bool:
        """Whether an earlier attempt of the current request has changed or deleted its job."""
        return self._state_client.original_outcome(PutJob) is not None  # all return the job

    def _original(
        self, caller: Caller, command_type: type[PutJob | DeleteJob]
    ) -> Outcome[Job] | None:
        """Return the outcome of an earlier attempt of this request that saved or deleted the job."""
        outcome = self._state_client.original_outcome(command_type)
        if outcome is None:
            return None
        job = outcome.value
        state = self._state_client.state
        if job.id in state.jobs:
            find_job(state, caller, job.id, "edit")
        caller.require_job("edit", job.spec.tags)
        return outcome

    def _require_future_times(self, spec: JobSpec, old: Job | None, fields: Json) -> None:
        client = self._state_client
        require_future_times(client.state, spec, old, fields, client.now())

    async def _create(self, caller: Caller, spec: JobSpec) -> JobAnswer:
        job_id = secrets.token_hex(8)
        return await self._put(caller, job_id, pauses.Definition(spec), expect_version=0)

    async def _put(
        self, caller: Caller, job_id: str, decided: pauses.Definition, *, expect_version: int | None
    ) -> JobAnswer:
        job = await save_job(
            self._state_client,
            self._patterns,
            caller,
            job_id,
            decided.spec,
            expect_version=expect_version,
            cluster=self._state_client,
            keeps_paused=decided.keeps_paused,
        )
        return self._shown(caller, job, self._state_client.state)

    async def _set_paused(
        self, caller: Caller, ref: str, body: QuietBody, *, paused: bool
    ) -> JobAnswer:
        job = find_job(await self._state_client.read(), caller, ref, "run")
        until = pauses.end_time(body, job.spec.timezone, self._state_client.now())
        if until and is_left_to_host(self._state_client.state, job.id):
            raise Conflict(
                f"job {job.name!r} would run twice after the pause, because its entry is with cron or systemd",
                hint="Adopt the entry first, or pause the job without an end time.",
            )
        changed: Job = await self._state_client.propose(
            lambda at: PauseJob(
                at=at, by=caller.name, job_id=job.id, paused=paused, until=until, note=body.note
            )
        )
        return self._shown(caller, changed, self._state_client.state)

    async def _set_muted(
        self, caller: Caller, ref: str, body: QuietBody, *, muted: bool
    ) -> JobAnswer:
        job = find_job(await self._state_client.read(), caller, ref, "run")
        until = pauses.end_time(body, job.spec.timezone, self._state_client.now())
        if job.spec.notify.muted and (until or not muted):
            raise Conflict(
                f"job {job.name!r} would stay muted, because its definition sets notify.muted",
                hint=f"Change its job file, or run `croncord job edit {shlex.quote(job.name)} --no-notify-muted`. Then try again.",
            )
        changed: Job = await self._state_client.propose(
            lambda at: MuteJob(
                at=at, by=caller.name, job_id=job.id, muted=muted, until=until, note=body.note
            )
        )
        return self._shown(caller, changed, self._state_client.state)

    def _shown(self, caller: Caller, job: Job, state: ClusterState) -> JobAnswer:
        next_run = self._open_ticks.next(state, job)
        where = placement(state, self._state_client.node_reports(), job.spec, job)
        seen = redact_job(state, caller, job)
        definition = with_script(self._views.definition(seen), seen.spec)
        managed = managed_by(state, caller, job, with_diff=True)
        problems = self._state_client.problems.of_job(state, job, self._state_client.now())
        return job_view(
            seen,
            definition,
            state,
            next_run=next_run,
            managed_by=managed,
            problems=problems,
            where=where,
        )


def _base_version(job: Job, if_match: int | None) -> int:
    """Return the version that an edit of `job` may replace. Raises VersionChanged.

    It is never a later one, even if that exists by the time of the commit: the edit would undo it.
    """
    if if_match is not None and if_match > job.version:
        raise VersionChanged(
            f"the job is at version {job.version}, but your change is based on version {if_match}",
            hint="Fetch the latest version and apply your change again.",
        )
    return job.version if if_match is None else if_match
