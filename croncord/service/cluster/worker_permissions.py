"""Worker authorization: a worker may act only on itself and its assigned attempts."""

from contextlib import suppress
from datetime import datetime
from typing import Final

import msgspec

from croncord.domain.delegation import Delegation, Entry
from croncord.domain.runs.business_date import date_for_command
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import FILES_FROM
from croncord.errors import Forbidden, Malformed
from croncord.protocol.ports import LogKey
from croncord.protocol.vitals import Vitals
from croncord.service.cluster.worker_values import (
    bounded_node,
    bounded_result,
    bounded_vitals,
    past_instant,
)
from croncord.state.cluster.nodes import PutNode, RemoveNode
from croncord.state.cluster.worker_orders import is_worker
from croncord.state.command import Command
from croncord.state.delegations.reports import JobReport, ReportRuns
from croncord.state.delegations.versions import delegated_version
from croncord.state.runs.claims import ClaimRuns
from croncord.state.runs.kills import ReportKill
from croncord.state.runs.reconnecting import ReconnectRuns
from croncord.state.runs.results import FinishRuns
from croncord.state.state import ClusterState
from croncord.state.waiting.file_conditions import ReportFiles
from croncord.state.waiting.lost_files import ReportChangedFiles
from croncord.state.workflows.upstream_runs import FindRun, upstream_ids

RUNS_MAX: Final = 1000
"""Maximum runs per command. An agent sends at most half as many."""


def own_command(command: Command, name: str, disk: str, now: datetime) -> Command:
    """Return a worker's command with the author and time set by the member.

    Raises Forbidden unless the command is about that worker, or Malformed if it is too large.
    """
    match command:
        case PutNode(node=node):
            is_own = node.name == name and is_worker(node) and node.disk == disk
            is_own = is_own and not (node.http or node.raft or node.joining)
        case ClaimRuns() | ReconnectRuns() | FinishRuns() | ReportKill():
            is_own = command.node == name
        case ReportFiles() | ReportChangedFiles() | ReportRuns():
            is_own = command.node == name
        case RemoveNode():
            is_own = command.name == name and command.deregisters and not command.revokes_token
        case _:
            is_own = False
    if not is_own:
        raise Forbidden(
            f"worker {name} is not allowed to submit the command {type(command).__name__}"
        )
    return msgspec.structs.replace(
        _bounded(command, now), at=now, by=f"node:{name}", address="", admin_token_of=""
    )


def _bounded(command: Command, now: datetime) -> Command:
    match command:
        case ClaimRuns(claims=runs) | ReconnectRuns(claims=runs) if len(runs) > RUNS_MAX:
            raise Malformed(f"a worker may claim at most {RUNS_MAX} runs at once")
        case FinishRuns():
            if len(command.results) > RUNS_MAX:
                raise Malformed(f"a worker may report at most {RUNS_MAX} results at once")
            results = tuple(bounded_result(it, now) for it in command.results)
            return msgspec.structs.replace(command, results=results)
        case ReportRuns() if sum(map(_size, command.reports)) > 2 * RUNS_MAX:
            raise Malformed(f"a worker may report at most {RUNS_MAX} scheduled times at once")
        case ReportKill():
            signalled_at = past_instant(command.signalled_at, now)
            return msgspec.structs.replace(command, signalled_at=signalled_at)
        case PutNode():
            return msgspec.structs.replace(command, node=bounded_node(command.node, now))
    return command


def _size(report: JobReport) -> int:
    return 1 + max(len(report.entries), len(report.ended))


def own_reports(command: ReportRuns, state: ClusterState) -> ReportRuns:
    """Return the reports about the worker's delegations, with only what those let it choose.

    The state must be at least as new as the worker's orders.
    """
    reports = []
    for report in command.reports:
        owner = state.delegations.of_node(command.node).get(report.job_id)
        if owner is not None and owner.terms.id == report.delegation:
            entries = tuple(_own_entry(it, owner, state) for it in report.entries)
            reports.append(msgspec.structs.replace(report, entries=entries))
    return msgspec.structs.replace(command, reports=tuple(reports))


def _own_entry(entry: Entry, owner: Delegation, state: ClusterState) -> Entry:
    job = delegated_version(state, owner, entry.job_version)
    if job is None:
        return entry
    day = entry.business_date
    if entry.action == "returned":  # another node may run it, so the worker must not pick its date
        with suppress(OverflowError):  # a time that is too far off to be recorded
            day = date_for_command(job.spec, entry.time)
    return msgspec.structs.replace(entry, job_version=job.version, business_date=day)


def own_vitals(vitals: Vitals, state: ClusterState, name: str, now: datetime) -> Vitals:
    """Return a worker's status report without claims about others. Raises Forbidden."""
    if vitals.name != name:
        raise Forbidden(f"worker {name} is not allowed to report status for {vitals.name[:128]}")
    own = {run.id for run in state.runs_of_node(name)}
    vitals = msgspec.structs.replace(
        vitals,
        progress={run_id: done for run_id, done in vitals.progress.items() if run_id in own},
        script_seconds={key: it for key, it in vitals.script_seconds.items() if key in own},
        applied_index=0,
        checks=(),
        problems={},
        backup_at=None,
        keeps_backups=None,
        workers=(),
    )
    return bounded_vitals(vitals, now)


def may_write(state: ClusterState, name: str, key: LogKey, ended_run: FindRun) -> bool:
    """Whether these are the logs or artifacts of an attempt that the worker has not reported yet."""
    run = state.run(key.run_id) or ended_run(key.run_id)
    number = key.attempt - FILES_FROM if key.attempt > FILES_FROM else key.attempt
    if run is None:
        return False
    if number == run.attempt:
        return run.node == name and (run.is_open or run.state is RunState.LOST)
    return any(
        (it.number, it.node, it.state) == (number, name, RunState.LOST) for it in run.attempts
    )


def may_read(state: ClusterState, name: str, key: LogKey, ended_run: FindRun) -> bool:
    """Whether these are input files or upstream artifacts of a run that is assigned to the worker."""
    runs = state.runs_of_node(name)
    if key == LogKey(key.run_id, 0).files:
        return any(run.given is not None and run.given.run == key.run_id for run in runs)
    upstream = state.run(key.run_id) or ended_run(key.run_id)
    if upstream is None or key != LogKey(upstream.id, upstream.attempt).files:
        return False
    return any(upstream.id in upstream_ids(run) for run in runs)
