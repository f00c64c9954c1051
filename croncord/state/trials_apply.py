# Replicated state: CONTRIBUTING.md says how to change it.
"""Command handler for test runs, which run an unsaved definition once.

The definition is stored as a version without a job while the run is active. The run is therefore
placed, claimed and started like any other, but its result has no consequences, since those require
a job.
"""

import msgspec

from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import Trigger
from croncord.state.jobs_apply import secret_reference_error
from croncord.state.starting import new_run
from croncord.state.state import ClusterState, Outcome, refuse
from croncord.state.trial_commands import TryJob


def try_job(state: ClusterState, command: TryJob) -> Outcome:
    job_id = command.job_id
    if job_id in state.jobs or job_id in state.versions or state.run(command.run_id) is not None:
        return refuse("conflict", "a job or a run has that id")
    if error := secret_reference_error(state, command.spec):
        return refuse("invalid", error, "secrets")
    job = Job(
        id=job_id,
        version=1,
        spec=command.spec,
        created_at=command.at,
        updated_at=command.at,
        updated_by=command.by,
        anchor=command.at,
        next_due=None,
        rights=command.rights,
    )
    run = new_run(
        job, command, run_id=command.run_id, nominal_time=command.at, trigger=Trigger.TRIAL
    )
    run = msgspec.structs.replace(run, by=command.by, fire_dependents=False)
    state.put_run(run)
    state.put_version(job)
    return Outcome(run)
