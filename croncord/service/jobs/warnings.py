"""Warnings about a job definition that is valid but will probably not do what its author expects."""

import shlex
from collections.abc import Collection, Iterator, Sequence
from datetime import datetime, timedelta
from itertools import islice
from statistics import median

from msgspec.structs import replace

from croncord.clock.pacing import paced
from croncord.domain.calendars import needs_dates
from croncord.domain.delegation import cluster_fields
from croncord.domain.jobs.after_end import after_end_delay, due_after_end, is_replaced_by_edit
from croncord.domain.jobs.container_rules import command_warnings, removal_warnings, user_warnings
from croncord.domain.jobs.dependency_order import upstream_first
from croncord.domain.jobs.fan_out import fan_out_warnings
from croncord.domain.jobs.input_fields import misplaced_field_warnings
from croncord.domain.jobs.misread_values import misread_warnings
from croncord.domain.jobs.schedule_preview import schedule_notes
from croncord.domain.jobs.scheduled_times import pace
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.jobs.unsafe_variables import accepts_code
from croncord.domain.model import TIMING_FIELDS, Job, JobSpec, timing
from croncord.domain.runs.exit_codes import meaning_of
from croncord.domain.runs.explanation import span, when
from croncord.domain.runs.lifecycle import PAUSES, RunState
from croncord.domain.runs.start_window import catch_up_host
from croncord.operations.job_plans import RUNS_TWICE
from croncord.operations.jobs import ScheduleSummary
from croncord.protocol.vitals import NodeReport
from croncord.schedule.explain import explain_all
from croncord.scheduler.admission import Admission
from croncord.service.alert_routing import event_warnings
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import without_hidden_upstream
from croncord.service.auth.visibility import sees
from croncord.service.autonomous.definitions import turned_off_warnings
from croncord.service.autonomous.nodes import (
    contact_warnings,
    namesake_warnings,
    starting_nodes,
    undelegated_warnings,
)
from croncord.service.jobs.heartbeats import heartbeat_warnings
from croncord.service.jobs.matching_nodes import (
    node_warnings,
    requirements,
    without_hidden_secrets,
)
from croncord.service.jobs.script_check import log_text_warnings
from croncord.service.jobs.wait_warnings import (
    DateWarnings,
    endless_wait_warnings,
    mixed_zone_warnings,
)
from croncord.service.lookup import DeletedJobs, may_use_secret
from croncord.service.script_checker import ScriptWarnings
from croncord.state.adoptions.table import is_left_to_host
from croncord.state.runs.after_end import has_scheduled_run
from croncord.state.runs.holds import EDITED, fields_in_conflict, follows_edits, runs_to_update
from croncord.state.state import ClusterState
from croncord.text.format import plural

_TICKS_SCANNED_MAX = 10_000
"""Maximum scheduled times searched for those that the calendars allow."""
_MANUAL = ("@manual",)


