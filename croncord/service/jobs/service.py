"""Job management and manual runs."""

import secrets
import shlex
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from datetime import datetime
from functools import partial
from itertools import accumulate
from typing import Any, Final, NamedTuple

from croncord.clock.pacing import checkpoint
from croncord.config.security_policy import SecurityPolicy
from croncord.domain.auth.credentials import Token
from croncord.domain.calendar_model import Calendar
from croncord.domain.calendars import preview_days
from croncord.domain.feature_level import Rule
from croncord.domain.fields import merge_patch, utc_milliseconds
from croncord.domain.jobs.eligibility import job_exclusions, may_run
from croncord.domain.jobs.input_fields import expand_short_forms
from croncord.domain.jobs.schedule_preview import Preview, preview
from croncord.domain.jobs.validation import READ_ONLY, decode_script, environment_errors
from croncord.domain.jobs.wait_rules import past_date_problem
from croncord.domain.model import Job, JobSpec
from croncord.domain.node_model import Node
from croncord.domain.runs.business_date import date_for_command, read_business_date
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import GivenSecret, run_id
from croncord.errors import Conflict, FieldError, Invalid, NotFound, VersionChanged
from croncord.operations import INDEFINITELY, Json, QuietBody, ReadInput
from croncord.operations import jobs as ops
from croncord.operations.jobs import JobAnswer
from croncord.operations.runs import RunView
from croncord.operations.timeline import PreviewQuery
from croncord.protocol.ports import Vault
from croncord.protocol.vitals import NodeReport
from croncord.schedule import MONDAY_TO_FRIDAY, BusinessCalendar
from croncord.schedule.english import reject_english
from croncord.schedule.instants import instant_in
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import redact_job
from croncord.service.auth.variable_permissions import require_inheritable, require_variables
from croncord.service.auth.visibility import sees
from croncord.service.autonomous.definitions import require_qualified, with_omitted
from croncord.service.autonomous.nodes import down_owners, unconfirmed_jobs
from croncord.service.filters import values_of
from croncord.service.idempotency import handling_repetition
from croncord.service.implements import implements
from croncord.service.jobs import pauses
from croncord.service.jobs.check import JobCheck
from croncord.service.jobs.edits import version_views
from croncord.service.jobs.kept_views import KeptViews
from croncord.service.jobs.matching_nodes import placement
from croncord.service.jobs.next_allowed_time import OpenTicks
from croncord.service.jobs.saving import delete_job, save_job
from croncord.service.jobs.sorting import SORTS, Entry, follow, is_kept, sort_key
from croncord.service.jobs.suggestions import matching_names
from croncord.service.jobs.views import (
    count_states,
    job_state,
    job_view,
    spec_json,
    with_script,
)
from croncord.service.lookup import find_job, job_ids_with_tags, jobs_of
from croncord.service.paging import page, page_in_order
from croncord.service.patterns import PatternChecker
from croncord.service.plans.managed_views import job_ids_of_sources, managed_by
from croncord.service.problems.kinds import JOB_STATE_KINDS
from croncord.service.runs.input_files import Files, InputFileService
from croncord.service.runs.parameters import named_inputs, run_values
from croncord.service.runs.request import RepeatedRuns, RunRequest
from croncord.service.runs.service import RunService
from croncord.service.script_checker import ScriptChecker
from croncord.service.state_client import StateClient, retry_on_leader_change
from croncord.state.adoptions.table import is_left_to_host
from croncord.state.auth.accounts import find_account
from croncord.state.delegations.owners import ReclaimJob
from croncord.state.jobs import DeleteJob, PauseJob, PutJob
from croncord.state.quiet.commands import MuteJob
from croncord.state.runs.manual import TriggerRun
from croncord.state.sources.managed_jobs import VERSION_COMMITS
from croncord.state.state import ClusterState, Outcome
from croncord.state.tables.job_versions import VERSIONS_KEPT
from croncord.text.timestamps import iso_utc

SEARCHED_SCRIPT_CHARACTERS: Final = 4096


class JobFilter(NamedTuple):
    """The conditions that depend only on a job's definition. A job must meet all of them."""

    words: Sequence[str]
    """In lower case."""
    nodes: Sequence[Node]
    paused: bool | None
    without_tags: frozenset[str]
    owners: frozenset[str]
    """In lower case."""

    @property
    def is_empty(self) -> bool:
        """Whether every job matches."""
        return (
            not (self.words or self.nodes or self.without_tags or self.owners)
            and self.paused is None
        )

    def matching(self, state: ClusterState, jobs: Sequence[Job]) -> list[Job]:
        words, nodes, paused, without_tags, owners = self
        return [
            job
            for job in jobs
            if (not nodes or all(may_run(job, node, state.secrets) for node in nodes))
            and paused in (None, job.spec.paused)
            and without_tags.isdisjoint(job.spec.tags)
            and (not owners or job.spec.owner.lower() in owners)
            and (not words or has_words(job.spec, words))
        ]


