# Replicated state: CONTRIBUTING.md says how to change it.
"""Handlers for pings, with which external jobs report their runs."""

import msgspec

from croncord.domain.lifecycle import RunState, Trigger
from croncord.domain.run import run_id
from croncord.state.commands import ReportRun
from croncord.state.endings import end_run
from croncord.state.job_addresses_apply import use_job_address
from croncord.state.starting import new_run
from croncord.state.state import ClusterState, Outcome, refuse


def report_run(state: ClusterState, command: ReportRun) -> Outcome:
    """Remember the beginning of a run elsewhere; file its row at the end."""
    job = state.jobs.get(command.job_id)
    known = state.addresses.get(command.job_id, ())
    address = next((it for it in known if it.id == command.address_id), None)
    if job is None or address is None:
        return refuse("not_found", "the ping URL was revoked", before="the address was withdrawn")
    at, is_start = command.at, command.event == "start"
    use_job_address(state, job.id, address.id, used_at=at, begun_at=at if is_start else None)
    if is_start:
        return Outcome()
    begun_at = min(address.begun_at or at, at)
    run = new_run(
        job,
        command,
        run_id=run_id(job.id, begun_at, f"elsewhere:{address.id}"),
        nominal_time=begun_at,
        trigger=Trigger.ELSEWHERE,
    )
    if state.has_row(job.id, run.id):
        return Outcome()
    row = msgspec.structs.replace(
        run,
        state=RunState.SUCCEEDED if command.event == "success" else RunState.FAILED,
        by=command.by,
        locks=(),
        due_at=begun_at,
        started_at=address.begun_at and begun_at,
        finished_at=at,
        ended_by=command.by,
        exit_code=command.exit_code,
    )
    return Outcome(row, rows=tuple(end_run(state, row, command)))
