# Replicated state: CONTRIBUTING.md says how to change it.
"""Saving, pausing and deleting jobs."""

from collections.abc import Iterable
from datetime import datetime
from typing import Never

import msgspec

from croncord.domain.deleted_job import DeletedJob
from croncord.domain.jobs.after_end import after_end_delay, is_replaced_by_edit
from croncord.domain.model import (
    Instant,
    Job,
    JobRights,
    JobSpec,
    MovedTimes,
    ScheduleState,
    timing,
)
from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.record import Run
from croncord.domain.source_model import SOURCE_ACTOR, is_same_definition
from croncord.state.adoptions.table import ADOPTIONS, refuse_during_handover
from croncord.state.audit import code_text, container_changes, job_audit, script_digest, shorten
from croncord.state.business_days import OUTDATED, JobMove, calendar_revision
from croncord.state.cluster.reservations import unassign_refused
from croncord.state.command import AuditText, Command, Event
from croncord.state.delegations.qualifying import refuse_dependency, turn_off_upstream
from croncord.state.deleted_jobs import bring_back, forget_job, job_event, keep_deleted
from croncord.state.failures.recording import close_for_former_nodes
from croncord.state.interning import with_shared_text
from croncord.state.notifications.alerts import unknown_channel
from croncord.state.notifications.job_changes import reset_alerts
from croncord.state.quiet.table import (
    audit_detail,
    clear_pause_end,
    pause_details,
    set_pause_details,
)
from croncord.state.runs.after_end import update_next_due
from croncord.state.runs.endings import (
    apply_job_pause,
    set_paused,
    skip_pending,
    update_held_runs,
)
from croncord.state.runs.holds import runs_to_update
from croncord.state.runs.kills import kill_runs_of_deleted
from croncord.state.sources.managed_jobs import (
    refuse_managed,
    track_deletion,
    track_edit,
    track_name,
    track_restore,
)
from croncord.state.state import ClusterState, Outcome, refuse
from croncord.state.waiting.date_results import forget_results
from croncord.state.waiting.used_files import prune_used_files
from croncord.state.workflows.dependents import circle
from croncord.state.workflows.downstream_jobs import (
    downstream_clause,
    rename_in_downstream,
    resume_downstream,
    suspend_downstream,
)

_AUDITED_VALUES = frozenset(
    {
        *("name", "owner", "tags", "schedule", "timezone", "dst", "start_at", "end_at", "user"),
        *("overlap", "delivery", "timeout_seconds", "paused", "calendars", "locks", "secrets"),
        *("pause_after_failures", "jitter_seconds", "working_directory", "expect_within_seconds"),
        *("must_end_by", "approver", "approve_in_workflow", "heartbeat", "ping_grace_seconds"),
        *("run_like", "autonomous"),
    }
)
"""Job fields whose values are logged. For the others, only the field name is logged."""


