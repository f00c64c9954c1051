# Replicated state: CONTRIBUTING.md says how to change it.
"""The states of a run and the moves between them, as a table.

House rules: every change of a run's state looks its move up here; this file knows no command, no
node and no clock. The picture on the run page is drawn from the same table.
"""

from enum import StrEnum
from types import MappingProxyType
from typing import Annotated

from croncord.domain.feature_level import since


class RunState(StrEnum):
    """What is known about a run."""

    PENDING = "pending"
    """Decided; waiting for its instant, its turn, capacity, or its node's claim."""
    RUNNING = "running"
    """A node has claimed it, durably, and started or is about to start the process."""
    SUCCEEDED = "succeeded"
    """The process ended by itself with exit status 0."""
    FAILED = "failed"
    """The process ended by itself with another exit status, or could not be started."""
    TIMED_OUT = "timed_out"
    """CronCord ended the process at its time limit."""
    KILLED = "killed"
    """CronCord ended the process, or kept it from starting, because somebody asked."""
    SKIPPED = "skipped"
    """The tick was due and a rule said not to launch; the reason names the rule."""
    MISSED = "missed"
    """The tick was due and could not be launched in its window; the reason says why."""
    LOST = "lost"
    """The node went silent while this ran; it may or may not have finished."""


class RunEvent(StrEnum):
    """What can happen to a run."""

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
        # The silent node comes back: with the run still running, or with its result.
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
    """Return the state after the event, or None when the table has no such move."""
    return TRANSITIONS[state].get(event)


class Trigger(StrEnum):
    """Why a run exists."""

    SCHEDULE = "schedule"
    MANUAL = "manual"
    CATCH_UP = "catch_up"
    BACKFILL = "backfill"
    RETRY = "retry"
    AFTER = "after"
    EVERY_NODE = "every_node"
    ELSEWHERE = "elsewhere"
    """It ran outside of the cluster, and somebody reported it. Since level 2."""
    TRIAL = "trial"
    """Somebody tries a script that is not saved. Since level 2."""


KnownTrigger = Annotated[Trigger, since(2, "elsewhere", "trial")]


class Reason(StrEnum):
    """Which rule or fault gave a run its state."""

    OVERLAP = "overlap"
    PAUSED = "paused"
    CLUSTER_PAUSED = "cluster_paused"
    CALENDAR = "calendar"
    DST_GAP = "dst_gap"
    """The schedule's wall time did not exist. `why` says so; nothing was due, so no row has it."""
    DST_REPEAT = "dst_repeat"
    """The wall time came a second time; told by `why` only, like the gap."""
    QUEUE_FULL = "queue_full"
    LOCK_HELD = "lock_held"
    REPLACED = "replaced"
    LATE = "late"
    NO_QUORUM = "no_quorum"
    """Due while nobody led, and not caught up."""
    NO_TARGET = "no_target"
    NO_CAPACITY = "no_capacity"
    NODE_DOWN = "node_down"
    NODE_RESTARTED = "node_restarted"
    RUNNER_KILLED = "runner_killed"
    """What watched over the script was killed, so nobody knows how the script would have ended."""
    START_FAILED = "start_failed"
    DEPENDENCY_FAILED = "dependency_failed"
    LIMIT_MEMORY = "limit_memory"
    LIMIT_PROCESSES = "limit_processes"
    LIMIT_LOG = "limit_log"
    LIMIT_UNSUPPORTED = "limit_unsupported"
    """No matching node can hold the run to `limits.cpu_percent`."""
    REQUESTED = "requested"
    TIMEOUT = "timeout"
    EXPIRED = "expired"
    DELETED = "deleted"
    RESTORED = "restored"
    """Open when a backup was taken, or due between the backup and its restore."""
    CLOCK_SET_BACK = "clock_set_back"
    """The clock was set back behind ticks that had been decided. They come again, so this row is not
    that of a tick but says when that was. Since level 2."""
    REFUSED = "refused"
    """Somebody was asked to approve it, and did not. Since level 2."""
    OUTSIDE_DATES = "outside_dates"
    """Before the job's `start_at` or after its `end_at`. Since level 4."""
    PERMISSION_REVOKED = "permission_revoked"
    """The requester of a delayed run could no longer run the job when it was due. Since level 4."""
    NODE_LEFT = "node_left"
    """An ephemeral worker left before it started its share of an every-node job. Since level 4."""
    CLUSTER_DELAY = "cluster_delay"
    """The previous run was still active only because the cluster was late. Since level 4."""


_SINCE_2 = since(2, "clock_set_back", "refused")
_SINCE_4 = since(4, "outside_dates", "permission_revoked", "node_left", "cluster_delay")
KnownReason = Annotated[Reason, _SINCE_2, _SINCE_4]
"""A reason as a field of what is agreed."""
MaybeReason = Annotated[Reason | None, _SINCE_2, _SINCE_4]
