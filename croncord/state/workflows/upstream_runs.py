# Replicated state: CONTRIBUTING.md says how to change it.
"""Finds a workflow step's upstream runs and the run that caused it."""

from collections.abc import Callable

from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run

FindRun = Callable[[str], Run | None]


def upstream_ids(run: Run) -> tuple[str, ...]:
    """Return the IDs of the runs whose outputs and artifacts a run gets."""
    members = run.upstream_members
    return (*(it for it in _direct_ids(run) if it not in members), *members)


def _direct_ids(run: Run) -> tuple[str, ...]:
    return run.joined or ((run.upstream,) if run.upstream else ())


def cause_chain(run: Run, find: FindRun) -> list[Run]:
    """Return the path from a direct upstream run to the run that caused this one, which is last.

    The path starts at the first upstream run that failed, or else at the one that ended last. It
    continues through runs that were skipped because their own upstream run failed.
    """
    direct = filter(None, map(find, _direct_ids(run)))
    cause = next(filter(_has_failed, direct), None) or (run.upstream and find(run.upstream))
    chain: list[Run] = []
    while cause:
        chain.append(cause)
        is_passed_on = cause.reason is Reason.DEPENDENCY_FAILED and cause.upstream
        cause = find(cause.upstream) if is_passed_on else None
    return chain


def _has_failed(run: Run) -> bool:
    is_passed_on = run.reason is Reason.DEPENDENCY_FAILED
    return is_passed_on or run.state not in (RunState.SUCCEEDED, RunState.SKIPPED)
