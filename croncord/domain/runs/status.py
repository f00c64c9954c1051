# Replicated state: CONTRIBUTING.md says how to change it.
"""The table that says what each state and reason of a run means, and what commands derive from it.

Look a run up here instead of testing its state. `croncord.domain.runs.status_style` has the labels
and colors. A change to a released row needs a `Rule`.
"""

from collections.abc import Callable, Collection, Iterable
from types import MappingProxyType
from typing import Final, Literal, NamedTuple, Protocol, TypeVar, get_args

from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run

Result = Literal["failure", "skipped", "success", "nothing", "not_needed", "empty"]
"""`nothing`: it ran and had nothing to do. `not_needed`: it did not run, because of such a run.
Both stop a join. `empty`: it has an empty list or follows one, which does not."""
WITHOUT_WORK: Final = frozenset({"nothing", "not_needed", "empty"})
HAS_RUN: Final = frozenset({"success", "failure", "nothing", "empty"})
"""The results after which a job with the condition `always` starts."""
MemberResult = Literal[
    "failed", "killed", "missed", "stopped", "skipped", "absent", "left", "succeeded", "nothing"
]
RESULTS_WORST_FIRST: Final[tuple[Result, ...]] = get_args(Result)
MEMBER_RESULTS_WORST_FIRST: Final[tuple[MemberResult, ...]] = get_args(MemberResult)


class Status(NamedTuple):
    """One row of the table."""

    shown: str
    """The key of its label and color."""
    rank: int
    """Of several runs, the one with the lowest rank stands for all."""
    dependents: Result
    group: MemberResult
    job: Literal["success", "failure", "dropped", "neutral", "exempt"]
    """In the job's result. `dropped`: not on purpose. `exempt`: only the other nodes count."""
    owed: Literal["always", "if_lost", "if_requested", "still", "never"]
    """When the run opens a failure; see `croncord.domain.jobs.failures.is_owed`. `still`: it opens
    none, but the one that it repeats stays open."""
    alert: Literal["failure", "lost", "missed", "dropped", "stopped", "warning", "none"]
    """The gate table decides about `dropped` and `stopped`: by a pause, a calendar or a date.
    `warning` is also sent to the subscribers of `failure`."""
    deadline: Literal["met", "unmet", "waived", "exempt"]
    """`waived` also withdraws what upstream runs for that time left unmet."""
    date: Literal["counts", "no_work", "ignored", "unapproved"]
    """In the result of its business date, for which other jobs wait."""
    broke: Literal["retried", "unknown", "no"]
    """Whether the script went wrong, which counts toward `pause_after_failures`."""


