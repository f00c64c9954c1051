"""The wordings of each reason of a run, and the states that can have it.

The replicated state must not import this module: its stored text can never be reworded.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple, Protocol

from croncord.domain.runs.lifecycle import Reason, RunState


class ReasonInfo(NamedTuple):
    """One row of the table. The manual takes the reason's meaning from its docstring."""

    states: tuple[RunState, ...]
    """The states that the manual lists; empty if only `job why` shows the reason."""
    explanation: str
    """Completes "The run was skipped: ..." in a timeline. See `explanation.explain_reason`."""
    label: str
    """For lists and filters in the web UI."""
    rule: str | None = None
    """The job field or cluster rule that causes it."""
    words: str = ""
    """For the CLI and notifications, if the reason's name would mislead."""
    dropped_because: str = ""
    """Completes "a run was skipped because ..." in a notification."""
    advice: str = ""
    """What to do, for the manual."""
    guide: str = ""
    """A page of the manual. A row needs advice or a guide."""


REASONS: Final[Mapping[str, ReasonInfo]] = {
    Reason.OVERLAP: ReasonInfo(
        states=(RunState.SKIPPED,),
        explanation="the previous run was still active, and the concurrency policy is skip",
        label="the previous run was still active",
        rule="overlap",
        dropped_because="another run of the job was still active",
        advice="Change the job's concurrency policy.",
        guide="jobs/concurrency#concurrency-policy",
    ),
    Reason.PAUSED: ReasonInfo(
        states=(RunState.PENDING, RunState.SKIPPED),
        explanation="the job was paused",
        label="the job was paused",
        rule="paused",
        dropped_because="the job was paused",
        advice="Run `croncord job resume NAME`.",
        guide="jobs/pausing",
    ),
    Reason.CLUSTER_PAUSED: ReasonInfo(
        states=(RunState.PENDING, RunState.SKIPPED),
        explanation="the cluster was paused",
        label="the cluster was paused",
        rule="cluster pause",
        dropped_because="the cluster was paused",
        advice="Run `croncord cluster resume`.",
    ),
    Reason.CALENDAR: ReasonInfo(
        states=(RunState.PENDING, RunState.SKIPPED),
        explanation="a calendar of the job does not allow this time",
        label="blocked by a calendar",
        rule="calendars",
        dropped_because="a calendar blocked it",
        guide="jobs/calendars",
    ),
    Reason.DST_GAP: ReasonInfo(
        states=(),
        explanation="a daylight saving change skipped this time",
        label="a daylight saving change skipped that time",
        rule="dst",
        advice="Check the job's `dst` field.",
        guide="reference/schedules#daylight-saving-time-dst",
    ),
    Reason.DST_REPEAT: ReasonInfo(
        states=(),
        explanation=(
            "a daylight saving change repeated this time, and only the first occurrence counts"
        ),
        label="a daylight saving change repeated that time",
        rule="dst",
        advice="Check the job's `dst` field.",
        guide="reference/schedules#daylight-saving-time-dst",
    ),
    Reason.QUEUE_FULL: ReasonInfo(
        states=(RunState.SKIPPED,),
        explanation="the job already had the maximum number of queued runs",
        label="too many runs were already queued",
        rule="overlap",
        dropped_because="the job's queue was full",
        advice="Change the job's concurrency policy.",
        guide="jobs/concurrency#concurrency-policy",
    ),
    Reason.LOCK_HELD: ReasonInfo(
        states=(RunState.PENDING, RunState.SKIPPED),
        explanation="the job could not get a lock that it needs",
        label="another run held the lock",
        rule="locks",
        dropped_because="a lock was not free",
        advice="Check the other jobs that use the lock.",
        guide="jobs/concurrency#locks",
    ),
    Reason.REPLACED: ReasonInfo(
        states=(RunState.SKIPPED, RunState.KILLED),
        explanation="a newer run replaced it",
        label="replaced by a newer run",
        rule="overlap",
        dropped_because="a newer run replaced it",
        guide="jobs/concurrency#concurrency-policy",
    ),
    Reason.LATE: ReasonInfo(
        states=(RunState.MISSED,),
        explanation="the scheduler processed the run too late",
        label="too late to start",
        rule="misfire",
        words="too late to start",
        advice=(
            "Check the leader's CPU and disk, and the job's misfire policy. This reason is "
            "unrelated to the [event](events.md) `late`."
        ),
        guide="reference/schedules#misfires",
    ),
    Reason.NO_QUORUM: ReasonInfo(
        states=(RunState.MISSED,),
        explanation="the cluster was not running, or had no leader, at the scheduled time",
        label="the cluster was not running, or had no leader",
        rule="misfire",
        # A single node that was off also records this reason.
        words="the cluster was not running, or had no leader",
        advice="To catch up after outages, set the job's misfire policy.",
        guide="operate/troubleshooting-nodes#the-cluster-has-no-leader",
    ),
    Reason.NO_TARGET: ReasonInfo(
        states=(RunState.PENDING, RunState.MISSED),
        explanation="no node of the cluster matches the job's target",
        label="no node in the job's target could run it",
        rule="target",
        advice="Compare the job's target and tags with `croncord node list`.",
        guide="operate/troubleshooting-jobs#no-node-can-run-a-job",
    ),
    Reason.NO_CAPACITY: ReasonInfo(
        states=(RunState.PENDING, RunState.MISSED),
        explanation="every matching node was at its run limit, or low on memory, disk or processes",
        label="all matching nodes were at capacity",
        rule="node capacity",
        advice="Raise `max_runs`, free up resources or add nodes.",
    ),
    Reason.NODE_DOWN: ReasonInfo(
        states=(RunState.PENDING, RunState.MISSED, RunState.LOST),
        explanation="its node was unavailable",
        label="the node was unavailable",
        rule="node availability",
        advice="Start, undrain or fix the node that the detail names.",
        guide="operate/troubleshooting-jobs#no-node-can-run-a-job",
    ),
    Reason.NODE_RESTARTED: ReasonInfo(
        states=(RunState.LOST,),
        explanation="its node restarted and could not determine the result",
        label="the node restarted and lost track of the run",
        rule="delivery",
        advice="Find out whether the script completed its work.",
        guide="operate/troubleshooting-jobs#a-run-is-lost",
    ),
    Reason.RUNNER_KILLED: ReasonInfo(
        states=(RunState.LOST,),
        explanation="the process that supervised the script was killed",
        label="the run's supervisor process was killed",
        advice="Find out whether the script completed its work.",
        guide="operate/troubleshooting-jobs#a-run-is-lost",
    ),
    Reason.START_FAILED: ReasonInfo(
        states=(RunState.FAILED, RunState.SKIPPED),
        explanation="the script could not be started",
        label="the script could not be started",
        advice="`croncord run show RUN` has the details.",
    ),
    Reason.DEPENDENCY_FAILED: ReasonInfo(
        states=(RunState.SKIPPED,),
        explanation="an upstream job did not succeed",
        label="an upstream job did not succeed",
        rule="after",
        dropped_because="the result of its upstream run came too late",
        advice="Fix the upstream job.",
        guide="workflows/dependencies#rerunning-from-a-failed-step",
    ),
    Reason.LIMIT_MEMORY: ReasonInfo(
        states=(RunState.FAILED,),
        explanation="it ran out of memory",
        label="memory limit exceeded",
        rule="limits.memory_bytes",
        guide="jobs/resource-limits",
    ),
    Reason.LIMIT_PROCESSES: ReasonInfo(
        states=(RunState.FAILED,),
        explanation="it exceeded its process limit",
        label="process limit exceeded",
        rule="limits.processes",
        guide="jobs/resource-limits",
    ),
    Reason.LIMIT_LOG: ReasonInfo(
        states=(RunState.FAILED,),
        explanation="it exceeded its log size limit",
        label="log size limit exceeded",
        rule="limits.log_bytes",
        guide="jobs/logs#log-size-limit",
    ),
    Reason.LIMIT_UNSUPPORTED: ReasonInfo(
        states=(RunState.PENDING, RunState.MISSED),
        explanation="no matching node can use cgroups, which limits.cpu_percent requires",
        label="no matching node supports CPU limits",
        rule="limits.cpu_percent",
        guide="jobs/resource-limits#control-groups",
    ),
    Reason.REQUESTED: ReasonInfo(
        states=(RunState.KILLED,),
        explanation="a user asked to stop it",
        label="stopped on request",
        guide="jobs/running#killing-a-run",
    ),
    Reason.TIMEOUT: ReasonInfo(
        states=(RunState.TIMED_OUT,),
        explanation="it exceeded its timeout",
        label="timeout exceeded",
        rule="timeout_seconds",
        guide="jobs/retries#timeouts",
    ),
    Reason.EXPIRED: ReasonInfo(
        states=(RunState.SKIPPED,),
        explanation="it was not approved in time",
        label="the approval request expired",
        rule="approver",
        dropped_because="it expired before it could start",
        advice="Request the run again.",
        guide="secure/approvals",
    ),
    Reason.DELETED: ReasonInfo(
        states=(RunState.SKIPPED, RunState.MISSED, RunState.KILLED),
        explanation="the job was deleted",
        label="the job was deleted",
        guide="jobs/editing#deleting-and-restoring-a-job",
    ),
    Reason.RESTORED: ReasonInfo(
        states=(RunState.SKIPPED, RunState.LOST),
        explanation=(
            "the cluster was restored from a backup, and a restore does not start runs from the "
            "past"
        ),
        label="the cluster was restored from a backup",
        rule="restore",
        guide="reference/backups#runs-after-a-restore",
    ),
    Reason.CLOCK_SET_BACK: ReasonInfo(
        states=(RunState.SKIPPED,),
        explanation="the clock was set back, and the next scheduled time was recalculated",
        label="the clock was set back, so the job was rescheduled",
        rule="clock",
        advice="Check the time synchronization of the nodes.",
    ),
    Reason.REFUSED: ReasonInfo(
        states=(RunState.SKIPPED,),
        explanation="its approval request was rejected",
        label="the approval request was rejected",
        rule="approver",
        guide="secure/approvals",
    ),
    Reason.OUTSIDE_DATES: ReasonInfo(
        states=(RunState.SKIPPED,),
        explanation="the time is outside the job's start and end dates",
        label="outside the job's start and end dates",
        rule="start_at and end_at",
        dropped_because="it was outside the job's start and end dates",
        advice="Change or remove that date.",
        guide="reference/schedules#start-and-end-dates",
    ),
    Reason.PERMISSION_REVOKED: ReasonInfo(
        states=(RunState.SKIPPED,),
        explanation="its requester was no longer allowed to run the job",
        label="the requester was no longer allowed to run the job",
        dropped_because="its requester is no longer allowed to run the job",
        advice="Request the run again.",
    ),
    Reason.NODE_LEFT: ReasonInfo(
        states=(RunState.SKIPPED,),
        explanation=(
            "its ephemeral worker left before it started; the runs on the other nodes decide "
            "the result"
        ),
        label="the ephemeral worker left the cluster",
        rule="ephemeral worker",
        advice="Nothing. The other nodes decide the outcome.",
    ),
    Reason.CLUSTER_DELAY: ReasonInfo(
        states=(RunState.SKIPPED,),
        explanation=(
            "the cluster was late with the previous run, and this one could not wait any longer"
        ),
        label="the cluster was late with the previous run",
        rule="cluster delay",
        dropped_because="the cluster was late with the previous run",
        advice=(
            "Read the run's detail. Look for a failover at that time, and check the leader and "
            "the node that the detail names."
        ),
        guide="reference/runs#cluster-delay",
    ),
    Reason.LOG_TEXT: ReasonInfo(
        states=(RunState.FAILED,),
        explanation="its log contains a text that the job counts as a failure",
        label="the script printed a failure text",
        rule="fail_on_text",
        words="the script printed a failure text",
        advice="Read the run's error, which is that line.",
        guide="jobs/retries#texts-in-the-log",
    ),
    Reason.LOG_NOT_SEARCHED: ReasonInfo(
        states=(RunState.FAILED,),
        explanation="its log could not be searched for the texts that the job counts as a failure",
        label="searching the log failed",
        rule="fail_on_text",
        words="the log could not be searched",
        advice="Read the run's error, and check whether the script has done its work.",
        guide="jobs/retries#texts-in-the-log",
    ),
    Reason.ARTIFACT_NOT_STORED: ReasonInfo(
        states=(RunState.FAILED,),
        explanation="it wrote an artifact that could not be stored",
        label="storing an artifact failed",
        rule="artifacts",
        words="an artifact was not stored",
        advice="Read the run's error. If it names `limits.files_bytes`, raise that limit.",
        guide="jobs/outputs#artifacts",
    ),
    Reason.WARNING: ReasonInfo(
        states=(RunState.SUCCEEDED,),
        explanation="the job counts this exit code as a warning",
        label="succeeded with a warning",
        rule="exit_codes.warning",
        guide="jobs/retries#warnings",
    ),
    Reason.NOTHING_TO_DO: ReasonInfo(
        states=(RunState.SUCCEEDED, RunState.SKIPPED),
        explanation="there was nothing to do, so jobs that depend on its success do not start",
        label="there was nothing to do",
        rule="exit_codes.nothing",
        advice="Nothing.",
        guide="jobs/retries#nothing-to-do",
    ),
    Reason.WAIT_EXPIRED: ReasonInfo(
        states=(RunState.MISSED, RunState.SKIPPED),
        explanation="the wait for other jobs or files expired",
        label="the wait expired",
        rule="wait_until",
        dropped_because="the wait for other jobs or files expired",
        advice="Provide what the run's detail names, then rerun the run.",
        guide="workflows/waiting#limiting-the-wait",
    ),
    Reason.FILE_REPLACED: ReasonInfo(
        states=(RunState.MISSED,),
        explanation="its file was replaced after work on it had begun",
        label="its file was replaced",
        rule="wait_for",
        dropped_because="its file was replaced",
        advice="Start the job, unless it has a schedule: its next run gets the new version.",
    ),
    Reason.ROLLOUT_STOPPED: ReasonInfo(
        states=(RunState.SKIPPED, RunState.MISSED),
        explanation="the rollout stopped; `croncord run continue` reruns the rest",
        label="the rollout stopped",
        rule="rollout",
        dropped_because="the rollout stopped",
        advice="Fix the job, then run `croncord run continue RUN`.",
        guide="workflows/fan-out#stopping-and-rerunning",
    ),
    Reason.ROLLOUT_HELD: ReasonInfo(
        states=(RunState.PENDING,),
        explanation="a node that the rollout has changed is down",
        label="a node that the rollout has changed is down",
        rule="rollout",
        advice="Bring the node back, remove it, or kill the group.",
        guide="workflows/fan-out#nodes-that-are-down",
    ),
    Reason.NODE_STOPPED: ReasonInfo(
        states=(RunState.FAILED, RunState.KILLED),
        explanation="its node shut down and terminated the script",
        label="the node shut down and terminated the script",
        rule="shutdown_wait_seconds",
        advice="Let the node wait longer, or give the job retries.",
        guide="operate/systemd#boot-and-shutdown",
    ),
    Reason.HOST_OFF: ReasonInfo(
        states=(RunState.MISSED, RunState.SKIPPED),
        explanation="its host was off at the scheduled time, so it is not caught up",
        label="the host was off",
        rule="misfire.if_host_was_up",
        advice="Run the job manually if it cannot wait.",
    ),
    Reason.UNREPORTED: ReasonInfo(
        states=(RunState.PENDING, RunState.LOST),
        explanation="its node has not reported whether it started the script",
        label="its node has not reported it",
        rule="autonomous",
        words="its node has not reported it",
        advice="Restore the connection to the node. Do not rerun it.",
        guide="jobs/autonomous#while-a-node-is-unreachable",
    ),
}


class Ending(Protocol):
    """How a run ended: a run record, a view of it, or a notification about it."""

    @property
    def state(self) -> str: ...
    @property
    def reason(self) -> str | None: ...
    @property
    def node(self) -> str | None: ...
    @property
    def detail(self) -> str: ...


def stopped_responding(node: str | None) -> str:
    return f"{node or 'its node'} stopped responding"


def lost_cause(run: Ending) -> str:
    """Complete "Lost: ...". Empty for a run that is not lost.

    The table alone cannot say this: `node_down` is also the reason of a run that got no node.
    """
    if run.state != RunState.LOST or not run.reason:
        return ""
    if run.reason == Reason.NODE_DOWN:  # it has a detail only if the node has left the cluster
        return run.detail or stopped_responding(run.node)
    if run.reason == Reason.NODE_RESTARTED and run.node:
        return f"{run.node} restarted and lost track of the run"
    return REASONS[run.reason].label if run.reason in REASONS else reason_words(run.reason)


def reason_words(reason: str | None) -> str:
    """Return a reason as text for the CLI and notifications; empty for None."""
    if not reason:
        return ""
    if reason in REASONS and REASONS[reason].words:
        return REASONS[reason].words
    return reason.replace("_", " ")
