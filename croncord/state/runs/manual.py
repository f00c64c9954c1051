# Replicated state: CONTRIBUTING.md says how to change it.
"""Runs that a user or a webhook requests."""

import json
from collections.abc import Iterable
from datetime import date
from typing import Final, Never

import msgspec

from croncord.domain.model import Instant, Job
from croncord.domain.runs.gates import QUEUE_MAX, gates_of, outside_dates, stopping_pause
from croncord.domain.runs.lifecycle import Reason, Trigger
from croncord.domain.runs.record import GivenSecret, InputFiles, Run
from croncord.domain.runs.wait import WAITING_MAX
from croncord.state.audit import job_audit
from croncord.state.auth.accounts import find_account, has_expired
from croncord.state.command import AuditText, Command
from croncord.state.groups.members import NO_LIST
from croncord.state.runs.approval_rules import as_requested
from croncord.state.runs.endings import store_runs
from croncord.state.runs.starting import (
    APPROVALS_MAX,
    admit,
    as_later,
    is_approval_limit_reached,
    is_delayed_limit_reached,
    is_queue_full,
    new_run,
    refuse_start,
    size_error,
)
from croncord.state.state import ClusterState, Outcome, refuse
from croncord.state.waiting.progress import is_wait_limit_reached, with_wait, with_wait_ended
from croncord.state.webhooks import use_job_address
from croncord.state.workflows.inheritance import as_first_step, with_values_from
from croncord.text.timestamps import iso_utc

_AUDITED_CHARACTERS_MAX: Final = 200


class TriggerRun(Command[Run | str], frozen=True, kw_only=True, tag="TriggerRun"):
    """Request a manual run. A repeated run ID or idempotency key returns the first run."""

    job_id: str
    run_id: str
    environment: dict[str, str] = {}  # noqa: RUF012  # a struct: each gets a copy
    node: str = ""
    idempotency_key: str = ""
    fire_dependents: bool = True
    secrets: tuple[GivenSecret, ...] = ()
    address_id: str = ""
    """ID of the webhook that triggered the run."""
    run_at: Instant | None = None
    """Requested start time of a delayed run."""
    given: InputFiles | None = None
    request_digest: str = ""
    """Identifies the request: a known idempotency key with another digest is refused."""
    business_date: date | None = None
    is_date_given: bool = False
    is_released: bool = False
    """Do not wait for the job's `wait_for` conditions."""

    def apply(self, state: ClusterState) -> Outcome[Run | str]:
        """Queue a run for the scheduler to place, or one per node for an every-node job.

        The value is the first of them. A known idempotency key returns its original run.
        """
        job = state.jobs.get(self.job_id)
        if job is None:
            return refuse("not_found", "no such job")
        through = self.address_id
        if through and not use_job_address(state, job.id, through, used_at=self.at):
            return refuse("not_found", "the webhook was revoked")
        key = f"{self.job_id}/{self.idempotency_key}"
        if (repeated := _repeated(state, self, key)) is not None:
            return repeated
        webhook = next((it for it in state.addresses.get(job.id, ()) if it.id == through), None)
        requested_by = webhook.created_by if webhook else self.by
        run = new_run(job, self, run_id=self.run_id, nominal_time=self.at, trigger=Trigger.MANUAL)
        run = msgspec.structs.replace(
            run,
            by=self.by,
            environment={**run.environment, **self.environment},
            secrets=self.secrets,
            given=self.given,
            target=self.node,
            business_date=self.business_date,
            is_date_given=self.is_date_given,
            fire_dependents=self.fire_dependents,
            respects_pauses=webhook is not None and webhook.respect_pauses,
        )
        if self.run_at is not None and self.run_at > self.at:
            run = as_later(run, self.run_at, self.environment)
        if self.is_released:
            run = with_wait_ended(with_wait(state, job, run), "released", self.at, self.by)
        if refusal := refuse_start(job.spec) or refuse_request(state, job, run):
            return refusal
        run = as_first_step(state, job, run, self.environment)
        run = as_requested(state, with_values_from(state, run, requested_by), requested_by)
        runs = admit(state, job, run, requested_by)
        rows = store_runs(state, runs, self)
        if self.idempotency_key:
            state.remember_key(key, run.id, self.request_digest)
        return Outcome(runs[0], rows=tuple(rows))

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        parts = [f"run {self.run_id}", f"on {self.node}" if self.node else ""]
        parts.append(f"at {iso_utc(self.run_at)}" if self.run_at else "")
        if self.business_date not in (None, (self.run_at or self.at).date()):
            parts.append(f"for {self.business_date}")
        parts.append("without wait_for" if self.is_released else "")
        inputs = describe_inputs(state, self.job_id, self.environment, self.secrets, self.given)
        parts.append(inputs)
        return job_audit(state, self.job_id, "job.run", "; ".join(filter(None, parts)))

    def affected_run_ids(self) -> Iterable[str]:
        return [self.run_id]

    def created_runs(self, state: ClusterState) -> Iterable[Run]:
        return (run for run in state.runs_of_job(self.job_id) if run.decided_at == self.at)


