"""The job list's menu of states. Each job counts once, so the counts add up."""

from collections.abc import Collection
from typing import Final, NamedTuple

from croncord.domain.runs.status_style import WORST_FIRST, look
from croncord.operations.jobs import JobPage
from croncord.service.jobs.attention import OVERRIDING_STATES
from croncord.service.jobs.listing import JOB_STATES
from croncord.service.problems.kinds import JOB_STATE_KINDS, KINDS

_STATES: Final = tuple(it for it in WORST_FIRST if it in JOB_STATES)
_ORDER: Final = (
    *(it for it in _STATES if it in OVERRIDING_STATES),
    *JOB_STATE_KINDS,
    *(it for it in _STATES if it not in OVERRIDING_STATES),
)


class StateEntry(NamedTuple):
    state: str
    label: str
    jobs: int
    jobs_above: int
    """The jobs with this problem that count for an earlier entry, such as late ones that failed."""
    is_chosen: bool


class StateMenu(NamedTuple):
    label: str
    """The text of the button: `All 18` or `Failed 4`."""
    jobs: int
    entries: list[StateEntry]


def state_menu(page: JobPage, chosen: Collection[str]) -> StateMenu:
    """Return the menu for a page from `list_for_people`."""
    entries = []
    for state in _ORDER:
        jobs = page.states.get(state, 0)
        above = page.problems.get(state, jobs) - jobs
        if jobs or above or state in chosen:
            entries.append(StateEntry(state, _label(state), jobs, above, state in chosen))
    labels = [it.label for it in entries if it.is_chosen] or ["All"]
    label = labels[0] if len(labels) == 1 else f"{len(labels)} states:"
    return StateMenu(f"{label} {page.total:,}", sum(page.states.values()), entries)


def _label(state: str) -> str:
    if state in JOB_STATE_KINDS:
        return KINDS[state].label
    return "Queued or not run yet" if state == "waiting" else look(state).word