class PutJob(Command[Job], frozen=True, kw_only=True, tag="PutJob"):
    """Create a job or replace its definition.

    `expect_version` 0 means that the job must not exist; None accepts any version.
    """

    job_id: str
    spec: JobSpec
    next_due: Instant | None
    expect_version: int | None = None
    must_exist: bool = False
    """Do not create the job, which may have been deleted since the read."""
    decided_until: Instant | None = None
    """The job's `decided_until` when `next_due` was computed."""
    needs_own_user: bool = False
    foreign_tags: tuple[str, ...] = ()
    """See `JobRights`."""
    resumes: tuple[str, ...] = ()
    """Names of upstream jobs whose suspended dependencies count again."""
    keeps_downstream: tuple[str, ...] | None = None
    """If set, the dependencies on this job are suspended, except in the jobs with these IDs."""
    calendar_revision: int = 0
    """Of the business calendars from which `next_due` was computed."""
    move: JobMove | None = None
    """For an existing job whose times can depend on business days."""
    override: str = ""
    """The reason for changing a job that a source manages."""
    keeps_paused: bool = False
    """Ignore `spec.paused` for an existing job."""
    restores: bool = False
    """Continue the deleted job that has this ID, with this definition."""

    def apply(self, state: ClusterState) -> Outcome[Job]:
        """Create or replace a job. Its timing cannot change while a due run is undecided."""
        return self.check(state) or self.check_times(state) or self.store(state)

    def check(self, state: ClusterState) -> Outcome[Never] | None:
        """Reject an invalid change. This also runs on a `DraftState`, which has few tables."""
        old = state.jobs.get(self.job_id)
        if old is None and self.must_exist:
            return refuse("not_found", "the job no longer exists")
        if self.restores and self.job_id not in state.deleted_jobs:
            return refuse("version", "the deleted job was restored or purged by another request")
        if moving := refuse_during_handover(state, self.job_id):
            return moving
        managed = refuse_managed(state, old, self.spec, self.by, self.override)
        refusal = managed or _check_names(state, self, old) or self.check_version(state)
        suspended = _rights(state.job_or_deleted(self.job_id), self).suspended
        return refusal or refuse_dependency(state, self.spec, old, suspended)

    def check_version(self, state: ClusterState) -> Outcome[Never] | None:
        old = state.jobs.get(self.job_id)
        if self.expect_version is not None:
            version = old.version if old else 0
            if version != self.expect_version:
                return refuse(
                    "version",
                    f"the job is at version {version}, but your change is based on version {self.expect_version}",
                )
        return None

    def is_retiming(self, old: Job | None) -> bool:
        return old is None or timing(old.spec) != timing(self.spec)

    def store(self, state: ClusterState) -> Outcome[Job]:
        """Make the checked change. This must not reject it: a batch would be half applied."""
        if deleted := state.deleted_jobs.get(self.job_id):
            if self.restores:
                job = self._restore(state, deleted)
                return Outcome(job, steps=turn_off_upstream(state, job, self))
            forget_job(state, self.job_id)
        old = state.jobs.get(self.job_id)
        had_pause_end = self._remove_pause_end(state)
        if old is None:
            return self._save(state, self._new_job(), old=None, held_runs=())
        spec = _following_own_rename(self.spec, old)
        if self.keeps_paused:
            spec = msgspec.structs.replace(spec, paused=old.spec.paused)
        if not had_pause_end and self._changes_nothing(state, old, spec):
            return Outcome(old, is_unchanged=True)
        held_runs = runs_to_update(state, old, spec)  # the same change may resume the job
        return self._save(state, self._next_version(old, spec), old, held_runs)

    def _new_job(self) -> Job:
        return Job(
            id=self.job_id,
            version=1,
            spec=with_shared_text(self.spec),
            created_at=self.at,
            updated_at=self.at,
            updated_by=self.by,
            anchor=self.at,
            next_due=self.next_due,
            rights=_rights(None, self),
            schedule_state=ScheduleState(moved=self._moved_times()),
        )

    def _next_version(self, old: Job, spec: JobSpec) -> Job:
        """Return the edited job. A new schedule starts its times afresh; a new script does not."""
        job = msgspec.structs.replace(
            old,
            version=old.version + 1,
            spec=with_shared_text(spec),
            updated_at=self.at,
            updated_by=self.by,
            rights=_rights(old, self),
        )
        if self.is_retiming(old):
            job = msgspec.structs.replace(job, anchor=self.at, next_due=self.next_due)
            job = job.with_moved(self._moved_times())
        if not after_end_delay(self.spec):
            job = job.with_last_end(None)
        return job

    def _moved_times(self) -> MovedTimes | None:
        return self.move.moved if self.move else None

    def _save(
        self, state: ClusterState, job: Job, old: Job | None, held_runs: Iterable[str]
    ) -> Outcome[Job]:
        """Store a new or edited job, and update its alerts, its runs and the jobs around it."""
        was_paused = old is not None and old.spec.paused
        if job.spec.paused != was_paused:
            job = set_paused(state, job, self, paused=job.spec.paused, by=self.by)
        state.put_job(job)
        state.put_version(job)
        track_edit(state, old, job.spec, self, self.override)
        job = update_next_due(state, job, self.at)
        reset_alerts(state, job, old, self.at)
        if old is not None:
            self._follow_edit(state, old, job)
        if self.keeps_downstream is not None:
            downstream = {each.id for each in state.downstream_jobs(job.name)}
            suspend_downstream(state, job, downstream.difference(self.keeps_downstream))
        rows = apply_job_pause(state, job, self) + self._restart_wait(state, old, job.spec)
        rows += update_held_runs(state, job, held_runs, self)
        return Outcome(job, rows=tuple(rows), steps=turn_off_upstream(state, job, self))

    def _follow_edit(self, state: ClusterState, old: Job, job: Job) -> None:
        """Update what depends on the job's nodes, its tags or its name."""
        if old.spec.target != job.spec.target:
            close_for_former_nodes(state, state.failures.of_job(job.id))
        if old.trusted_tags != job.trusted_tags:
            unassign_refused(state, state.runs_of_job(job.id))
        if old.name != job.name:
            track_name(state, old, job)
            rename_in_downstream(state, old.name, job.name, self)

    def _remove_pause_end(self, state: ClusterState) -> bool:
        """Let `paused: true` outlast a timed pause. `write_records` does this for a source."""
        pauses = self.spec.paused and not self.keeps_paused and not self.by.startswith(SOURCE_ACTOR)
        if not pauses or pause_details(state, self.job_id).until is None:
            return False
        clear_pause_end(state, self.job_id)
        return True

    def _changes_nothing(self, state: ClusterState, old: Job, spec: JobSpec) -> bool:
        """Compare the rights too: a save can lift a restriction or resume a dependency."""
        return (spec, _rights(old, self)) == (old.spec, old.rights)

    def _restore(self, state: ClusterState, deleted: DeletedJob) -> Job:
        """Store a deleted job again. Its scheduled times continue from now."""
        earlier = deleted.job_at(self.at)
        is_edited = not is_same_definition(earlier.spec, self.spec)
        is_retimed = self.is_retiming(earlier)
        job = msgspec.structs.replace(
            earlier,
            version=earlier.version + is_edited,
            spec=self.spec,
            updated_at=self.at,
            updated_by=self.by,
            anchor=self.at if is_retimed else earlier.anchor,
            next_due=self.next_due,
            rights=_rights(earlier, self) if is_edited else _stricter_rights(earlier, self),
            schedule_state=ScheduleState(
                last_ended_at=earlier.last_ended_at if after_end_delay(self.spec) else None
            ),
        )
        if job.spec.paused != earlier.spec.paused:
            job = set_paused(state, job, self, paused=job.spec.paused, by=self.by)
        state.put_job(job)
        if is_edited:
            state.put_version(job)
        track_name(state, earlier, job)
        track_restore(state, deleted, job, self)
        bring_back(state, job, self.at)
        resume_downstream(state, deleted, job)
        reset_alerts(state, job, None, self.at)
        return update_next_due(state, state.jobs[job.id], self.at)

    def _restart_wait(self, state: ClusterState, old: Job | None, spec: JobSpec) -> list[Run]:
        """Replace the waiting run of an `@after-end` job. Its delay has already passed."""
        if old is None or old.spec == spec:
            return []
        waiting = [it for it in state.runs_of_job(old.id) if is_replaced_by_edit(it, old.spec)]
        rows = skip_pending(state, waiting, Reason.REPLACED, self, "the job was edited")
        if rows:
            update_next_due(state, state.jobs[old.id].with_last_end(None), self.at)
        return rows

    def check_delegations(self, state: ClusterState) -> Outcome[Never] | None:
        if _changes_delegated_ids(state, self):
            return refuse("delegated", "a node still starts the job itself", "target.every_node")
        return None

    def check_times(self, state: ClusterState) -> Outcome[Never] | None:
        """Reject a `next_due` that was computed from an earlier state, or a change that must wait."""
        old = state.jobs.get(self.job_id)
        if refusal := self.check_delegations(state):
            return refusal
        if not self.is_retiming(old):
            return None
        if self.spec.heartbeat and state.count_runs(self.job_id):
            return refuse("active_runs", "a job with active runs cannot become a heartbeat job")
        if (old is not None and _is_behind(old, self)) or _repeats_time(state, self):
            return refuse(
                "behind",
                "the job cannot be changed while the scheduler is processing a run that is due; try again in a moment",
            )
        is_same = self.calendar_revision == calendar_revision(state, self.spec)
        return None if is_same and (self.move is None or self.move.is_current(state)) else OUTDATED

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText | None:
        if outcome.is_unchanged:
            return None
        if self.restores:
            detail = f"schedule {', '.join(self.spec.schedule)}; {code_text(self.spec)}"
            return AuditText("job.restore", f"job:{self.spec.name}", detail, self.job_id)
        if not isinstance(outcome.value, Job):
            action = "job.create" if self.expect_version == 0 else "job.edit"
            return AuditText(action, f"job:{self.spec.name}", "", self.job_id)
        kept = [
            job
            for job in state.versions.get(self.job_id, ())
            if job.version < outcome.value.version
        ]
        if outcome.value.version == 1 or not kept:
            detail = f"schedule {', '.join(self.spec.schedule)}; {code_text(self.spec)}"
            return AuditText("job.create", f"job:{self.spec.name}", detail, self.job_id)
        before = kept[-1].spec
        after = outcome.value.spec
        if self.keeps_paused:
            before = msgspec.structs.replace(before, paused=after.paused)
        changes = _describe_changes(before, after)
        if not changes:  # the pause action and suspensions create no version to compare with
            changes = "pause or permissions"
        detail = f"version {outcome.value.version}: {changes}"
        detail = _with_override(detail, self.override)
        return AuditText("job.edit", f"job:{kept[-1].name}", detail, self.job_id)

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return [] if outcome.is_unchanged else [job_event(outcome.value, "saved")]