class JobWarnings:
    """Finds the warnings for one caller at one moment."""

    def __init__(
        self,
        state: ClusterState,
        caller: Caller,
        now: datetime,
        node_reports: Sequence[NodeReport],
        *,
        draft: ClusterState | None = None,
        scripts: ScriptWarnings | None = None,
    ) -> None:
        """Upstream jobs are looked up in `draft`, if given, which must not change any more.

        Without `scripts`, there are no warnings about the script and its variables.
        """
        self._scripts = scripts
        self._state = state
        self._graph = draft or state
        self._caller = caller
        self._deleted = DeletedJobs(state, caller)
        self._now = now
        self._node_reports = node_reports
        self._starts: dict[str, frozenset[str]] = {}
        self._admission: tuple[int, Admission] | None = None
        """With the digest of the nodes, which can change between two jobs."""

    async def of(
        self, spec: JobSpec, old: Job | None, invalid_fields: Collection[str] = ()
    ) -> list[str]:
        """Return the warnings for saving `spec` over `old`, ignoring the `invalid_fields` fields."""
        found = await self._scripts.of(spec) if self._scripts else []
        if spec.schedule != _MANUAL and not any(name in invalid_fields for name in TIMING_FIELDS):
            found += await self._schedule(spec, old)
            found += mixed_zone_warnings(spec)
        if old is not None:
            found += self._too_slow(spec, old)
        if "calendars" not in invalid_fields:
            found += self._missing_calendars(spec)
        found += self._ending_business_calendars(spec)
        if "target" not in invalid_fields:
            found += self.about_nodes(spec, old)
        found += self._about_fields(spec, old, is_valid=not invalid_fields)
        found += self._dependencies(spec, old, invalid_fields)
        if spec.awaited_jobs and not invalid_fields:
            found += await self._awaited_dates(spec, old)
        if old is not None:
            found += self._suspended_dependencies(spec, old)
            found += self._left_to_host(old)
            found += self._waiting_runs(spec, self._state.jobs.get(old.id, old))
            found += self._held_runs(spec, old, is_valid=not invalid_fields)
        if "secrets" not in invalid_fields:
            found += self._secrets(spec, old)
        return found

    async def changed_schedule(self, spec: JobSpec, old: Job | None) -> ScheduleSummary | None:
        """Return `schedule_summary` only for a new or changed schedule."""
        is_same = old is not None and timing(old.spec) == timing(spec)
        return None if is_same else await schedule_summary(spec, old, self._state, self._now)

    def _missing_calendars(self, spec: JobSpec) -> list[str]:
        missing = (name for name in spec.calendar_names if name not in self._state.calendars)
        return [f"Calendar {name!r} does not exist yet." for name in missing]

    def _ending_business_calendars(self, spec: JobSpec) -> list[str]:
        return [
            f"Business calendar {it.spec.name!r} has no date in the next twelve months, so "
            "business days may be counted incorrectly. Add the upcoming dates to it."
            for it in map(self._state.calendars.get, spec.business_days.calendars)
            if it is not None and needs_dates(it.spec, self._now.date())
        ]

    def _about_fields(self, spec: JobSpec, old: Job | None, *, is_valid: bool) -> Iterator[str]:
        """Yield the warnings about fields that have no effect, or a surprising one."""
        yield from misplaced_field_warnings(spec)
        yield from misread_warnings(spec, old.spec if old else None)
        yield from fan_out_warnings(spec)
        if is_valid:
            yield from heartbeat_warnings(self._state, spec, old)
            yield from event_warnings(self._state, self._caller, spec, old)
        yield from command_warnings(spec.container)
        yield from user_warnings(spec)
        if old and is_valid:
            yield from removal_warnings(old.spec, spec)
        yield from _code_parameters(spec)
        yield from endless_wait_warnings(spec)
        yield from _unused_catch_up(spec)
        yield from _unused_backoff(spec)
        yield from log_text_warnings(spec)
        yield from _unused_by_service(spec)
        yield from _lost_run_like(spec, old)
        if is_valid:
            yield from self._autonomy(spec, old)
        if meaning_of(spec.exit_codes, 0)[0] is RunState.FAILED:
            yield "Exit code 0 counts as a failure, because exit_codes.success lacks it."

    async def allowed_times(self, spec: JobSpec, old: Job | None, count: int) -> list[datetime]:
        """Return the first scheduled times that the job's calendars allow."""
        timetable = self._timetable(spec, old)
        if delay := after_end_delay(spec):
            due = self._due_after_end(spec, old, delay)
            due = due and timetable.first_allowed(due)
            return [due] if due and timetable.allows(due) else []
        times = []
        async for tick in paced(islice(timetable.upcoming(self._now), _TICKS_SCANNED_MAX)):
            if timetable.allows(tick):
                times.append(tick)
            if len(times) == count:
                break
        return times

    def _timetable(self, spec: JobSpec, old: Job | None) -> Timetable:
        return Timetable.if_saved(spec, old, self._state.calendars, self._now).with_external_runs()

    async def _schedule(self, spec: JobSpec, old: Job | None) -> list[str]:
        if after_end_delay(spec):
            old = None  # an active run hides its next time
        timetable = self._timetable(spec, old)
        due = timetable.job.next_due
        moved = timetable.job.moved
        if due and moved and due in moved.overdue:
            text = (
                f"These business days move the next run into the past, to {when(due)}. The "
                "misfire policy decides whether it runs."
            )
            return [text]
        is_due_later = (
            due and due > self._now and not after_end_delay(spec) and timetable.allows(due)
        )
        if is_due_later or await self.allowed_times(spec, old, 1):
            return []
        if timetable.first_after(self._now):
            return ["The job's calendars block all of its upcoming scheduled runs."]
        return ["The schedule has no future run times."]

    def _due_after_end(self, spec: JobSpec, old: Job | None, delay: timedelta) -> datetime | None:
        if old is None or (old.spec.paused and spec.approver == "none"):
            return self._now
        if has_scheduled_run(self._state, old):
            return None
        return due_after_end(replace(old, spec=spec), delay, self._now)

    def _too_slow(self, spec: JobSpec, old: Job) -> Iterator[str]:
        took = [
            (run.finished_at - run.started_at).total_seconds()
            for run in self._state.recent.get(old.id, ())
            if run.did_work and run.started_at and run.finished_at
        ]
        between = pace(spec.schedule, spec.timezone) if took else None
        if between is not None and median(took) > between:
            yield (
                f"Recent runs took about {span(round(median(took)))}, which is longer than the "
                f"{span(between)} between scheduled runs."
            )

    def about_nodes(self, spec: JobSpec, old: Job | None) -> Iterator[str]:
        if spec.heartbeat:
            return iter(())
        digest = self._state.nodes.digest
        if self._admission is None or self._admission[0] != digest:
            self._admission = digest, Admission.from_reports(self._state, self._node_reports)
        spec = without_hidden_secrets(self._state, self._caller, spec, old)
        needs = requirements(self._state, spec, old)
        keeps_nodes = old and spec.autonomous and spec.target == old.spec.target
        is_delegated = bool(old and keeps_nodes and starting_nodes(self._state, old.id))
        return node_warnings(self._admission[1], needs, is_delegated=is_delegated)

    def _autonomy(self, spec: JobSpec, old: Job | None) -> Iterator[str]:
        yield from turned_off_warnings(self._state, self._caller, spec, old, self._now)
        yield from namesake_warnings(self._state, self._deleted, spec.name)
        if old is not None:
            yield from contact_warnings(self._state, old)
        if spec.autonomous and not cluster_fields(spec):
            job = replace(old, spec=spec) if old else self._timetable(spec, None).job
            yield from undelegated_warnings(self._state, job)

    def _secrets(self, spec: JobSpec, old: Job | None) -> Iterator[str]:
        for name in spec.secrets:
            secret = self._state.secrets.get(name)
            if old is not None and name in old.spec.secrets:
                is_missing = secret is None
            elif self._caller.may_some_job("edit"):
                is_missing = secret is None or not may_use_secret(self._caller, secret)
            else:
                yield f"Secret {name!r} was not checked, because you cannot edit jobs."
                continue
            if is_missing:
                yield f"Secret {name!r} does not exist. Create it, or remove it from the job."

    def _suspended_dependencies(self, spec: JobSpec, old: Job) -> Iterator[str]:
        for name in old.rights.suspended:
            job = self._graph.job_named(name)
            if not sees(self._caller, job):
                yield (
                    "An upstream job was deleted or moved to another team, so it no longer starts "
                    "this job. Saving this job removes that dependency."
                )
            elif name in spec.upstream_jobs:
                yield (
                    f"The dependency on {name!r} is suspended, because that job was deleted or moved "
                    "to another team. To authorize it again, remove it, save the job and add it back."
                )

    def _dependencies(
        self, spec: JobSpec, old: Job | None, invalid_fields: Collection[str]
    ) -> Iterator[str]:
        if spec.after and spec.schedule != _MANUAL:
            yield (
                "This job runs both on its schedule and after its upstream jobs. Scheduled runs do "
                "not wait for the upstream jobs. To run it only after them, set the schedule to "
                "@manual."
            )
        known = []
        for name in dict.fromkeys(entry.job for entry in spec.after if entry.job != spec.name):
            job = self._graph.job_named(name)
            if job is not None and sees(self._caller, job):
                known.append(name)
            elif old is None or name not in old.rights.suspended:
                yield f"Upstream job {name!r} does not exist yet."
        is_join = spec.after_mode == "all" and len(known) > 1 and "after" not in invalid_fields
        if is_join and not frozenset.intersection(*map(self._first_steps, known)):
            yield (
                f"This job would never start: it waits for all of {', '.join(known)} to finish in "
                "the same workflow, but no workflow runs all of those jobs."
            )

    async def _awaited_dates(self, spec: JobSpec, old: Job | None) -> list[str]:
        found = ((it, self._graph.job_named(it.job)) for it in spec.wait_for if it.job != spec.name)
        upstream = {it: job for it, job in found if job and sees(self._caller, job)}
        job = Timetable.if_saved(spec, old, self._state.calendars, self._now).job
        dates = DateWarnings(self._graph, job, self._now, lambda it: sees(self._caller, it))
        return await dates.of(upstream)

    def _waiting_runs(self, spec: JobSpec, old: Job) -> Iterator[str]:
        is_edited = spec != without_hidden_upstream(self._state, self._caller, old).spec
        waiting = (
            run
            for run in self._state.runs_of_job(old.id)
            if run.is_waiting and not is_replaced_by_edit(run, old.spec) and not follows_edits(run)
        )
        if count := sum(is_edited or run.job_version != old.version for run in waiting):
            yield (
                f"An earlier version of this job still applies to {plural(count, 'waiting run')}. "
                "To use the new script and conditions, cancel a waiting run and rerun it."
            )

    def _left_to_host(self, old: Job) -> Iterator[str]:
        if old.spec.paused and is_left_to_host(self._state, old.id):
            yield f"{RUNS_TWICE}, because its entry is with cron or systemd. Adopt the entry instead."

    def _held_runs(self, spec: JobSpec, old: Job, *, is_valid: bool) -> Iterator[str]:
        runs = [it for it in self._state.runs_of_job(old.id) if it.is_held and it.reason in PAUSES]
        edited = runs_to_update(self._state, old, spec) if is_valid and spec != old.spec else []
        affected = (self._state.open_runs[it] for it in edited)
        if count := sum(bool(fields_in_conflict(self._state, it, spec)) for it in affected):
            yield (
                f"This change ends {plural(count, 'run')} that the pause holds. Each becomes an open "
                "failure, which you can rerun with the new definition."
            )
        elif runs and spec.paused:
            yield (
                f"The pause holds {plural(len(runs), 'run')}, which will continue when you resume the "
                "job. To cancel a run instead, kill it."
            )
        ended = {it.id for it in self._state.recent.get(old.id, ()) if it.detail.endswith(EDITED)}
        if ended and any(it.run.id in ended for it in self._state.failures.of_job(old.id)):
            yield (
                "An edit has ended runs that a pause held. To repeat them with the new definition, "
                f"run `croncord problem rerun {shlex.quote(old.name)}`."
            )

    def _first_steps(self, name: str) -> frozenset[str]:
        """Return the root jobs from which this job is reached."""
        for each in upstream_first([name], self._upstream, done=self._starts):
            found = (self._starts.get(upstream, frozenset()) for upstream in self._upstream(each))
            self._starts[each] = frozenset[str]().union(*found) or frozenset({each})
        return self._starts[name]

    def _upstream(self, name: str) -> list[str]:
        job = self._graph.job_named(name)
        return [entry.job for entry in job.spec.after] if job is not None else []


