"""The page of triggers and gates, from `GATES`. `test_gates.py` tries each cell through the services."""

from typing import Final, NamedTuple

from croncord.domain.runs.gates import GATES, QUEUE_MAX, Source
from docs.generate.markdown import Page, require_all, table

INTRODUCTION: Final = """
This table shows what happens to a run, depending on what triggered it. The column *Overlap* is for the default policy,
`skip`, while another run of the job is active.
"""
NOTES: Final = f"""
- *Refused* means that the request fails with status 409 and creates no run.
- The time before `start_at` counts like the time after `end_at`.
- The table is for a pause or blackout that is in effect when the run is triggered. If a run that it would stop already
  exists, it is [held](schedules.md#held-runs) instead. Delayed runs are never held. If the cluster cannot start
  one within `misfire.window_seconds`, it is `missed`.
- A job pause skips a delayed run only if the job was paused after the request.
- Approval applies only to jobs with an `approver`. If that is set or raised to `admin` after a delayed run was
  requested, the run waits for approval when it is due. See
  [Approving a step](../workflows/dependencies.md#approving-a-step).
- [Dropped runs](alerts.md#dropped-runs) explains the last column.

The concurrency policy has these exceptions:

- For a job that [runs on every node](../jobs/placement.md#running-on-every-node), the policy applies to each node
  separately.
- With `rollout` or `for_each`, it applies between whole [run groups](../workflows/fan-out.md#rollouts) instead.
- A run of a job with [`wait_for`](../workflows/waiting.md), or one with `--business-date`, is never skipped or replaced
  by the policy. It waits for the active run.
- With `replace`, reruns and the steps of a backfill wait instead of killing the active run.

A job can have up to {QUEUE_MAX:,} queued and running runs. Beyond that, a request or backfill is refused, and a workflow step
or other run group is skipped with the reason `queue_full`.
"""


class _Row(NamedTuple):
    label: str
    source: Source
    has_inputs: bool = False
    rollout: str = "paced"


_ROWS: Final = (
    _Row("Schedule", Source.SCHEDULE),
    _Row("Catch-up", Source.CATCH_UP),
    _Row("Every node, scheduled", Source.EVERY_NODE),
    _Row("Manual", Source.MANUAL),
    _Row("Manual with inputs", Source.MANUAL, has_inputs=True),
    _Row("Delayed", Source.DELAYED),
    _Row("Webhook", Source.WEBHOOK),
    _Row("Webhook with inputs", Source.WEBHOOK, has_inputs=True),
    _Row("Webhook with `respect_pauses`", Source.PAUSABLE_WEBHOOK),
    _Row("Dependency", Source.DEPENDENCY),
    _Row("Backfill", Source.BACKFILL),
    _Row("Dependency in a backfill", Source.BACKFILL_STEP),
    _Row("Rerun", Source.RERUN, rollout="one run"),
    _Row("Rerun from a step, or of a group", Source.RERUN),
)


def page() -> Page:
    require_all(Source, (it.source for it in _ROWS), "docs/generate/gates.py")
    rows = [_cells(it) for it in _ROWS]
    gates = table(list(rows[0]), (list(it.values()) for it in rows))
    return ["# What starts or holds a run", INTRODUCTION, gates, NOTES]


def _cells(row: _Row) -> dict[str, str]:
    gates = GATES[row.source]
    # The webhook's caller can be answered, so no run is created.
    stopped = "refused" if row.source is Source.PAUSABLE_WEBHOOK else "skipped"
    pause = {"ignored": "starts", "holds": "waits"}
    dates = {"ignored": "starts", "scheduled_time": "not due"}
    overlap = {
        "policy": "skipped",
        "queue_with_inputs": "waits" if row.has_inputs else "skipped",
        "own_limit": "starts",
    }
    # No approver has seen a backfill, so its steps always ask.
    optional = "required" if row.source is Source.BACKFILL_STEP else "conditional"
    approval = {"ignored": "no", "optional": optional}
    return {
        "Trigger": row.label,
        "Job paused": pause.get(gates.job_pause, stopped),
        "Cluster paused": pause.get(gates.cluster_pause, stopped),
        "Calendar blocks": "starts" if gates.calendar == "ignored" else "skipped",
        "After `end_at`": dates.get(gates.calendar, stopped),
        "Overlap": overlap.get(gates.overlap, "waits"),
        "Lock held": "waits",
        "Approval": approval.get(gates.approval, gates.approval),
        "`wait_for`": "waits",
        "`rollout`": row.rollout,
        "Deadline": "yes" if gates.deadline else "no",
        "Alert if dropped": "if persistent" if gates.skip_alert == "persistent" else "always",
    }