def _following_own_rename(spec: JobSpec, old: Job | None) -> JobSpec:
    """Return the definition of a job that waits for its own previous date, with its new name."""
    if old is None or not old.spec.waits_for_itself:
        return spec
    return spec.with_upstream_renamed({old.name: spec.name})


def _rights(old: Job | None, command: PutJob) -> JobRights:
    """Return the saved job's rights. A suspension outlasts a save that was prepared before it."""
    kept = set(command.spec.upstream_jobs).difference(command.resumes)
    has_same_user = old is not None and old.spec.user == command.spec.user
    return msgspec.structs.replace(
        old.rights if old and has_same_user else JobRights(),
        needs_own_user=command.needs_own_user,
        foreign_tags=command.foreign_tags,
        suspended=tuple(name for name in old.rights.suspended if name in kept) if old else (),
    )


def _stricter_rights(earlier: Job, command: PutJob) -> JobRights:
    """Undoing a deletion is no review of the script, so it lifts none of the job's restrictions."""
    return _rights(earlier, command).with_restrictions_of(earlier.rights)


def is_due(job: Job, at: datetime) -> bool:
    """Whether the scheduler has yet to process a run that was due by that time."""
    return job.next_due is not None and job.next_due <= at


def _is_behind(old: Job, command: PutJob) -> bool:
    """Check whether a due time is undecided, or one decided early would become due again."""
    if is_due(old, command.at):
        return True
    decided = old.decided_until
    due = command.next_due
    if decided is None:
        return False
    if command.decided_until is not None and decided < command.decided_until:
        return True  # the clock has been set back, so those times will recur
    # A move can lead into the past, and has its own check.
    return command.move is None and due is not None and due <= decided


