# Replicated state: CONTRIBUTING.md says how to change it.
"""Run states and their transition table.

Every state change must be looked up here. This module must not depend on commands, nodes or clocks.
The diagram on the run page is drawn from the same table. The manual prints the docstrings of the
states, triggers and reasons.
"""

from enum import StrEnum
from types import MappingProxyType
from typing import Annotated

from croncord.domain.feature_level import since


class RunState(StrEnum):
    """The state of a run."""

    PENDING = "pending"
    """The run is queued. It waits for its due time, its turn, an approval, a condition or a
    node."""
    RUNNING = "running"
    """A node has accepted the run, and has started or is about to start the script."""
    SUCCEEDED = "succeeded"
    """The script completed successfully, possibly with a warning or nothing to do."""
    FAILED = "failed"
    """The script failed, exceeded a resource limit or could not be started."""
    TIMED_OUT = "timed_out"
    """The script exceeded its timeout."""
    KILLED = "killed"
    """The run was killed or canceled."""
    SKIPPED = "skipped"
    """A rule prevented the run, such as a pause, a calendar or the concurrency policy."""
    MISSED = "missed"
    """The run could not start within its misfire window, which is the longest start delay that the
    job allows, or its wait expired."""
    LOST = "lost"
    """The result is unknown, for example because the node became unreachable during the run."""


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
    """The job's schedule."""
    MANUAL = "manual"
    """A user, an API request or a webhook. Reruns and delayed runs have this trigger too."""
    CATCH_UP = "catch_up"
    """The misfire policy, for a scheduled run that could not start on time."""
    BACKFILL = "backfill"
    """A backfill, for a past scheduled time."""
    RETRY = "retry"
    """Not used. A retry is another attempt of the same run, which keeps its trigger."""
    AFTER = "after"
    """The end of a run of an upstream job."""
    EVERY_NODE = "every_node"
    """The schedule of an every-node job, or a node that joined or booted."""
    ELSEWHERE = "elsewhere"
    """An external run, reported through a ping URL."""
    TRIAL = "trial"
    """A test run of an unsaved script."""


KnownTrigger = Trigger


