# Replicated state: CONTRIBUTING.md says how to change it.
"""Run states and their transition table.

Every state change must be looked up here. This module must not depend on commands, nodes or clocks.
The diagram on the run page is drawn from the same table.
"""

from enum import StrEnum
from types import MappingProxyType
from typing import Annotated

from croncord.domain.feature_level import since


class RunState(StrEnum):
    """The state of a run."""

    PENDING = "pending"
    """Queued: waiting for its due time, its turn, capacity or its node's claim."""
    RUNNING = "running"
    """A node has durably claimed it, and has started or is about to start the process."""
    SUCCEEDED = "succeeded"
    """The process exited with status 0, or with one that the job's `exit_codes` accepts."""
    FAILED = "failed"
    """The process ended with another status, or could not be started."""
    TIMED_OUT = "timed_out"
    """CronCord killed the process at its timeout."""
    KILLED = "killed"
    """CronCord killed the process, or canceled its start, on request."""
    SKIPPED = "skipped"
    """The run was due, but a rule prevented its start; the reason names the rule."""
    MISSED = "missed"
    """The run could not start within its misfire window; see its reason."""
    LOST = "lost"
    """The node became unreachable during the run, which may or may not have finished."""


class RunEvent(StrEnum):
    """An event that can change the state of a run."""

    CLAIM = "claim"
    ASSIGN = "assign"
    RETRY = "retry"
    SUCCEED = "succeed"
    FAIL = "fail"
    TIME_OUT = "time_out"
    KILL = "kill"
    SKIP = "skip"
    MISS = "miss"
    LOSE = "lose"
    RECONNECT = "reconnect"


TRANSITIONS: MappingProxyType[RunState, dict[RunEvent, RunState]] = MappingProxyType(
    {
        RunState.PENDING: {
            RunEvent.ASSIGN: RunState.PENDING,
            RunEvent.CLAIM: RunState.RUNNING,
            RunEvent.KILL: RunState.KILLED,
            RunEvent.SKIP: RunState.SKIPPED,
            RunEvent.MISS: RunState.MISSED,
        },
        RunState.RUNNING: {
            RunEvent.SUCCEED: RunState.SUCCEEDED,
            RunEvent.FAIL: RunState.FAILED,
            RunEvent.TIME_OUT: RunState.TIMED_OUT,
            RunEvent.KILL: RunState.KILLED,
            RunEvent.LOSE: RunState.LOST,
            RunEvent.RETRY: RunState.PENDING,
        },
        # The unreachable node reconnects, with the run still running or with its result.
        RunState.LOST: {
            RunEvent.RECONNECT: RunState.RUNNING,
            RunEvent.SUCCEED: RunState.SUCCEEDED,
            RunEvent.FAIL: RunState.FAILED,
            RunEvent.TIME_OUT: RunState.TIMED_OUT,
            RunEvent.KILL: RunState.KILLED,
        },
        RunState.SUCCEEDED: {},
        RunState.FAILED: {},
        RunState.TIMED_OUT: {},
        RunState.KILLED: {},
        RunState.SKIPPED: {},
        RunState.MISSED: {},
    }
)

OPEN_STATES = frozenset({RunState.PENDING, RunState.RUNNING})


def move(state: RunState, event: RunEvent) -> RunState | None:
    """Return the state after the event, or None if the transition is not allowed."""
    return TRANSITIONS[state].get(event)


class Trigger(StrEnum):
    """The trigger that created a run."""

    SCHEDULE = "schedule"
    MANUAL = "manual"
    CATCH_UP = "catch_up"
    BACKFILL = "backfill"
    RETRY = "retry"
    AFTER = "after"
    EVERY_NODE = "every_node"
    ELSEWHERE = "elsewhere"
    """An external run, reported through a ping URL. Since feature level 2."""
    TRIAL = "trial"
    """A test run of an unsaved script. Since feature level 2."""


KnownTrigger = Annotated[Trigger, since(2, "elsewhere", "trial")]


