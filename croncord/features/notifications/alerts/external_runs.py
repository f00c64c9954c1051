"""Finds external runs that reported their start and are overdue."""

from collections.abc import Iterator
from datetime import datetime

from croncord.domain.model import JobSpec
from croncord.domain.notifications.sla_deadline import deadline
from croncord.domain.runs.external import ExternalRuns
from croncord.state.heartbeats import PingUrlCheck, find_ping_url
from croncord.state.state import ClusterState


def ping_url_checks(state: ClusterState, now: datetime) -> Iterator[PingUrlCheck]:
    """Yield the ping URLs for which `CheckExternalRuns` would change something now."""
    for address_id, runs in state.external_runs.items():
        found = find_ping_url(state, runs.job_id, address_id)
        if found is None:
            yield PingUrlCheck(address_id=address_id)
            continue
        spec = found.job.spec
        missed = _missed_deadlines(runs, spec, now)
        if missed or any(
            run.is_timed_out(spec, now) or run.needs_too_long_alert(spec, now)
            for run in runs.active
        ):
            yield PingUrlCheck(address_id=address_id, deadlines=missed)


def _missed_deadlines(runs: ExternalRuns, spec: JobSpec, now: datetime) -> dict[str, datetime]:
    return {
        run.id: at
        for run in runs.active
        if spec.must_end_by
        and not run.alerted_deadline
        and (at := deadline(spec.must_end_by, spec.timezone, run.started_at)) <= now
    }
