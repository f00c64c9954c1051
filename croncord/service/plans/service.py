"""Planning a change to many jobs, and applying it as one change."""

import posixpath
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from croncord.domain.source_model import Source
from croncord.errors import (
    Conflict,
    CronCordError,
    FieldError,
    Forbidden,
    Invalid,
    TooLarge,
    VersionChanged,
)
from croncord.operations import job_plans as ops
from croncord.service.auth.rbac import Caller
from croncord.service.concurrency_limit import Slots
from croncord.service.implements import implements
from croncord.service.jobs.dry_run import JobDraft
from croncord.service.jobs.warnings import JobWarnings
from croncord.service.patterns import PatternChecker
from croncord.service.plans.checking import StepCheck
from croncord.service.plans.commit import (
    BuildCommand,
    Change,
    Delete,
    Save,
    commit_changes,
    require_within_limits,
)
from croncord.service.plans.comparison import Comparison, Step
from croncord.service.plans.report import PlanReport
from croncord.service.plans.run_changes import RunForecast
from croncord.service.plans.source_rules import SourcePlan, SourceRules, SyncOptions, find_plannable
from croncord.service.script_checker import ScriptChecker, ScriptWarnings
from croncord.service.state_client import StateClient

_ERRORS_SHOWN_MAX: Final = 20

Rules = Callable[[Comparison], Awaitable[None]]
"""Adds, alters or rejects steps before they are checked."""


class Planned(NamedTuple):
    plan: ops.Plan
    steps: Sequence[Step]
    """All steps, including unchanged and rejected jobs."""
    accepted: Sequence[Step]
    """The changes that passed their checks, in the order of saving."""

    @property
    def changes(self) -> Sequence[Step]:
        """What to commit; empty if the plan has errors."""
        return self.accepted if self.plan.can_apply else []


class PlanService:
    def __init__(
        self, state_client: StateClient, patterns: PatternChecker, scripts: ScriptChecker
    ) -> None:
        self._scripts = scripts
        self._state_client = state_client
        self._patterns = patterns
        self._slots = Slots("job plans", 2)

    async def plan(self, caller: Caller, request: ops.PlanRequest) -> ops.Plan:
        caller.require_some_job("plan")
        if request.body.source:
            source = find_plannable(await self._state_client.read(), caller, request.body.source)
            _check_path(source, request.body.source_path)
            as_commit = await self.prepare_source(
                source,
                "",
                request.body,
                SyncOptions(manual=True, by_admin=True),
                brief=request.brief,
            )
            return as_commit.plan
        caller = caller.for_dry_run().overriding(request.override)
        planned = await self.prepare(caller, request.body, brief=request.brief)
        return planned.plan

    @implements(ops.APPLY_JOBS)
    async def apply(self, caller: Caller, request: ops.PlanRequest) -> ops.Plan:
        caller.require_some_job("edit")
        caller = caller.overriding(request.override)
        if request.body.source:
            raise Invalid(
                [FieldError("source", "is allowed only in a plan")],
                hint="Apply the jobs of a source with `croncord source sync`.",
            )
        # Without a quorum, outdated jobs could look unchanged.
        await self._state_client.replica.barrier()
        planned = await self.prepare(caller, request.body, brief=request.brief)
        if planned.plan.errors:
            raise _refusal(planned.plan.errors)
        if planned.changes:
            await self.commit(caller, planned.changes)
        return replace(planned.plan, applied=True)

    async def commit(
        self, caller: Caller, changes: Sequence[Step], *, build: BuildCommand | None = None
    ) -> Any:
        """Commit the changes of a plan as one command; see `commit_changes`."""
        return await commit_changes(
            self._state_client, self._patterns, caller, [*map(_change, changes)], build=build
        )

    async def prepare_source(
        self,
        source: Source,
        commit: str,
        desired: ops.DesiredJobs,
        options: SyncOptions,
        *,
        brief: bool = False,
        is_validated: bool = False,
    ) -> SourcePlan:
        """Plan the `jobs` and `locations` of a commit with the source's grants and settings."""
        _check_counts(desired)
        rules = SourceRules(await self._state_client.read(), source, commit, options)
        desired = await rules.read(desired)
        planned = await self.prepare(
            rules.caller, desired, brief=brief, is_validated=is_validated, rules=rules.apply
        )
        return SourcePlan(planned.plan, planned.changes, rules.records, rules.held, planned.steps)

    async def prepare(
        self,
        caller: Caller,
        desired: ops.DesiredJobs,
        *,
        brief: bool = False,
        is_validated: bool = False,
        rules: Rules | None = None,
    ) -> Planned:
        """Plan and check the edits of a caller. `brief` omits script diffs and scheduled runs.

        With `is_validated`, each job is the JSON of a `JobSpec` from `read_job_without_patterns`.
        """
        caller.require_some_job("edit")
        _check_counts(desired)
        client = self._state_client
        async with self._slots.hold(caller.quota_name):
            state = await client.read()
            comparison = Comparison(state, self._patterns, caller, client.now())
            if client.leader() is None:
                comparison.notes.append("The cluster has no leader, so this plan may be outdated.")
            await comparison.add(desired, is_validated=is_validated)
            if rules is not None:
                await rules(comparison)
            draft = JobDraft(client, self._patterns, caller)
            changes = await StepCheck(comparison, draft, desired.versions).run()
            scripts = ScriptWarnings(self._scripts, caller.quota_name)
            # Changed jobs first, in case the time is not enough for all.
            await scripts.prepare(it.spec for it in changes if it.spec)
            await scripts.prepare(it.spec for it in comparison.steps if it.spec and not it.errors)
            now = client.now()
            reports = client.node_reports()
            warnings = JobWarnings(state, caller, now, reports, draft=draft.state, scripts=scripts)
            forecast = None if brief else RunForecast(state.calendars, now, len(changes))
            plan = await PlanReport(comparison, warnings, forecast).build()
        try:
            require_within_limits([*map(_change, changes)])
        except TooLarge as error:
            too_large = ops.PlanError.of(error, job="", file="", line=0, field="jobs")
            plan = replace(plan, can_apply=False, errors=[too_large, *plan.errors])
        return Planned(plan, comparison.steps, changes)