_S = RunState
_R = Reason
# fmt: off
STATUSES: Final = MappingProxyType[tuple[str, str | None], Status]({
    # A row without a reason applies to all reasons that have no row of their own.
    #                                           shown            rank dependents    group        job        owed            alert      deadline  date          broke
    (_S.RUNNING, None):                  Status("running",       0,   "skipped",    "failed",    "neutral", "never",        "none",    "unmet",  "counts",     "no"),
    (_S.PENDING, None):                  Status("pending",       1,   "skipped",    "failed",    "neutral", "never",        "none",    "unmet",  "counts",     "no"),
    (_S.FAILED, None):                   Status("failed",        2,   "failure",    "failed",    "failure", "always",       "failure", "unmet",  "counts",     "retried"),
    (_S.TIMED_OUT, None):                Status("timed_out",     3,   "failure",    "failed",    "failure", "always",       "failure", "unmet",  "counts",     "retried"),
    (_S.LOST, None):                     Status("lost",          4,   "failure",    "failed",    "failure", "always",       "lost",    "unmet",  "counts",     "unknown"),
    (_S.LOST, _R.UNREPORTED):            Status("lost",          4,   "failure",    "failed",    "failure", "always",       "lost",    "unmet",  "counts",     "no"),
    (_S.KILLED, None):                   Status("killed",        5,   "failure",    "killed",    "neutral", "never",        "none",    "unmet",  "counts",     "no"),
    (_S.KILLED, _R.REPLACED):            Status("killed",        5,   "failure",    "killed",    "dropped", "if_lost",      "dropped", "unmet",  "counts",     "no"),
    (_S.KILLED, _R.DELETED):             Status("killed",        5,   "failure",    "killed",    "neutral", "never",        "none",    "exempt", "counts",     "no"),
    (_S.MISSED, None):                   Status("missed",        6,   "failure",    "missed",    "failure", "always",       "missed",  "unmet",  "counts",     "no"),
    (_S.MISSED, _R.DELETED):             Status("missed",        6,   "failure",    "missed",    "failure", "always",       "missed",  "exempt", "counts",     "no"),
    (_S.SKIPPED, _R.DEPENDENCY_FAILED):  Status("skipped",       7,   "failure",    "skipped",   "neutral", "never",        "none",    "unmet",  "counts",     "no"),
    (_S.SKIPPED, None):                  Status("skipped",       8,   "skipped",    "skipped",   "dropped", "if_lost",      "dropped", "unmet",  "counts",     "no"),
    (_S.SKIPPED, _R.OVERLAP):            Status("skipped",       8,   "skipped",    "skipped",   "dropped", "if_lost",      "dropped", "unmet",  "ignored",    "no"),
    (_S.SKIPPED, _R.REPLACED):           Status("skipped",       8,   "skipped",    "skipped",   "dropped", "if_lost",      "dropped", "unmet",  "ignored",    "no"),
    (_S.SKIPPED, _R.QUEUE_FULL):         Status("skipped",       8,   "skipped",    "skipped",   "dropped", "if_lost",      "dropped", "unmet",  "ignored",    "no"),
    (_S.SKIPPED, _R.CLUSTER_DELAY):      Status("skipped",       8,   "skipped",    "skipped",   "dropped", "if_lost",      "dropped", "unmet",  "ignored",    "no"),
    (_S.SKIPPED, _R.EXPIRED):            Status("skipped",       8,   "skipped",    "skipped",   "dropped", "if_lost",      "dropped", "unmet",  "unapproved", "no"),
    (_S.SKIPPED, _R.ROLLOUT_STOPPED):    Status("skipped",       8,   "skipped",    "stopped",   "dropped", "always",       "dropped", "unmet",  "counts",     "no"),
    (_S.SKIPPED, _R.WAIT_EXPIRED):       Status("skipped",       8,   "skipped",    "skipped",   "dropped", "if_requested", "none",    "unmet",  "counts",     "no"),
    (_S.SKIPPED, _R.PAUSED):             Status("skipped",       8,   "skipped",    "skipped",   "neutral", "if_requested", "stopped", "waived", "counts",     "no"),
    (_S.SKIPPED, _R.CLUSTER_PAUSED):     Status("skipped",       8,   "skipped",    "skipped",   "neutral", "if_requested", "stopped", "waived", "counts",     "no"),
    (_S.SKIPPED, _R.CALENDAR):           Status("skipped",       8,   "skipped",    "skipped",   "neutral", "if_requested", "stopped", "waived", "ignored",    "no"),
    (_S.SKIPPED, _R.OUTSIDE_DATES):      Status("skipped",       8,   "skipped",    "skipped",   "neutral", "if_requested", "stopped", "waived", "ignored",    "no"),
    (_S.SKIPPED, _R.RESTORED):           Status("skipped",       8,   "skipped",    "skipped",   "neutral", "if_requested", "dropped", "unmet",  "counts",     "no"),
    (_S.SKIPPED, _R.CLOCK_SET_BACK):     Status("skipped",       8,   "skipped",    "skipped",   "neutral", "never",        "dropped", "exempt", "ignored",    "no"),
    (_S.SKIPPED, _R.REFUSED):            Status("skipped",       8,   "skipped",    "skipped",   "neutral", "never",        "none",    "exempt", "unapproved", "no"),
    (_S.SKIPPED, _R.DELETED):            Status("skipped",       8,   "skipped",    "skipped",   "neutral", "never",        "none",    "exempt", "counts",     "no"),
    (_S.SKIPPED, _R.HOST_OFF):           Status("skipped",       8,   "skipped",    "skipped",   "neutral", "never",        "none",    "exempt", "ignored",    "no"),
    (_S.SKIPPED, _R.NODE_LEFT):          Status("skipped",       8,   "skipped",    "left",      "exempt",  "never",        "none",    "exempt", "no_work",    "no"),
    (_S.SKIPPED, _R.NOTHING_TO_DO):      Status("not_needed",    8,   "not_needed", "nothing",   "exempt",  "never",        "none",    "exempt", "no_work",    "no"),
    (_S.SUCCEEDED, _R.WARNING):          Status("warning",       9,   "success",    "succeeded", "success", "never",        "none",    "met",    "counts",     "no"),
    (_S.SUCCEEDED, None):                Status("succeeded",     10,  "success",    "succeeded", "success", "never",        "none",    "met",    "counts",     "no"),
    (_S.SUCCEEDED, _R.NOTHING_TO_DO):    Status("nothing_to_do", 11,  "nothing",    "nothing",   "success", "never",        "none",    "met",    "no_work",    "no"),
    # By `Run.variant`. The short forms of a run lack it, and get the row of their reason.
    (_S.SKIPPED, "empty_list"):          Status("not_needed",    8,   "empty",      "nothing",   "exempt",  "never",        "none",    "exempt", "no_work",    "no"),
    (_S.SUCCEEDED, "empty_list"):        Status("nothing_to_do", 11,  "empty",      "nothing",   "success", "never",        "none",    "met",    "no_work",    "no"),
    (_S.SUCCEEDED, "nothing_after_failure"): Status("warning",   9,   "nothing",    "nothing",   "success", "still",        "warning", "unmet",  "no_work",    "no"),
    (_S.SUCCEEDED, "member_after_failure"):  Status("warning",   9,   "success",    "succeeded", "success", "never",        "warning", "met",    "counts",     "no"),
})
# fmt: on