class Reason(StrEnum):
    """The rule or fault that caused a run's state."""

    OVERLAP = "overlap"
    """The previous run was still active, and the concurrency policy is `skip`."""
    PAUSED = "paused"
    """The job was paused."""
    CLUSTER_PAUSED = "cluster_paused"
    """The whole cluster was paused."""
    CALENDAR = "calendar"
    """One of the job's calendars does not allow runs at that time."""
    DST_GAP = "dst_gap"
    """A daylight saving time change skipped the scheduled time."""
    DST_REPEAT = "dst_repeat"
    """A daylight saving time change repeated the scheduled time, and only the first occurrence
    counts."""
    QUEUE_FULL = "queue_full"
    """The job already had the maximum number of queued runs."""
    LOCK_HELD = "lock_held"
    """Another run holds a lock that the job needs. A scheduled run is skipped if an earlier run of
    the job is still waiting for the lock."""
    REPLACED = "replaced"
    """A newer run replaced it, or an edit replaced the waiting run of an `@after-end` job."""
    LATE = "late"
    """The leader did not schedule the run in time, its node did not accept it in time, the clock
    jumped past its scheduled time, or the job's adoption or release was interrupted."""
    NO_QUORUM = "no_quorum"
    """The cluster had no leader at the scheduled time, and the run was not caught up."""
    NO_TARGET = "no_target"
    """No node matches the job's `target`, or the matching nodes are reserved, run no jobs or lack a
    setting."""
    NO_CAPACITY = "no_capacity"
    """All matching nodes were at their run limit, or low on memory, disk space or processes."""
    NODE_DOWN = "node_down"
    """All matching nodes were down or drained, or had a wrong clock. For a lost run, its node
    became unreachable."""
    NODE_RESTARTED = "node_restarted"
    """The run's node restarted and could not determine the result."""
    RUNNER_KILLED = "runner_killed"
    """The process that supervises the script was killed, so the result is unknown."""
    START_FAILED = "start_failed"
    """The script could not be started, for example because a secret or the Unix user is missing."""
    DEPENDENCY_FAILED = "dependency_failed"
    """An upstream job did not succeed."""
    LIMIT_MEMORY = "limit_memory"
    """The run exceeded `limits.memory_bytes`, or its node ran out of memory."""
    LIMIT_PROCESSES = "limit_processes"
    """The run exceeded `limits.processes`."""
    LIMIT_LOG = "limit_log"
    """The run exceeded `limits.log_bytes`, and `limits.on_limit` is `kill`."""
    LIMIT_UNSUPPORTED = "limit_unsupported"
    """The job sets `limits.cpu_percent`, but no matching node can use cgroups."""
    REQUESTED = "requested"
    """A user asked to stop the run."""
    TIMEOUT = "timeout"
    """The run exceeded the job's `timeout_seconds`."""
    EXPIRED = "expired"
    """The run was not approved in time."""
    DELETED = "deleted"
    """The job was deleted."""
    RESTORED = "restored"
    """The run was active when a backup was taken, or was due between the backup and its restore."""
    CLOCK_SET_BACK = "clock_set_back"
    """The clock was set back before scheduled times that were already processed, so they recur. The
    record marks the clock change, or a queued run that was no longer due."""
    REFUSED = "refused"
    """The run was rejected or canceled before its approval."""
    OUTSIDE_DATES = "outside_dates"
    """The run was triggered before the job's `start_at` or after its `end_at`."""
    PERMISSION_REVOKED = "permission_revoked"
    """The user or token that requested a delayed run could no longer run the job when the run was
    due."""
    NODE_LEFT = "node_left"
    """An ephemeral worker left before it started its run of an every-node job."""
    CLUSTER_DELAY = "cluster_delay"
    """The previous run was still active only because the cluster was late with it, and this run
    could not wait any longer. A failover, a failed node, load, or a slow disk or network can cause
    that."""
    WARNING = "warning"
    """The run succeeded with a warning, for example from `exit_codes` or a `::warning` line."""
    NOTHING_TO_DO = "nothing_to_do"
    """The script, its `for_each` list or an upstream job had no work."""
    WAIT_EXPIRED = "wait_expired"
    """A job or file in `wait_for` was still missing at `wait_until`."""
    FILE_REPLACED = "file_replaced"
    """The group's `new` file was replaced after other items had processed it."""
    ROLLOUT_STOPPED = "rollout_stopped"
    """A canary or too many runs of the rollout failed."""
    ROLLOUT_HELD = "rollout_held"
    """A node that the rollout has changed is down."""
    NODE_STOPPED = "node_stopped"
    """The run's host or container shut down, and the script was terminated."""
    HOST_OFF = "host_off"
    """The host was off at the scheduled time, and the job sets `misfire.if_host_was_up`."""
    UNREPORTED = "unreported"
    """The node of an autonomous job has not reported this scheduled time. The script may have run,
    or may still be running."""
    LOG_TEXT = "log_text"
    """The exit code meant success, but the log contains one of the job's `fail_on_text`."""
    LOG_NOT_SEARCHED = "log_not_searched"
    """The exit code meant success, but a part of the log could not be searched for the job's
    `fail_on_text`."""
    ARTIFACT_NOT_STORED = "artifact_not_stored"
    """The exit code meant success, but a file in `$CRONCORD_FILES` could not be stored."""


WITHOUT_NODE = frozenset(
    {Reason.NO_TARGET, Reason.LIMIT_UNSUPPORTED, Reason.NODE_DOWN, Reason.NO_CAPACITY}
)
"""The reasons why a run gets no node."""
PAUSES = frozenset({Reason.PAUSED, Reason.CLUSTER_PAUSED})
HANDOVER = "handover"
"""The actor that decides the runs that were due while a job was adopted or released."""
HOLDS = PAUSES | {Reason.CALENDAR, Reason.ROLLOUT_HELD}
"""The reasons of a pending run that is held; see `croncord.state.runs.holds`."""


REASONS_SINCE_8 = since(8, "log_not_searched", "artifact_not_stored")
KnownReason = Annotated[Reason, REASONS_SINCE_8]
"""A reason with its feature level marks, for fields of the replicated state."""
MaybeReason = Annotated[Reason | None, REASONS_SINCE_8]

LOGS_NOT_STORED = "could not store the run's logs"
"""A node's own warning. The run's detail adds the cause."""
