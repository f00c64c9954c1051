# Replicated state: CONTRIBUTING.md says how to change it.
"""One alert for a series of scheduled runs that get no node."""

from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from typing import Final

from msgspec.structs import replace

from croncord.domain.notifications.model import AlertState
from croncord.domain.runs.deferral import is_scheduled
from croncord.domain.runs.lifecycle import WITHOUT_NODE, RunState
from croncord.domain.runs.record import Run

SERIES_GAP: Final = timedelta(hours=1)
"""Runs that are further apart each cause an alert, so a daily job reports every day that it misses."""


def with_unreported(alert_state: AlertState, run: Run, at: datetime) -> AlertState:
    last = alert_state.last_unreported if alert_state.trouble else None
    if run.is_unreported:
        last = at
    return replace(alert_state, last_unreported=last)


def repeats_miss(run: Run, alert_state: AlertState, recent: Mapping[str, Sequence[Run]]) -> bool:
    """Whether the job's open alert is about the run before this one, which lacked a node too.

    Missed runs must have the same reason. The same gap applies to the `lost` events of an
    autonomous job whose host is cut off.
    """
    if run.is_unreported and alert_state.trouble and alert_state.last_unreported:
        return run.nominal_time - alert_state.last_unreported <= SERIES_GAP
    if run.late_report:  # counted in one message
        return False
    if run.state is not RunState.MISSED or run.reason not in WITHOUT_NODE or not is_scheduled(run):
        return False
    others = [
        it for it in recent.get(run.job_id, ()) if it.id != run.id and it.target == run.target
    ]
    if not others or "missed" not in alert_state.trouble.values():
        return False
    last = others[-1]
    is_alike = (last.state, last.reason) == (run.state, run.reason) and is_scheduled(last)
    return is_alike and abs(run.nominal_time - last.nominal_time) <= SERIES_GAP