def _repeated(state: ClusterState, command: TriggerRun, key: str) -> Outcome[Run | str] | None:
    """Return the answer to a request whose run id or idempotency key is already known."""
    first = state.keys.get(key) if command.idempotency_key else None
    digest = state.request_digests.get(key) if first else None
    if digest and command.request_digest and digest != command.request_digest:
        return refuse("invalid", "was already used for a different request", "idempotency_key")
    known = state.run(first or command.run_id) or first
    return None if known is None else Outcome(known)


def refuse_request(
    state: ClusterState, job: Job, run: Run, *, has_list: bool = False
) -> Outcome[Never] | None:
    """Reject a request whose run could not start, so that the caller gets the error."""
    if run.is_later and is_delayed_limit_reached(state, job):
        return refuse(
            "conflict", "the job has too many runs queued for a later time; cancel some first"
        )
    if run.is_later and has_expired(find_account(state, run.by), run.due_at):
        return refuse(
            "conflict",
            f"{run.by} expires before the run is due; use a token that is still valid then",
        )
    lacks_list = job.spec.for_each.from_job and not (has_list or run.group)
    if problem := NO_LIST if lacks_list else limit_reached(state, job, run):
        return refuse("conflict", problem)
    gates = gates_of(run)
    if pause := stopping_pause(gates, job, is_cluster_paused=state.paused):
        paused = "job" if pause is Reason.PAUSED else "cluster"
        return refuse(
            "conflict", f"the {paused} is paused; send the request again after it resumes"
        )
    if gates.calendar != "ignored" and (cause := outside_dates(job, run.decided_at)):
        return refuse("conflict", cause)
    return None


def limit_reached(state: ClusterState, job: Job, run: Run) -> str:
    if is_queue_full(state, job):
        return f"the job already has {QUEUE_MAX} queued or running runs; wait, or cancel some first"
    if is_wait_limit_reached(state, job):
        return f"the job already has {WAITING_MAX} waiting runs; release or cancel some first"
    if not (run.group or run.is_later) and (problem := size_error(state, job, 1)):
        return problem
    if is_approval_limit_reached(state, job, run, run.by):
        return (
            f"{run.by} already has {APPROVALS_MAX} runs of the job waiting for approval; "
            "have them approved or rejected, or cancel some first"
        )
    return ""


def describe_inputs(
    state: ClusterState,
    job_id: str,
    values: dict[str, str],
    secrets: tuple[GivenSecret, ...],
    given: InputFiles | None,
) -> str:
    """Describe a run's inputs for the audit log, with values only for non-secret parameters.

    An undeclared variable may hold a secret.
    """
    job = state.jobs.get(job_id)
    public = {it.name for it in job.spec.parameters if it.kind != "secret"} if job else set()
    inputs = {name: f"{name}={_quoted(values[name])}" for name in values if name in public}
    inputs |= {secret.name: f"{secret.name} (secret)" for secret in secrets}
    files = given.names if given else {}
    inputs |= {name: f"{name}=file {_quoted(file)}" for name, file in files.items()}
    listed = [*(inputs[name] for name in sorted(inputs)), *sorted(values.keys() - inputs.keys())]
    return f"with {', '.join(listed)}" if listed else ""


def _quoted(value: str) -> str:
    """Quote and truncate one value, so that it cannot forge or displace another."""
    shown = value[:_AUDITED_CHARACTERS_MAX]
    while len(quoted := json.dumps(shown, ensure_ascii=False)) > _AUDITED_CHARACTERS_MAX + len(
        '""'
    ):
        shown = shown[: len(shown) * 3 // 4]  # escapes made it longer
    return quoted if shown == value else f"{quoted}… ({len(value)} characters)"