def _unused_catch_up(spec: JobSpec) -> list[str]:
    if not spec.misfire.if_host_was_up or catch_up_host(spec):
        return []
    text = (
        "misfire.if_host_was_up has no effect. It needs the policy run_once and one named node, "
        "without every_node, for_each, rollout, wait_for or @after-end."
    )
    return [text]


async def schedule_summary(
    spec: JobSpec, old: Job | None, state: ClusterState, now: datetime
) -> ScheduleSummary | None:
    """Describe the schedule after saving `spec` over `old`; None if there is none."""
    if spec.schedule == _MANUAL:
        return None
    timetable = Timetable.if_saved(spec, old, state.calendars, now).with_external_runs()
    description = explain_all(spec.schedule, timetable.job.id, timezone=spec.timezone)
    return ScheduleSummary(description=description, notes=await schedule_notes(timetable, now))


def _unused_backoff(spec: JobSpec) -> Iterator[str]:
    retries = spec.retries
    is_growing = retries.count > 1 and retries.backoff > 1
    if is_growing and retries.delay_seconds == retries.max_delay_seconds:
        yield (
            "retries.backoff has no effect, because the first delay is already the maximum. "
            "Raise retries.max_delay_seconds (--retry-max-delay)."
        )


def _lost_run_like(spec: JobSpec, old: Job | None) -> Iterator[str]:
    if old is not None and old.spec.run_like and not spec.run_like:
        yield (
            "Without run_like, runs lose cron's variables and limits, such as the passwords in "
            f'/etc/environment. To keep them, set run_like = "{old.spec.run_like}".'
        )


def _unused_by_service(spec: JobSpec) -> Iterator[str]:
    if "$CRONCORD_RUN_SERVICE" not in spec.script:
        return
    if spec.user not in ("", "root"):
        yield "Only root can start the job's service, so its runs will fail. Set User= in the unit."
    limits = spec.limits
    has_limits = limits.memory_bytes or limits.cpu_percent or limits.processes or limits.open_files
    if has_limits or spec.nice or spec.environment or spec.secrets or spec.parameters:
        yield (
            "The job starts a systemd service, which gets none of its variables, secrets and "
            "limits. Set them in the unit."
        )


def _code_parameters(spec: JobSpec) -> Iterator[str]:
    for parameter in filter(accepts_code, spec.parameters):
        yield (
            f"The value of the parameter {parameter.name} can make the script run other code, so "
            "only editors of the job can set it. Rename the parameter, or restrict it with choices "
            "or a pattern."
        )