class HasStatus(Protocol):
    """A run, or a short form of it."""

    @property
    def state(self) -> str:
        """See `Run`."""

    @property
    def reason(self) -> str | None:
        """See `Run`."""


def status_of(state: str, reason: str | None = None) -> Status:
    return STATUSES.get((state, reason)) or STATUSES[state, None]


def status(run: HasStatus) -> Status:
    variant = run.variant if isinstance(run, Run) else ""
    return status_of(run.state, variant or run.reason)


def rank_of(run: HasStatus) -> int:
    return status(run).rank


def shown_state(state: str, reason: str | None) -> str:
    """Return the key of a run's style. A state without a row, such as `incomplete`, is its own key."""
    if (state, reason) == ("pending", "unreported"):  # it is in no queue
        return "unreported"
    return status_of(state, reason).shown if (state, None) in STATUSES else str(state)


def worst_state(states: Iterable[RunState]) -> RunState:
    """Return the state that stands for several runs: an active one, else the worst."""
    return min(states, key=lambda state: status_of(state).rank)


def states_where(test: Callable[[Status], bool]) -> tuple[RunState, ...]:
    """Return the states whose row without a reason passes the test, worst first."""
    found = (state for state in RunState if test(status_of(state)))
    return tuple(sorted(found, key=lambda state: status_of(state).rank))


UNSUCCESSFUL_STATES: Final = states_where(lambda it: it.dependents == "failure")
"""Failure handlers start after these."""
FAILURE_STATES: Final = states_where(lambda it: it.job == "failure")
"""The same without killed runs: a user has decided those."""
BROKEN_STATES: Final = states_where(lambda it: it.broke != "no")
"""The same without missed runs: no script has started for those."""


def conditions(job: Job) -> dict[str, set[str]]:
    """Return, for each upstream job by name, the results that start this job."""
    found: dict[str, set[str]] = {}
    for entry in job.spec.after:
        found.setdefault(entry.job, set()).add(entry.on)
    return found


def meets_condition(
    wanted: Collection[str],
    result: Result | Literal["open", "not_run"],
    *,
    is_cleanup_due: bool = False,
) -> bool:
    """Return whether an upstream job's result starts a job; see `conditions` and `Run.needs_cleanup`."""
    if result == "not_needed":
        return is_cleanup_due and "always" in wanted
    return result in HAS_RUN and ("always" in wanted or result in wanted)


_SUCCESS_WORDS: Final = {
    "warning": "succeeded with a warning",
    "nothing_to_do": "had nothing to do",
}


def state_words(state: str, reason: str | None) -> str:
    """Return, for example, "timed out" or "had nothing to do"."""
    return _SUCCESS_WORDS.get(shown_state(state, reason), state.replace("_", " "))


class NodeRun(Protocol):
    """A run, or the short form in which a job's result stores it."""

    @property
    def state(self) -> RunState:
        """See `Run`."""

    @property
    def reason(self) -> Reason | None:
        """See `Run`."""

    @property
    def target(self) -> str:
        """See `Run`."""

    @property
    def shard_count(self) -> int:
        """See `Run`."""

    @property
    def node_left(self) -> bool:
        """See `Run`."""


R = TypeVar("R", bound=NodeRun)


def counted_runs(runs: Collection[R]) -> list[R]:
    """Return the runs without the exempt ones, unless there are no others."""
    counted = [run for run in runs if status(run).job != "exempt"]
    return counted or [run for run in runs if not run.node_left] or [*runs]


def describe_states(states: Collection[RunState], nodes: int = 0) -> str:
    """Describe one run per node, as in "failed on 1 of 4 nodes".

    Pass the total as `nodes` if some runs are not in `states`.
    """
    state = worst_state(states)
    total = max(len(states), nodes)
    word = state.replace("_", " ")
    count = sum(it is state for it in states)
    return word if total == 1 else f"{word} on {count} of {total} nodes"


def describe_runs(runs: Collection[NodeRun]) -> str:
    """Describe one or more runs of a job by the worst of them."""
    counted = counted_runs(runs)
    states = [run.state for run in counted]
    worst = min(counted, key=rank_of)
    if status(worst).shown in _SUCCESS_WORDS:
        words = state_words(worst.state, worst.reason)
        count = sum(run.reason is worst.reason for run in counted)
        return words if len(counted) == 1 else f"{words} in {count} of {len(counted)} runs"
    if len({run.target for run in counted}) == len(states):
        left = len(runs) - len(counted)
        return describe_states(states, max(run.shard_count for run in runs) - left)
    state = worst_state(states)
    return f"{state.replace('_', ' ')} in {states.count(state)} of {len(states)} runs"
