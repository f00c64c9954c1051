"""Whether a business date is worth showing. Every run has one, but few jobs use it."""

from croncord.domain.model import BusinessDays, JobSpec
from croncord.domain.runs.business_date import date_for_command
from croncord.domain.runs.record import Run
from croncord.state.state import ClusterState


def job_uses_dates(state: ClusterState, spec: JobSpec) -> bool:
    return (
        bool(spec.wait_for)
        or state.has_waiters(spec.name)
        or spec.business_days != BusinessDays()
        or spec.day_starts_at != "00:00"
        or spec.recovery == "same_date"
        or "CRONCORD_BUSINESS_DATE" in spec.script
    )


def run_uses_date(state: ClusterState, run: Run) -> bool:
    if run.business_date is None:
        return False
    if run.is_date_given or run.backfill or run.inherited.is_backfill:
        return True
    job = state.jobs.get(run.job_id)
    if job is None:
        return False
    is_inherited = run.business_date != date_for_command(job.spec, run.nominal_time)
    return is_inherited or job_uses_dates(state, job.spec)