def _change(step: Step) -> Change:
    version = step.old.version if step.old else 0
    if step.spec is None:
        return Delete(step.job_id, version)
    return Save(
        step.job_id, step.spec, version, keeps_paused=step.keeps_paused, checked_at=step.checked_at
    )


def _check_path(source: Source, given: str) -> None:
    path = posixpath.normpath(source.spec.path.strip("/"))
    if given and posixpath.normpath(given) != path:
        raise Invalid(
            [
                FieldError(
                    "source_path", f"source {source.name} reads {path!r}, not {given[:200]!r}"
                )
            ],
            hint=f"Plan the files in {path!r}, relative to the root of the repository.",
        )


def _check_counts(desired: ops.DesiredJobs) -> None:
    count = len(desired.jobs)
    if count > ops.JOBS_MAX:
        raise TooLarge(
            f"{count:,} jobs are defined; the limit for one change is {ops.JOBS_MAX:,}",
            hint="Split the jobs into several directories or requests.",
        )
    if len(desired.locations) not in (0, count):
        raise Invalid([FieldError("locations", "must be empty, or have one entry for each job")])


def _refusal(errors: Sequence[ops.PlanError]) -> CronCordError:
    """Combine the errors into one. It has their status if they all share one, and otherwise 422."""
    shown = errors[:_ERRORS_SHOWN_MAX]
    hints = ["No job was changed.", *dict.fromkeys(it.hint for it in shown if it.hint)]
    if len(errors) > len(shown):
        hints.append(f"Run `croncord job plan` to see all {len(errors):,} errors.")
    invalid = Invalid([FieldError(_subject(it), it.message) for it in shown], hint=" ".join(hints))
    for kind in (Forbidden, Conflict, VersionChanged, TooLarge):
        if all(it.status == kind.status for it in errors):
            return kind(invalid.message, hint=invalid.hint)
    return invalid


def _subject(error: ops.PlanError) -> str:
    where = ops.Location(file=error.file, line=error.line).text
    return ": ".join(filter(None, (where, error.job, error.field)))
