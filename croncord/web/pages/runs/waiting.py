"""The waiting and held runs that the overview lists."""

from collections.abc import Iterable
from typing import Final

from croncord.domain.runs.record import Run
from croncord.operations.runs import RunView
from croncord.service import Caller, Services
from croncord.service.auth.redaction import redact_run
from croncord.service.auth.visibility import sees_job_id
from croncord.service.runs.views import run_view

_SHOWN: Final = 5


def waiting_runs(services: Services, caller: Caller, active: Iterable[Run]) -> list[RunView]:
    """Return one run of each of the oldest triggers."""
    state = services.replica.state
    stopped = (run for run in active if run.is_waiting or run.is_held)
    waiting = [run for run in stopped if sees_job_id(state, caller, run.job_id)]
    triggers = {(run.nominal_time, run.job, run.flow_id): run for run in waiting}
    shown = (
        redact_run(state, services.run_history, caller, triggers[key])
        for key in sorted(triggers)[:_SHOWN]
    )
    return [run_view(run) for run in shown]
