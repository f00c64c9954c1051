"""The title and the second line of a row of the problem list."""

from collections.abc import Sequence
from types import MappingProxyType
from typing import Final

from croncord.domain.jobs.failures import describe_failures, worst_failure
from croncord.domain.reasons import reason_words
from croncord.domain.runs.status import state_words
from croncord.operations.failures import FailureView
from croncord.service.problems.failure_index import CurrentFailure
from croncord.service.problems.grouping import ProblemRow
from croncord.service.problems.problem import Problem
from croncord.state.port import ReplicaStatus
from croncord.state.state import ClusterState
from croncord.text.format import series
from croncord.web.format import exit_words, sentence

_NAMED_MAX: Final = 3
_VERBS: Final = MappingProxyType(
    {
        "lost": ("was lost", "were lost"),
        "missed": ("did not start", "did not start"),
        "skipped": ("was skipped", "were skipped"),
        "killed": ("was killed", "were killed"),
    }
)
"""For one job and for several. Other states are verbs already."""


def list_names(names: Sequence[str]) -> str:
    """Return "a, b and c", or "a, b and 7 more"."""
    if len(names) > _NAMED_MAX:
        names = [*names[: _NAMED_MAX - 1], f"{len(names) - _NAMED_MAX + 1:,} more"]
    return series(names)


def row_name(row: ProblemRow) -> str:
    return row.lead.name if row.lead else list_names(row.job_names)


def failure_title(failures: Sequence[CurrentFailure], names: Sequence[str]) -> str:
    if len(names) > 1:
        state = failures[0].run.state
        verb = _VERBS[state][1] if state in _VERBS else state_words(state, None)
        return f"{list_names(names)} {verb}"
    entries = [it.entry for it in failures]
    if any(it.silence for it in entries):
        return f"{names[0]} has no result"
    summary = describe_failures(entries)
    state = worst_failure(entries).run.state
    if state in _VERBS:
        summary = summary.replace(state, _VERBS[state][0], 1)
    return f"{names[0]} {summary}"


def failure_line(failure: FailureView) -> str:
    """Say why it failed, for a failure without an error message."""
    if failure.detail and failure.state == "lost":  # it can begin with a node's name
        return failure.detail
    if failure.detail:
        return sentence(failure.detail)
    if not failure.exit_code:
        return sentence(reason_words(failure.reason))
    meaning = exit_words(failure.exit_code)
    return f"Exit code {failure.exit_code}{f' – {meaning}' if meaning else ''}"


def problem_text(problem: Problem) -> tuple[str, str]:
    """Return the title and the second line."""
    name = problem.name if problem.job_id else problem.name[:1].upper() + problem.name[1:]
    if problem.kind == "auto_pause":
        return f"{name} was paused after too many failures", "It does not run until it is resumed."
    if problem.kind == "late":
        return f"{name} is late", sentence(problem.summary.partition(": ")[2])
    return f"{name} {problem.summary}", problem.detail


def outage_line(row: ProblemRow, state: ClusterState, status: ReplicaStatus) -> str:
    """Say what it means that a node is down."""
    affected = row.job_names
    parts = [f"This affects {list_names(affected)}."] if affected else []
    if not status.has_quorum:
        return " ".join(parts)
    up = sorted(
        it.name for it in state.nodes.values() if it.up and it.runs_jobs and not it.draining
    )
    if up and not state.paused:
        parts.append(f"{'Other jobs' if affected else 'Jobs'} continue on {list_names(up)}.")
    voters_up = sum(it in state.nodes and state.nodes[it].up for it in status.members)
    if voters_up < len(status.members) and voters_up == len(status.members) // 2 + 1:
        parts.append("Another node failure would stop scheduling.")
    return " ".join(parts)
