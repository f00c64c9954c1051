"""The page of notification events."""

from typing import Final, get_args

from croncord.domain.notifications.model import DEFAULT_KINDS, JOB_KINDS, Kind
from docs.generate.markdown import Page, code, require_all, table

JOBS: Final = """
[Choose the events](alerts.md) for the cluster, or with `notify.on` for one job. A job with `rollout` or
`for_each` sends one notification for [each group](workflows.md#the-result-of-a-group), not for each run.
A notification names the business date, file and parameters that set its run apart from the job's other runs.
Channels with the [style](alerts.md) `changes` combine alerts and recoveries.
"""
CLUSTER: Final = """
The [default channels](alerts.md#routing) also receive notifications about the cluster itself. To turn off quorum
alerts, run `croncord notification settings --no-quorum-alarm`.
"""
_OF_JOBS: Final[dict[Kind, str]] = {
    "failure": "A run failed or timed out and has no retries left.",
    "recovery": "A run succeeded after an alert, and the job has no [open failures](problems.md) left. "
    "It is sent without a run if the alert ends in another way, for example because the job was deleted.",
    "warning": "A run succeeded with a [warning](../jobs/retries.md#warnings). It is sent instead of `success`.",
    "success": "A run succeeded. If the run also sends a `recovery`, only the `recovery` is sent.",
    "output": "A run wrote to standard output or standard error, whatever its result. Like cron's `MAILTO`, it is sent "
    "for every such run, also within a group, and [contains the output](alerts.md#output-of-runs).",
    "missed": "A run could not be started, or was [dropped](alerts.md#dropped-runs). Runs with the same "
    "cause within one minute are combined into one notification.",
    "lost": "A run was [lost](states.md), for example because its node stopped responding.",
    "late": "No run has succeeded within `expect_within_seconds`. This is the "
    "[late alert](alerts.md#late-alerts). It is unrelated to the run reason `late`.",
    "too_long": "A run exceeded its [expected duration](alerts.md#long-running-alerts), or a job is about to "
    "miss or has missed its [deadline](alerts.md#deadlines-slas).",
    "unusual": "A run [differs greatly from previous runs](alerts.md#unusual-runs).",
    "approval": "A run is waiting for [approval](../secure/approvals.md).",
}
_NOT_CHOSEN: Final[dict[Kind, str]] = {
    "unusual": "whenever `too_long` is on",
    "approval": "regardless of `notify.on`",
}
"""When the job events that `notify.on` cannot name are sent."""
_OF_CLUSTER: Final[dict[Kind, str]] = {
    "node_down": "A node has been [down for a minute](alerts.md#node-alerts).",
    "node_up": "After `node_down`, the node is up again or was removed.",
    "no_quorum": "A node has been [unable to reach a quorum](alerts.md#cluster-alerts).",
    "quorum": "The quorum is restored.",
    "delayed": "The cluster's own delay has [repeatedly](alerts.md#cluster-alerts) skipped scheduled "
    "runs or started them late. One failover or short stall does not send it.",
    "on_time": "After `delayed`, runs start on time again.",
    "source_failure": "A commit of a [git source](../automate/git-sources.md) failed or is held, or two fetches in a "
    "row failed.",
    "source_recovery": "After `source_failure`, the problem is gone or the source was deleted.",
    "source_warning": "A commit discarded an override or ended a rollback.",
    "adoption_problem": "An [adopted entry](../start/move-from-cron.md) is in conflict or has changed, or its adoption or "
    "release has not finished after five minutes. It goes to the job's channels, regardless of `notify.on`.",
    "adoption_recovery": "After `adoption_problem`, the conflict is over, or the adoption or release has ended.",
    "cluster_problem": "A certificate, the CA or an API token [is about to expire](problems.md#expiries), or "
    "there is another [open problem](problems.md) without an event of its own, such as a full disk or a "
    "failing channel.",
    "cluster_recovery": "After `cluster_problem`, the problem has ended.",
    "clock": "The cluster's clock was ahead and has been set back, so the next scheduled times were recalculated.",
    "calendar": "A [calendar URL](../jobs/calendars.md#subscribing-to-a-calendar-url) cannot be downloaded, or can be "
    "downloaded again.",
}
_OTHERS: Final[dict[Kind, str]] = {
    "problems": "A channel with the [style](alerts.md) `changes` gets a combined update or "
    "a reminder.",
    "report": "The [weekly report](alerts.md#weekly-report) is due.",
    "test": "A user tests a channel, or a Teams channel has been idle for eight weeks.",
}


def page() -> Page:
    require_all(get_args(Kind), _OF_JOBS | _OF_CLUSTER | _OTHERS, "docs/generate/events.py")
    rows = ([code(kind), about, _is_on(kind)] for kind, about in _OF_JOBS.items())
    return [
        "# Notification events",
        "## Job events",
        JOBS,
        table(("Event", "Sent when", "On by default"), rows),
        "## Cluster events",
        CLUSTER,
        _table(_OF_CLUSTER),
        "## Other events",
        _table(_OTHERS),
    ]


def _is_on(kind: Kind) -> str:
    if kind not in JOB_KINDS:
        return f"yes, {_NOT_CHOSEN[kind]}"
    return "yes" if kind in DEFAULT_KINDS else "no"


def _table(events: dict[Kind, str]) -> str:
    return table(("Event", "Sent when"), ([code(kind), about] for kind, about in events.items()))
