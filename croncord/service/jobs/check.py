"""Validation of job definitions before saving: errors, warnings and a schedule preview."""

from collections.abc import Awaitable, Callable, Iterable, Sequence

from msgspec.structs import replace

from croncord.clock.pacing import paced
from croncord.domain.jobs.container_rules import has_image, with_placeholder_script
from croncord.domain.jobs.imported_lines import crontab_line
from croncord.domain.jobs.parameters import preset_values
from croncord.domain.model import TIMING_FIELDS, Job, JobSpec
from croncord.errors import (
    Conflict,
    CronCordError,
    FieldError,
    Forbidden,
    Invalid,
    JobManaged,
    NotFound,
    ScheduleError,
)
from croncord.operations import Json
from croncord.operations import jobs as ops
from croncord.operations.jobs import ChangesReport, CheckedChange, JobChanges
from croncord.protocol.vitals import NodeReport
from croncord.schedule.explain import explain
from croncord.service.adoption_status import adoption_as_seen
from croncord.service.alert_routing import event_warnings, inherited_as_seen
from croncord.service.auth.approval_permissions import AdminsOnly
from croncord.service.auth.rbac import Caller, UserForbidden
from croncord.service.auth.redaction import deletion_blockers, redact_job, without_hidden_upstream
from croncord.service.auth.variable_permissions import may_set_variables
from croncord.service.auth.visibility import sees
from croncord.service.autonomous.definitions import turned_off_warnings
from croncord.service.autonomous.nodes import unconfirmed_jobs
from croncord.service.concurrency_limit import Slots
from croncord.service.implements import implements
from croncord.service.jobs import pauses
from croncord.service.jobs.dry_run import JobDraft
from croncord.service.jobs.edits import tick_changes
from croncord.service.jobs.matching_nodes import placement, without_hidden_secrets
from croncord.service.jobs.past_times import require_future_times
from croncord.service.jobs.saving import with_omitted
from croncord.service.jobs.script_check import script_facts, variable_warnings
from croncord.service.jobs.warnings import JobWarnings, schedule_summary
from croncord.service.lookup import find_job, new_value_errors, normalize_names, seen_jobs
from croncord.service.patterns import PatternChecker
from croncord.service.script_checker import Script, ScriptChecker, ScriptWarnings
from croncord.service.state_client import StateClient, StillDelegated
from croncord.state.cluster.feature_level import NeedsUpgrade
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_utc

SHOWN_TIMES = 10
REJECTIONS = (Invalid, Forbidden, Conflict, NotFound)