def _changes_delegated_ids(state: ClusterState, command: PutJob) -> bool:
    owners = state.delegations.of_job(command.job_id)
    every_node = command.spec.target.every_node
    if every_node and command.job_id in ADOPTIONS.of(state):
        return False
    return any(bool(it.terms.target) != every_node for it in owners.values())


def _repeats_time(state: ClusterState, command: PutJob) -> bool:
    """Whether a restored job would be due at a time that was decided before its deletion."""
    deleted = state.deleted_jobs.get(command.job_id) if command.restores else None
    decided = deleted.job_at(command.at).decided_until if deleted else None
    return decided is not None and command.next_due is not None and command.next_due <= decided


def _check_names(state: ClusterState, command: PutJob, old: Job | None) -> Outcome[Never] | None:
    """Reject name conflicts, references to missing objects and dependency cycles."""
    spec = _following_own_rename(command.spec, old)
    taken = state.job_named(spec.name)
    if taken is not None and taken.id != command.job_id:
        return refuse("conflict", f"job {spec.name!r} already exists", "name")
    deleted = state.deleted_jobs.get(command.job_id) if command.restores else None
    earlier = deleted.job if deleted else old
    if unknown := _unknown_name(state, spec) or _unknown_awaited(state, spec, earlier):
        field, message = unknown
        return refuse("invalid", message, field)
    if error := secret_reference_error(state, spec):
        return refuse("invalid", error, "secrets")
    if old is None:
        return _refuse_cycle(state, command.job_id, spec)
    return _refuse_cycle(state, command.job_id, spec, former_name=old.name)


