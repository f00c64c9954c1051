"""The API definitions of batch jobs."""

from dataclasses import asdict
from typing import Any

from tests.simulation.batch.history import (
    NEVER,
    NO_RETRY,
    NOTHING,
    STEADY_SECONDS,
    WARNING,
    BatchJob,
)

DATED_FILE = "/in/orders-{date}.csv"
INBOX = "/inbox/*.csv"
CALENDAR = "holidays"
MAINTENANCE, FREEZE = "maintenance", "freeze"
"""The calendars with planned and with sudden blackouts."""


def revision_fields(job: BatchJob, revision: int) -> dict[str, Any]:
    """Return the fields that an edit changes."""
    values = {"REVISION": revision, "SLOWNESS": job.slowness, "MOST_ITEMS": job.most_items}
    fields = {"environment": {name: str(value) for name, value in values.items()}}
    if len(job.paces) > 1:
        fields["rollout"] = asdict(job.paces[revision]) | {"max_failures": job.max_failures}
    return fields


def api_fields(job: BatchJob, schedule_ends_at: str) -> dict[str, Any]:
    """Return the request body that creates the job."""
    fields = {
        "name": job.name,
        "script": " ".join(map(str, job.exit_codes)),
        "exit_codes": {"warning": [WARNING], "nothing": [NOTHING], "no_retry": [NO_RETRY]},
        "timezone": "UTC" if job.is_zone_in_schedule else job.zone.name,
        "day_starts_at": job.zone.day_starts_at,
        "calendars": [MAINTENANCE, FREEZE] if job.has_blackouts else [],
        "business_days": {"calendars": [CALENDAR]},
        "overlap": job.overlap,
        "delivery": job.delivery,
        "locks": list(job.locks),
        "retries": {"count": job.retries, "delay_seconds": 1},
        "misfire": {"policy": "run_all", "window_seconds": 7 * 86400 if job.day_rule else 30},
    }
    if job.upstream:
        after = [{"job": it, "on": job.after_on} for it in job.upstream]
        mode = "all" if job.joined else "any"
        fields |= {"schedule": "@manual", "after": after, "after_mode": mode}
    else:
        fields |= {"schedule": _schedule(job), "end_at": schedule_ends_at}
    if job.needs_containers:
        fields["container"] = {"image": "busybox"}
    if job.nodes:
        fields["target"] = {"every_node": True}
    elif job.is_group:
        fields["for_each"] = {"items": list(job.items)} if job.items else {"from": job.after}
    return fields | _wait_fields(job) | revision_fields(job, 0)


def _schedule(job: BatchJob) -> list[str]:
    form = f"@oncalendar %H:%M:%S {job.zone.name}" if job.is_zone_in_schedule else "%S %M %H * * *"
    times = [job.zone.clock_at(it).strftime(form) for it in job.times]
    return times or [job.day_rule or f"@after-end {job.after_end_seconds}s"]


def _wait_fields(job: BatchJob) -> dict[str, Any]:
    conditions = []
    if job.awaited_job:
        day = {"date": "previous"} if job.awaits_previous else {}
        conditions.append({"job": job.awaited_job, **day})
    if job.awaited_file:
        rules = {"min_bytes": 1, "steady_seconds": STEADY_SECONDS, "new": job.takes_new_files}
        conditions.append({"file": job.awaited_file, **rules})
    limit = {"wait_until": f"{job.wait_seconds}s", "wait_expired": job.wait_expired}
    return {"wait_for": conditions} | (limit if job.wait_seconds < NEVER else {})
