"""The page of run states, reasons, triggers and job states. Their meanings are their docstrings."""

from enum import StrEnum
from typing import Final

from croncord.domain.reasons import REASONS
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.status import STATUSES
from croncord.service.jobs.listing import JOB_STATES
from docs.generate.docstrings import describe
from docs.generate.markdown import Page, code, codes, require_all, see, table

STATES: Final = """
Every scheduled run gets exactly one run record. A run is active while it is `pending` or `running`, and finishes in one
of the other states.
"""
ABOUT_REASONS: Final = """
A reason names the rule or fault that caused a run's state. `croncord job why NAME` explains it for a particular run.
"""
JOBS: Final = """
While a job is not paused and has no active run, it has the [state of its newest runs](runs.md#job-state).
"""
_JOB_STATES: Final = {
    "paused": "The job is paused.",
    "running": "A run of the job is running.",
    "waiting": "A run of the job is queued, or the job has not run yet.",
}


def page() -> Page:
    require_all(Reason, REASONS, "croncord/domain/reasons.py")
    require_all(JOB_STATES, [*_JOB_STATES, *RunState], "docs/generate/states.py")
    # Only the first row with a name gets it as its anchor, and run pages link to the reasons.
    return [
        "# States and reasons",
        "## Run states",
        STATES,
        table(("State", "Meaning"), map(_row, RunState)),
        "## Reasons",
        ABOUT_REASONS,
        table(("Reason", "State", "Meaning", "What to do"), map(_reason_row, sorted(Reason))),
        "## Triggers",
        table(("Trigger", "What created the run"), map(_row, Trigger)),
        "## Job states",
        table(("State", "Meaning"), ([code(it), about] for it, about in _JOB_STATES.items())),
        JOBS,
    ]


def _row(member: StrEnum) -> list[str]:
    return [code(member), describe(type(member), member.name)]


def _reason_row(reason: Reason) -> list[str]:
    info = REASONS[reason]
    states, advice, guide = info.states, info.advice, info.guide
    with_own_status = [state for state, it in STATUSES if it == reason]
    require_all([*states, *with_own_status], states, f"the states of {reason}")
    assert advice or guide, f"{reason} needs advice or a guide"
    name, meaning = _row(reason)
    return [name, codes(states) or "only in `job why`", meaning, see(advice, guide)]
