"""The progress of a run group, for the run page and the job page."""

from typing import Final, NamedTuple

from croncord.domain.runs.group_verdict import tally_of
from croncord.domain.runs.outcome import GroupOutcome, group_outcome, member_order
from croncord.domain.runs.status import shown_state
from croncord.operations.runs import RunView
from croncord.service.runs.views import run_view

_FIRST_PAGE: Final = 10
_LATER_PAGES: Final = 50


class GroupProgress(NamedTuple):
    state: str
    counts: str
    canaries: str
    finished: int
    size: int
    members: list[RunView]
    """One page of them, failures first."""
    offset: int


def group_progress(outcome: GroupOutcome, group: str, start: str = "") -> GroupProgress | None:
    """Return None if the outcome has no such group. `start` is the offset from the URL."""
    runs = sorted((it for it in outcome.runs if group and it.group == group), key=member_order)
    if not runs:
        return None
    if len(runs) < len(outcome.runs):
        outcome = group_outcome(runs)
    offset = min(int(start[:9]), len(runs) - 1) if start.isdecimal() else 0
    canaries = [run for run in runs if run.turn and run.turn.is_canary]
    return GroupProgress(
        state=shown_state(outcome.status, outcome.run.reason),
        counts=outcome.counts,
        canaries=tally_of(it for it in canaries if not it.is_open).text
        or ("not finished yet" if canaries else ""),
        finished=sum(not run.is_open for run in runs),
        size=len(runs),
        members=[*map(run_view, runs[offset:][: _LATER_PAGES if offset else _FIRST_PAGE])],
        offset=offset,
    )