def has_words(spec: JobSpec, words: Sequence[str]) -> bool:
    arguments = spec.container.command or spec.container.args
    script = (spec.script or " ".join(arguments))[:SEARCHED_SCRIPT_CHARACTERS]
    facts = (spec.name, spec.description, spec.owner, *spec.tags, *spec.schedule, spec.timezone)
    text = "\n".join((*facts, spec.container.image, script)).lower()
    return all(word in text for word in words)


PREVIEW_MAX = 100
PAGE_SCRIPT_CHARACTERS = 2 * 2**20
_BATCH = 50
JOB_STATES = tuple(dict.fromkeys(("paused", "running", "waiting", *map(str, RunState))))


class JobService:
    """Creates, reads, updates, deletes and starts jobs."""

    def __init__(
        self,
        state_client: StateClient,
        runs: RunService,
        scripts: ScriptChecker,
        node_reports: Callable[[], Sequence[NodeReport]],
        *,
        given_files: InputFileService,
        patterns: PatternChecker,
        policy: SecurityPolicy,
        vault: Vault | None = None,
    ) -> None:
        self._state_client = state_client
        self._given_files = given_files
        self._patterns = patterns
        self._policy = policy
        self._vault = vault
        self._runs = runs
        self.checks = JobCheck(state_client, scripts, node_reports, patterns)
        self._repeats = RepeatedRuns(state_client, runs, given_files, vault)
        self._open_ticks = OpenTicks()
        self._views = KeptViews(state_client.cache, self._open_ticks, state_client.problem_index)

    # Reading

    async def list(self, caller: Caller, query: ops.JobsQuery) -> ops.JobPage:
        caller.require("viewer")
        sort, cursor, wanted_states = query.sort, query.cursor, values_of(query.state)
        if unknown := [it for it in wanted_states if it not in JOB_STATES + JOB_STATE_KINDS]:
            raise _not_one_of("state", unknown[0], JOB_STATES + JOB_STATE_KINDS)
        key = sort.removeprefix("-")
        if key not in SORTS:
            raise _not_one_of("sort", sort, (*SORTS, *(f"-{name}" for name in SORTS)))
        cluster_state = await self._state_client.read(stale=bool(query.stale))
        by_kind = await self._state_client.problem_index.jobs_by_kind()
        if unknown := [it for it in values_of(query.node) if it not in cluster_state.nodes]:
            raise Invalid([FieldError("node", f"node {unknown[0][:128]!r} not found")])
        nodes = [cluster_state.nodes[name] for name in values_of(query.node)]
        job_ids = job_ids_with_tags(cluster_state, caller, values_of(query.tag))
        if sources := values_of(query.source):
            job_ids = job_ids_of_sources(cluster_state, sources, job_ids)
        wanted = JobFilter(
            query.q.lower().split(),
            nodes,
            query.paused,
            frozenset(values_of(query.without_tag)),
            frozenset(it.lower() for it in values_of(query.owner)),
        )
        if is_kept(cluster_state, key, job_ids) and wanted.is_empty and not wanted_states:
            paging = partial(
                page_in_order, partial(follow, cluster_state, sort, job_ids), cursor=cursor
            )
            total = len(cluster_state.jobs if job_ids is None else job_ids)
            by_state = count_states(cluster_state, job_ids)
            by_state |= {
                kind: len(ids if job_ids is None else ids & job_ids)
                for kind, ids in by_kind.items()
            }
        else:
            entries, by_state = await self._search(
                cluster_state, job_ids, wanted, wanted_states, key
            )
            paging = partial(page, entries, descending=sort.startswith("-"), cursor=cursor)
            total = len(entries)
        shown, next_cursor = paging(limit=query.limit)
        if query.scripts and (fitting := _within_script_limit(shown)) < len(shown):
            shown, next_cursor = paging(limit=fitting)
        items = await self._views.listed(cluster_state, caller, shown, scripts=query.scripts)
        problems = {kind: count for kind in by_kind if (count := by_state.pop(kind, 0))}
        return ops.JobPage(
            items=items, next_cursor=next_cursor, total=total, states=by_state, problems=problems
        )

    async def _search(
        self,
        state: ClusterState,
        job_ids: frozenset[str] | None,
        wanted: JobFilter,
        wanted_states: Collection[str],
        sort: str,
    ) -> tuple[Sequence[Entry], dict[str, int]]:
        """Return the jobs that match, and how many match `wanted` by state and kind of problem."""
        jobs = jobs_of(state, job_ids)
        entries: list[Entry] = []
        by_state: Counter[str] = Counter()
        for start in range(0, len(jobs), _BATCH):
            for job in wanted.matching(state, jobs[start : start + _BATCH]):
                its_state = job_state(state, job)
                by_state[its_state] += 1
                is_wanted = not wanted_states or its_state in wanted_states
                for it in self._state_client.problem_index.of_job(job.id):
                    if it.kind in JOB_STATE_KINDS:
                        by_state[it.kind] += 1
                        is_wanted |= it.kind in wanted_states
                if is_wanted:
                    entries.append((sort_key(job, sort, state, self._open_ticks), job.id, job))
            await checkpoint()
        return entries, dict(by_state)

    async def selected(
        self, caller: Caller, job_ids: Collection[str], *, scripts: bool = False
    ) -> Sequence[JobAnswer]:
        """Return the visible jobs among `job_ids` in the format of `list`, sorted by name."""
        caller.require("viewer")
        state = await self._state_client.read()
        found = (state.jobs.get(job_id) for job_id in {*job_ids})
        jobs = sorted((it for it in found if it and sees(caller, it)), key=lambda job: job.name)
        return await self._views.listed(state, caller, jobs, scripts=scripts)

    async def get(self, caller: Caller, ref: str, *, stale: bool = False) -> JobAnswer:
        """Return a job by name or id."""
        state = await self._state_client.read(stale=stale)
        return self._shown(caller, find_job(state, caller, ref), state)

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
        """Return the existing names for a job field that contain `text`, from the local state."""
        caller.require_some_job("edit")
        return await matching_names(self._state_client.state, caller, field, text)

    async def create(self, caller: Caller, fields: Json) -> JobAnswer:
        """Create a job. Raises Invalid, and Conflict when the name is taken."""
        caller.require_some_job("edit")
        spec = await self._patterns.read_job(caller, fields)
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
        fields = merge_patch(spec_json(job.spec), expand_short_forms(patch))
        spec = await self._patterns.read_job(caller, fields, job.spec)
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

    @retry_on_leader_change
    async def run(
        self,
        caller: Caller,
        ref: str,
        *,
        environment: dict[str, str] | None = None,
        parameters: Mapping[str, Any] | None = None,
        files: Files | None = None,
        like: str = "",
        node: str = "",
        idempotency_key: str = "",
        fire_dependents: bool = True,
        wait_for: bool = True,
        address_id: str = "",
        at: str = "",
        business_date: str = "",
    ) -> RunView:
        """Start a manual run, now or `at` a later time, and return it.

        `parameters` maps names to text, numbers or booleans, and `files` holds the file parameters.
        `environment` overrides the job's variables; other variables require edit permission.
        Omitted files and secret parameters are taken from the run `like`.

        An every-node job gets one run per matching node, and the first is returned. A repeated
        idempotency key returns the first run, or raises Invalid if the request differs.
        """
        state = await self._state_client.read(for_change=True)
        job = find_job(state, caller, ref, "run")
        request = RunRequest(
            environment or {},
            parameters or {},
            node,
            at,
            fire_dependents,
            business_date=business_date,
            wait_for=wait_for,
        )
        if idempotency_key and f"{job.id}/{idempotency_key}" in state.keys:
            return await self._repeats.first_run(caller, job, idempotency_key, request, files or {})
        require_variables(state, caller, job, environment or {}, parameters, files)
        errors = list(environment_errors(environment or {}))
        on = state.nodes.get(node)
        if node and on is None:
            errors.append(FieldError("node", f"node {node[:128]!r} not found"))
        elif on is not None and not may_run(job, on, state.secrets):
            cause = job_exclusions(job, [on], state.secrets)
            errors.append(FieldError("node", cause or f"{node!r} does not match the job's target"))
        if len(idempotency_key) > 128 or not idempotency_key.isprintable():
            errors.append(FieldError("idempotency_key", "must be at most 128 printable characters"))
        if errors:
            raise Invalid(errors)
        day = read_business_date(business_date) if business_date else None
        if day and wait_for and (problem := past_date_problem(job.spec)):
            today = date_for_command(state.level, job.spec, self._state_client.now())
            if today and day < today:
                raise Invalid([FieldError("business_date", f"{day} is in the past, and {problem}")])
        run_at = self._later(at, job) if at else None
        if run_at is not None:
            self._check_token_age(caller, run_at)
        files, kept = await self._inputs_like(caller, job, like, files or {})
        values = await run_values(
            job.spec,
            self._vault,
            environment or {},
            parameters or {},
            patterns=self._patterns,
            caller=caller,
            kept=kept,
            files=files,
        )
        if fire_dependents:
            require_inheritable(state, caller, job, named_inputs(values, files))
        # Files are stored under the run's ID, which a concurrent request with the same key must not get.
        key = f"manual:{idempotency_key if idempotency_key and not files else secrets.token_hex(8)}"
        new_id = run_id(job.id, run_at or self._state_client.now(), key, node)
        async with self._given_files.kept_for(new_id, files) as given:
            digest = await self._repeats.digest(idempotency_key, request, given)
            with handling_repetition(enabled=bool(idempotency_key)):
                value = await self._state_client.propose(
                    lambda at: TriggerRun(
                        at=at,
                        by=caller.name,
                        job_id=job.id,
                        run_id=new_id if given else run_id(job.id, run_at or at, key, node),
                        run_at=run_at,
                        business_date=day or date_for_command(state.level, job.spec, run_at or at),
                        is_date_given=bool(day) and state.has(Rule.OPEN_FAILURES),
                        environment=values.environment,
                        secrets=values.secrets,
                        given=given,
                        node=node,
                        idempotency_key=idempotency_key,
                        request_digest=digest,
                        fire_dependents=fire_dependents,
                        is_released=not wait_for and bool(job.spec.wait_for),
                        address_id=address_id,
                    )
                )
        return self._runs.started(caller, value)

    async def _inputs_like(
        self, caller: Caller, job: Job, like: str, uploads: Files
    ) -> tuple[Files, tuple[GivenSecret, ...]]:
        """Return a new run's files, and the secret parameters that it takes from the run `like`."""
        if not like:
            return uploads, ()
        state = self._state_client.state
        earlier = self._runs.row(state, caller, like, "run")
        files = await self._given_files.of_earlier(earlier, job.spec, uploads)
        if earlier.job_id == job.id:
            return files, earlier.secrets
        # The files were accepted for the other job only, and its secrets must stay with it.
        require_variables(state, caller, job, {}, files)
        return files, ()

    def _later(self, text: str, job: Job) -> datetime:
        """Parse a future time. Without an offset, it is in the job's time zone."""
        at = utc_milliseconds(instant_in(text, job.spec.timezone, field="at"))
        if at <= self._state_client.now():
            raise Invalid(
                [FieldError("at", f"{text[:64]} is in the past; omit the time to run the job now")]
            )
        return at

    def _check_token_age(self, caller: Caller, run_at: datetime) -> None:
        """Raise Conflict if the caller's token exceeds its maximum age before `run_at`.

        The replicated state cannot check this, because it does not know the limit.
        """
        token = find_account(self._state_client.state, caller.name)
        if not isinstance(token, Token):
            return
        limit = self._policy.latest_expiry(token.rotated_at or token.created_at)
        if limit is not None and limit <= run_at:
            raise Conflict(
                f"{caller.name} reaches its maximum age on {iso_utc(limit)}, before the run is due",
                hint="Choose an earlier time, or request the run as a user. Tokens work for "
                f"{self._policy.token_max_age_days} days after they are created or rotated.",
            )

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
        job, state = outcome.value, self._state_client.state
        if job.id in state.jobs:
            find_job(state, caller, job.id, "edit")
        caller.require_job("edit", job.spec.tags)
        return outcome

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
        definition = with_script(self._views.definition(redact_job(state, caller, job)), job.spec)
        managed = managed_by(state, caller, job, with_diff=True)
        problems = self._state_client.problems.of_job(state, job, self._state_client.now())
        return job_view(
            job,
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


def _within_script_limit(jobs: Sequence[Job]) -> int:
    """Return how many of the first jobs fit on a page with their scripts; at least one."""
    totals = accumulate(len(job.spec.script) for job in jobs)
    return max(1, sum(total <= PAGE_SCRIPT_CHARACTERS for total in totals))


def _not_one_of(field: str, value: str, allowed: Iterable[str]) -> Invalid:
    return Invalid([FieldError(field, f"{value[:64]!r} is not one of {', '.join(allowed)}")])