def _refuse_cycle(
    state: ClusterState, job_id: str, spec: JobSpec, former_name: str = ""
) -> Outcome[Never] | None:
    found = circle(state, job_id, spec, former_name)
    if not found:
        return None
    return refuse(
        "invalid",
        f"would create a dependency cycle: {' after '.join(found)}",
        "wait_for" if found[1] in spec.awaited_jobs else "after",
    )


def _unknown_name(state: ClusterState, spec: JobSpec) -> tuple[str, str] | None:
    """Return the field that refers to a missing object, and the error message."""
    if name := next((name for name in spec.calendars if name not in state.calendars), None):
        return "calendars", f"no calendar is named {name!r}"
    if name := next((name for name in spec.calendar_names if name not in state.calendars), None):
        return "business_days.calendars", f"no calendar is named {name!r}"
    if name := unknown_channel(state, spec.notify.channels):
        return "notify.channels", f"no channel is named {name!r}"
    return None


def _unknown_awaited(state: ClusterState, spec: JobSpec, old: Job | None) -> tuple[str, str] | None:
    known = {spec.name, *(old.rights.suspended if old else ())}
    for name in spec.awaited_jobs:
        if name not in known and state.job_named(name) is None:
            return "wait_for", f"no job is named {name!r}; create that job first"
    return None


def secret_reference_error(state: ClusterState, spec: JobSpec) -> str:
    """Return the error message for a job's secret references; empty if they are valid."""
    for name in spec.secrets:
        secret = state.secrets.get(name)
        if secret is None:
            return f"no secret is named {name!r}"
        if not secret.is_for(spec.tags):
            return f"{name} is only for jobs with the tags {', '.join(secret.tags)}"
    return ""


def was_saved_paused(state: ClusterState, job: Job) -> bool:
    """Whether the pause began with a saved definition, rather than with the pause action."""
    return job.paused_by.startswith(SOURCE_ACTOR) or any(
        it.spec.paused and (it.updated_at, it.updated_by) == (job.paused_at, job.paused_by)
        for it in state.versions.get(job.id, ())
    )


class PauseJob(Command[Job], frozen=True, kw_only=True, tag="PauseJob"):
    """Pause or resume a job. A pause holds pending runs and skips new scheduled ones."""

    job_id: str
    paused: bool
    until: Instant | None = None
    """Replaces the end time of an existing pause, also with None."""
    note: str = ""

    def apply(self, state: ClusterState) -> Outcome[Job]:
        job = state.jobs.get(self.job_id)
        if job is None:
            return refuse("not_found", "no such job")
        if not self.paused and (moving := refuse_during_handover(state, job.id)):
            return moving
        if job.spec.paused != self.paused:
            was, job = job, set_paused(state, job, self, paused=self.paused, by=self.by)
            state.put_job(job)
            job = update_next_due(state, job, self.at)
            reset_alerts(state, job, was, self.at)
        elif self.paused and was_saved_paused(state, job):
            # Otherwise the next definition could end a pause that this caller relies on.
            job = msgspec.structs.replace(job, paused_at=self.at, paused_by=self.by)
            state.put_job(job)
        if self.paused:
            set_pause_details(state, job.id, self.until, self.note)
        return Outcome(job, rows=tuple(apply_job_pause(state, job, self)))

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        action = "job.pause" if self.paused else "job.resume"
        return job_audit(state, self.job_id, action, audit_detail(self.until, self.note))

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return [job_event(outcome.value, "saved")]


