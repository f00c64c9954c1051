# Replicated state: CONTRIBUTING.md says how to change it.
"""Test runs, which run an unsaved job definition once."""

from datetime import date

import msgspec

from croncord.domain.model import Job, JobRights, JobSpec
from croncord.domain.runs.lifecycle import Trigger
from croncord.domain.runs.record import Run
from croncord.state.audit import code_text
from croncord.state.command import AuditText, Command
from croncord.state.jobs import secret_reference_error
from croncord.state.runs.starting import new_run, refuse_start
from croncord.state.state import ClusterState, Outcome, refuse


class TryJob(Command[Run], frozen=True, kw_only=True, tag="TryJob"):
    """Request a test run. `job_id` is a new ID that no saved job ever has."""

    job_id: str
    run_id: str
    spec: JobSpec
    rights: JobRights = JobRights()
    business_date: date | None = None

    def apply(self, state: ClusterState) -> Outcome[Run]:
        job_id = self.job_id
        if job_id in state.jobs or job_id in state.versions or state.run(self.run_id) is not None:
            return refuse("conflict", "a job or a run has that id")
        if refusal := refuse_start(self.spec):
            return refusal
        if error := secret_reference_error(state, self.spec):
            return refuse("invalid", error, "secrets")
        job = Job(
            id=job_id,
            version=1,
            spec=self.spec,
            created_at=self.at,
            updated_at=self.at,
            updated_by=self.by,
            anchor=self.at,
            next_due=None,
            rights=self.rights,
        )
        run = new_run(job, self, run_id=self.run_id, nominal_time=self.at, trigger=Trigger.TRIAL)
        run = msgspec.structs.replace(
            run, by=self.by, fire_dependents=False, business_date=self.business_date
        )
        run = msgspec.structs.replace(run, item=next(iter(self.spec.for_each.items), ""))
        state.put_run(run)
        state.put_version(job)
        return Outcome(run)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        detail = f"run {self.run_id}; {code_text(self.spec)}; {_describe_access(self.spec)}"
        return AuditText("job.try", f"job:{self.spec.name}", detail, self.job_id)


def _describe_access(spec: JobSpec) -> str:
    """Describe what a test run can access: its user, secrets and nodes."""
    labels = (f"{key}={value}" for key, value in sorted(spec.target.labels.items()))
    return (
        f"as {f'user {spec.user}' if spec.user else 'the daemon user'}; "
        f"secrets {', '.join(spec.secrets) or '(none)'}; "
        f"on {', '.join((*spec.target.nodes, *labels)) or 'any node'}"
    )