class Reason(StrEnum):
    """The rule or fault that caused a run's state."""

    OVERLAP = "overlap"
    PAUSED = "paused"
    CLUSTER_PAUSED = "cluster_paused"
    CALENDAR = "calendar"
    DST_GAP = "dst_gap"
    """The scheduled wall time did not exist. Only `why` reports this; no run record has it."""
    DST_REPEAT = "dst_repeat"
    """The wall time occurred a second time. Only `why` reports this."""
    QUEUE_FULL = "queue_full"
    LOCK_HELD = "lock_held"
    REPLACED = "replaced"
    LATE = "late"
    NO_QUORUM = "no_quorum"
    """Due while there was no leader, and not caught up."""
    NO_TARGET = "no_target"
    NO_CAPACITY = "no_capacity"
    NODE_DOWN = "node_down"
    NODE_RESTARTED = "node_restarted"
    RUNNER_KILLED = "runner_killed"
    """The shim was killed, so the script's result is unknown."""
    START_FAILED = "start_failed"
    DEPENDENCY_FAILED = "dependency_failed"
    LIMIT_MEMORY = "limit_memory"
    LIMIT_PROCESSES = "limit_processes"
    LIMIT_LOG = "limit_log"
    LIMIT_UNSUPPORTED = "limit_unsupported"
    """No matching node can enforce `limits.cpu_percent`."""
    REQUESTED = "requested"
    TIMEOUT = "timeout"
    EXPIRED = "expired"
    DELETED = "deleted"
    RESTORED = "restored"
    """Active when a backup was taken, or due between the backup and its restore."""
    CLOCK_SET_BACK = "clock_set_back"
    """The clock was set back before scheduled times that were already processed, so they recur. The
    record marks the clock change, not a scheduled run. Since feature level 2."""
    REFUSED = "refused"
    """An approver rejected the run. Since feature level 2."""
    OUTSIDE_DATES = "outside_dates"
    """Before the job's `start_at` or after its `end_at`. Since level 4."""
    PERMISSION_REVOKED = "permission_revoked"
    """The requester of a delayed run could no longer run the job when it was due. Since level 4."""
    NODE_LEFT = "node_left"
    """An ephemeral worker left before it started its share of an every-node job. Since level 4."""
    CLUSTER_DELAY = "cluster_delay"
    """The previous run was still active only because the cluster was late. Since level 4."""
    WARNING = "warning"
    """A success with a warning, from `exit_codes` or a `::warning` line. Since level 4."""
    NOTHING_TO_DO = "nothing_to_do"
    """The script, its `for_each` list or an upstream job had no work. Since level 4."""
    WAIT_EXPIRED = "wait_expired"
    """`wait_until` passed before the job's `wait_for` conditions were met. Since level 4."""
    FILE_REPLACED = "file_replaced"
    """Its `new` file was replaced after work on it had begun. Since level 5."""
    ROLLOUT_STOPPED = "rollout_stopped"
    """Too many other runs of its group failed. Since level 4."""
    ROLLOUT_HELD = "rollout_held"
    """A node that its rollout has changed is down. Only for pending runs. Since level 5."""


WITHOUT_NODE = frozenset(
    {Reason.NO_TARGET, Reason.LIMIT_UNSUPPORTED, Reason.NODE_DOWN, Reason.NO_CAPACITY}
)
"""The reasons why a run gets no node."""
PAUSES = frozenset({Reason.PAUSED, Reason.CLUSTER_PAUSED})
HOLDS = PAUSES | {Reason.CALENDAR, Reason.ROLLOUT_HELD}
"""The reasons of a pending run that is held; see `croncord.state.runs.holds`."""


_SINCE_2 = since(2, "clock_set_back", "refused")
_SINCE_4 = since(
    4,
    "outside_dates",
    "permission_revoked",
    "node_left",
    "cluster_delay",
    "warning",
    "nothing_to_do",
    "wait_expired",
    "rollout_stopped",
)
_SINCE_5 = since(5, "file_replaced", "rollout_held")
KnownReason = Annotated[Reason, _SINCE_2, _SINCE_4, _SINCE_5]
"""A reason with its feature level marks, for fields of the replicated state."""
MaybeReason = Annotated[Reason | None, _SINCE_2, _SINCE_4, _SINCE_5]