class DeleteJob(Command[Job], frozen=True, kw_only=True, tag="DeleteJob"):
    """Delete a job and skip its queued runs. With `kill`, also kill its running ones."""

    job_id: str
    kill: bool = False
    expect_version: int | None = None
    suspends: tuple[str, ...] = ()
    """IDs of downstream jobs whose dependencies are suspended instead of preventing the deletion."""
    override: str = ""
    """The reason for deleting a job that a source manages."""
    deletion: str = ""
    """The ID of a bulk deletion, which can take several commands."""

    def apply(self, state: ClusterState) -> Outcome[Job]:
        return self.check(state) or self.check_times(state) or self.store(state)

    def check_version(self, state: ClusterState) -> Outcome[Never] | None:
        job = state.jobs.get(self.job_id)
        if job is None:
            return refuse("not_found", "no such job")
        if self.expect_version is not None and job.version != self.expect_version:
            return refuse("version", f"the job is at version {job.version}")
        return None

    def check(self, state: ClusterState) -> Outcome[Never] | None:
        """See `PutJob.check`."""
        if refusal := self.check_version(state) or refuse_during_handover(state, self.job_id):
            return refusal
        job = state.jobs[self.job_id]
        if refusal := refuse_managed(state, job, None, self.by, self.override):
            return refusal
        suspends = frozenset(self.suspends)
        if jobs := downstream_clause(state, job, suspends):
            return refuse("conflict", f"{jobs}; edit or delete the downstream jobs first")
        return None

    def check_times(self, state: ClusterState) -> Outcome[Never] | None:
        if is_due(state.jobs[self.job_id], self.at):
            return refuse(
                "behind",
                "the job cannot be changed while the scheduler is processing a run that is due; try again in a moment",
            )
        return None

    def store(self, state: ClusterState) -> Outcome[Job]:
        """See `PutJob.store`."""
        job = state.jobs[self.job_id]
        rows = skip_pending(state, state.runs_of_job(job.id), Reason.DELETED, self)
        if self.kill:
            rows += kill_runs_of_deleted(state, job, self)
        suspended = suspend_downstream(state, job, frozenset(self.suspends))
        last = state.jobs[job.id]  # skipping a run can set `next_due`
        keep_deleted(state, last, suspended, self, self.deletion)
        state.remove_job(last)
        track_deletion(state, job, self, self.override)
        if job.id not in state.deleted_jobs:
            forget_job(state, job.id)
        prune_used_files(state)
        forget_results(state, job.id)
        state.addresses.pop(job.id, None)
        return Outcome(job, rows=tuple(rows))

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        if not isinstance(outcome.value, Job):
            return job_audit(state, self.job_id, "job.delete")
        detail = _with_override("also kills" if self.kill else "", self.override)
        return AuditText("job.delete", f"job:{outcome.value.name}", detail, self.job_id)

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return [job_event(outcome.value, "deleted")]


def _with_override(detail: str, reason: str) -> str:
    return "; ".join(filter(None, (detail, reason and f"override: {reason}")))


def _describe_changes(before: JobSpec, after: JobSpec) -> str:
    """Describe the changed fields, with values if not sensitive and digests for scripts."""
    parts = []
    for field in JobSpec.__struct_fields__:
        old = getattr(before, field)
        new = getattr(after, field)
        if old == new:
            continue
        if field == "container":
            parts += [f"{name} {was} → {now}" for name, was, now in container_changes(old, new)]
            continue
        if field == "script":
            old, new = (script_digest(text) for text in (old, new))
        elif field not in _AUDITED_VALUES:
            parts.append(field)
            continue
        parts.append(f"{field} {_describe_value(old)} → {_describe_value(new)}")
    return "; ".join(parts)


def _describe_value(value: object) -> str:
    if isinstance(value, tuple):
        return ", ".join(map(str, value)) or "(none)"
    return "(none)" if value is None or value == "" else shorten(str(value))