class JobCheck:
    """Validates job definitions."""

    def __init__(
        self,
        state_client: StateClient,
        scripts: ScriptChecker,
        node_reports: Callable[[], Sequence[NodeReport]],
        patterns: PatternChecker,
    ) -> None:
        self._state_client = state_client
        self._node_reports = node_reports
        self._scripts = scripts
        self._patterns = patterns
        self._change_slots = Slots("job checks", 2)

    @implements(ops.LIST_JOB_WARNINGS)
    async def warnings(self, caller: Caller, query: ops.JobQuery) -> ops.JobWarningList:
        state = await self._state_client.read(stale=bool(query.stale))
        job = find_job(state, caller, query.job)
        await unconfirmed_jobs(self._state_client, caller, [job.id])
        [found] = await self.warnings_of(caller, [job])
        adoption = adoption_as_seen(state, caller, job.id)
        origin = (
            f"{adoption.entry.file} on {adoption.node}" if adoption and adoption.is_owned else ""
        )
        conflict = adoption.alert if adoption and adoption.has_conflict else ""
        return ops.JobWarningList(
            warnings=found,
            adopted_from=origin,
            conflict=conflict,
            schedule_summary=await self._summary(job),
            is_cluster_paused=state.paused,
        )

    @implements(ops.GET_NOTIFY_DEFAULTS)
    async def notify_defaults(
        self, caller: Caller, query: ops.NotifyDefaultsQuery
    ) -> ops.NotifyDefaults:
        state = await self._state_client.read(stale=bool(query.stale))
        jobs = [find_job(state, caller, query.job)] if query.job else seen_jobs(state, caller)
        channels = {it.id: [*inherited_as_seen(state, caller, it)] async for it in paced(jobs)}
        return ops.NotifyDefaults(events=list(state.notify_rule.on), channels=channels)

    async def warnings_of(self, caller: Caller, jobs: Sequence[Job]) -> list[list[str]]:
        """Return the warnings of each saved job. The caller must be allowed to see the jobs."""
        state = self._state_client.state
        seen = [redact_job(state, caller, it) async for it in paced(jobs)]
        warner = await self._warner(caller, (it.spec for it in seen))
        return [await warner.of(it.spec, it) async for it in paced(seen)]

    async def saved_warnings(self, caller: Caller, job: ops.JobAnswer) -> list[str]:
        """Return the warnings for the response to a save."""
        state = self._state_client.state
        now = self._state_client.now()
        saved = state.job_version(job.id, job.version)
        if saved is None:
            return []
        found = await ScriptWarnings(self._scripts, caller.quota_name).of(saved.spec)
        found += event_warnings(state, caller, saved.spec, saved)
        return [*found, *turned_off_warnings(state, caller, saved.spec, saved, now)]

    async def saved_schedule(self, job: ops.JobAnswer) -> ops.ScheduleSummary | None:
        """Describe the schedule of a job that was just saved."""
        saved = self._state_client.state.job_version(job.id, job.version)
        return await self._summary(saved) if saved else None

    async def _summary(self, job: Job) -> ops.ScheduleSummary | None:
        state = self._state_client.state
        now = self._state_client.now()
        try:
            return await schedule_summary(job.spec, job, state, now)
        except ScheduleError as error:  # such as a stored time zone that only other nodes know
            return ops.ScheduleSummary(description="Unknown", notes=[error.message])

    def has_hidden_upstream(self, caller: Caller, job_id: str) -> bool:
        """Whether the job depends on a job that the caller cannot see. Reads the local state."""
        state = self._state_client.state
        job = state.jobs.get(job_id)
        return (
            job is not None
            and without_hidden_upstream(state, caller, job).spec.after != job.spec.after
        )

    def has_downstream(self, caller: Caller, name: str) -> bool:
        """Whether a job that the caller can see depends on this one. Reads the local state."""
        return any(sees(caller, job) for job in self._state_client.state.jobs_after(name))

    def blocking_dependents(self, caller: Caller, job_id: str) -> tuple[list[Job], bool]:
        """Return the visible jobs that prevent a deletion, and whether hidden ones do too."""
        state = self._state_client.state
        job = state.jobs.get(job_id)
        blockers = deletion_blockers(state, caller, job) if job is not None else []
        visible = [it for it in blockers if sees(caller, it)]
        return sorted(visible, key=lambda it: it.name), len(visible) < len(blockers)

    def may_set_variables(self, caller: Caller, job_id: str) -> bool:
        """Whether the caller may override the job's variables. Reads the local state."""
        state = self._state_client.state
        job = state.jobs.get(job_id)
        return job is not None and may_set_variables(self._state_client, caller, job.spec)

    @implements(ops.CHECK_JOBS)
    async def changes(self, caller: Caller, check: ops.ChangesCheck) -> ChangesReport:
        caller.require("viewer")
        async with self._change_slots.hold(caller.quota_name):
            await self._state_client.read()
            return await self._changes(caller.for_dry_run().overriding(check.override), check.body)

    async def _changes(self, caller: Caller, changes: JobChanges) -> ChangesReport:
        draft = JobDraft(self._state_client, self._patterns, caller)
        items: list[CheckedChange] = []
        accepted: dict[int, tuple[pauses.Definition, Job | None]] = {}

        async def save(name: str, fields: Json) -> None:
            old = draft.find(name)
            spec = await self._patterns.read_job(caller, fields, old.spec if old else None)
            now = self._state_client.now()
            require_future_times(self._state_client.state, spec, old, fields, now, is_file=True)
            spec = with_omitted(draft.state, spec, fields, old)
            decided = pauses.replaced(self._state_client.state, caller, spec, fields, old)
            await draft.save(decided.spec, old)
            accepted[len(items)] = decided, old

        async def keep(name: str) -> None:
            if job := draft.find(name):
                accepted[len(items)] = (
                    pauses.Definition(redact_job(draft.state, caller, job).spec),
                    job,
                )

        async def attempt(name: str, change: Awaitable[None]) -> None:
            message = None
            status = None
            try:
                await change
            except REJECTIONS as error:
                message = _check_message(error)
                status = error.status
            items.append(CheckedChange(job=name, error=message, status=status, warnings=[]))

        async for fields in paced(changes.save):
            name = given if isinstance(given := fields.get("name"), str) else ""
            await attempt(name, save(name, fields))
        async for name in paced(changes.delete):
            await attempt(name, draft.delete(name))
        async for name in paced(changes.unchanged):
            await attempt(name, keep(name))
        warner = await self._warner(caller, (it.spec for it, _ in accepted.values()), draft.state)
        async for index, (decided, old) in paced(accepted.items()):
            items[index].warnings.extend([*decided.warnings, *await warner.of(decided.spec, old)])
            summary = await warner.changed_schedule(decided.spec, old)
            items[index] = replace(items[index], schedule_summary=summary)
        return ChangesReport(complete=draft.is_complete, items=items)

    async def _warner(
        self, caller: Caller, specs: Iterable[JobSpec], draft: ClusterState | None = None
    ) -> JobWarnings:
        scripts = ScriptWarnings(self._scripts, caller.quota_name)
        await scripts.prepare(specs)
        state = self._state_client.state
        now = self._state_client.now()
        return JobWarnings(state, caller, now, self._node_reports(), draft=draft, scripts=scripts)

    @implements(ops.VALIDATE_JOB)
    async def validate(self, caller: Caller, definition: ops.JobFields) -> ops.Report:
        """Validate a definition and return its errors, warnings and preview.

        `ticks` lists the scheduled times that saving would add or remove within a day, compared
        with the job of the same ID, or else the same name. Parts that do not depend on an invalid
        field are still reported.
        """
        caller.require("viewer")
        caller = caller.for_dry_run()
        fields = definition.body
        state = await self._state_client.read()
        name = fields.get("name")
        taken = state.job_named(name) if isinstance(name, str) else None
        old = state.jobs.get(str(fields.get("id"))) or taken
        stored = old.spec if old is not None and sees(caller, old) else None
        errors, spec = await self._read(caller, fields, stored)
        if taken is not None and taken.id != fields.get("id"):
            errors.append(FieldError("name", f"job {taken.name!r} already exists"))
        if stored is None:
            old = None
        warnings: tuple[str, ...] = ()
        if spec is not None:
            spec = with_omitted(state, normalize_names(spec, old), fields, old)
            try:
                spec, _, warnings = pauses.replaced(state, caller, spec, fields, old)
            except Forbidden as error:
                errors.append(FieldError("paused", error.message))
            errors += new_value_errors(spec, old)
            errors += await self._patterns.value_errors(caller, preset_values(spec))
            errors = errors or await self._saving_errors(caller, spec, old, fields)
        report = ops.Report(
            valid=not errors,
            errors=[ops.WrongField.of(error) for error in errors],
            warnings=[*warnings],
            next=[],
            description="",
            notes=[],
            script=await self._script(caller, fields, spec),
            matching_nodes=[],
            placement="",
            node_warnings=[],
            ticks=None,
        )
        return report if spec is None else await self._with_forecast(report, caller, spec, old)

    async def _saving_errors(
        self, caller: Caller, spec: JobSpec, old: Job | None, fields: Json
    ) -> list[FieldError]:
        """Return why saving would reject a well-formed definition."""
        client = self._state_client
        draft = JobDraft(client, self._patterns, caller)
        try:
            require_future_times(client.state, spec, old, fields, client.now())
            await draft.save(spec, draft.find(old.id) if old else None)
        except REJECTIONS as error:
            return field_errors(error, caller, spec.tags)
        return []

    async def _read(
        self, caller: Caller, fields: Json, stored: JobSpec | None
    ) -> tuple[list[FieldError], JobSpec | None]:
        """Return the errors, and the definition with placeholders for the invalid fields."""
        try:
            return [], await self._patterns.read_job(caller, fields, stored)
        except Invalid as error:
            errors = list(error.errors)
        invalid_fields = {e.field.partition(".")[0] for e in errors}
        valid = {name: value for name, value in fields.items() if name not in invalid_fields}
        rest = {"name": "job"} | valid
        if not str(rest.get("script", "")).strip():
            rest = with_placeholder_script(rest)
        try:
            return errors, await self._patterns.read_job(caller, rest, stored)
        except Invalid as error:
            # Conflicts between fields appear only now. There is no preview in that case.
            return errors + list(error.errors), None

    async def _with_forecast(
        self, report: ops.Report, caller: Caller, spec: JobSpec, old: Job | None
    ) -> ops.Report:
        invalid_fields = {error.field.partition(".")[0] for error in report.errors}
        state = self._state_client.state
        now = self._state_client.now()
        warner = JobWarnings(state, caller, now, self._node_reports())
        report.warnings.extend(variable_warnings(spec))  # `report.script` has the script's
        report.warnings.extend(await warner.of(spec, old, invalid_fields))
        if invalid_fields.isdisjoint(TIMING_FIELDS):
            ticks = tick_changes(spec, old, state.calendars, now)
            times = [*map(iso_utc, await warner.allowed_times(spec, old, SHOWN_TIMES))]
            key = old.id if old is not None else ""
            summary = await schedule_summary(spec, old, state, now)
            report = replace(
                report,
                ticks=ticks,
                next=times,
                description="; ".join(
                    explain(expr, key, timezone=spec.timezone) for expr in spec.schedule
                ),
                notes=summary.notes if summary else [],
            )
        if "target" not in invalid_fields and not spec.heartbeat:
            where = placement(
                state, self._node_reports(), without_hidden_secrets(state, caller, spec, old), old
            )
            report = replace(
                report,
                matching_nodes=where.matching,
                placement=where.text,
                node_warnings=list(warner.about_nodes(spec, old)),
            )
        return report

    async def _script(self, caller: Caller, fields: Json, spec: JobSpec | None) -> ops.ScriptReport:
        script = fields.get("script")
        text = script if isinstance(script, str) else ""
        facts = script_facts(text, in_container=has_image(fields))
        checked = Script(text, has_image(fields), crontab_line(spec) if spec else None)
        [verdict] = await self._scripts.verdicts(caller.quota_name, [checked])
        findings = (*facts.notes, *verdict.findings)
        return ops.ScriptReport.of(
            facts,
            findings=[ops.Finding(line=line, message=message) for line, message in findings],
            syntax_checked=verdict.syntax == "checked",
        )


def _check_message(error: CronCordError) -> str:
    step = "; change it there, or give an override reason" if isinstance(error, JobManaged) else ""
    return error.message + step


def field_errors(error: CronCordError, caller: Caller, tags: Sequence[str]) -> list[FieldError]:
    """Map an error from saving a job with these tags to the field that has to change."""
    if isinstance(error, Invalid):
        return list(error.errors)
    if isinstance(error, JobManaged):
        return [FieldError("override", _check_message(error))]
    if isinstance(error, UserForbidden):
        field = "user"
    elif isinstance(error, AdminsOnly):
        field = "approver"
    elif isinstance(error, StillDelegated):
        field = "target.every_node"
    elif isinstance(error, Forbidden):
        field = "target.labels" if caller.may_job("edit", tags) else "tags"
    else:
        field = "" if isinstance(error, NeedsUpgrade) else "name"
    return [FieldError(field, f"{error.message}. {error.hint}" if error.hint else error.message)]
