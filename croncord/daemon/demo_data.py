"""The contents of the demo cluster: sample jobs, and a history of real runs made by backfills."""

import asyncio
import tomllib
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from importlib import resources
from pathlib import Path

from croncord.client.http import Transport
from croncord.features.backfills import operations as backfills
from croncord.features.calendars.operations import PUT_CALENDAR, CalendarDefinition
from croncord.features.heartbeats.operations import GET_PING, Ping
from croncord.operations import Json, jobs, webhooks

_DAY = timedelta(days=1)
_CRM_SCHEDULES = {"crm-contacts": "10 0 * * *", "crm-leads": "40 1 * * *", "crm-deals": "5 3 * * *"}
_CRM_SCRIPT = """\
if [ -e "$OUTAGE_FILE" ]; then echo "Failed to connect to crm.example port 443" >&2; exit 7; fi
count=$((RANDOM % 400 + 100))
echo "$count sample records synchronized"
echo "::metric records=$count"
"""
_MAINTENANCE: Json = {"description": "Sample maintenance window.", "times": ["04:00-06:00"]}


def sample_jobs(directory: Path) -> dict[str, Json]:
    """Return the job definitions by name, each after its upstream jobs."""
    text = resources.files(__package__).joinpath("demo_jobs.toml").read_text(encoding="utf-8")
    found: dict[str, Json] = {job["name"]: job for job in tomllib.loads(text)["jobs"]}
    for name, schedule in _CRM_SCHEDULES.items():
        found[name] = {
            "description": "Sample job that failed in a simulated outage. A rerun succeeds.",
            "schedule": schedule,
            "tags": ["demo", "crm"],
            "environment": {"OUTAGE_FILE": str(directory / "outage")},
            "script": _CRM_SCRIPT,
        }
    return found


async def fill(client: Transport, requester: Transport, directory: Path) -> None:
    """Create the samples and run their last week, with failures on the last day.

    `requester` starts the run that needs approval, because users cannot approve their own runs.
    """
    await client.call(PUT_CALENDAR, CalendarDefinition(calendar="maintenance", body=_MAINTENANCE))
    samples = sample_jobs(directory)
    for name, job in samples.items():
        await client.call(jobs.PUT_JOB, jobs.JobUpdate(job=name, body=job))

    now = datetime.now(UTC).replace(microsecond=0)
    daily = ("daily-sales", "nightly-report", *_CRM_SCHEDULES)
    await asyncio.gather(
        _backfill(client, daily, now - 7 * _DAY, now - _DAY),
        _backfill(client, ["thumbnails"], now - _DAY / 2, now),
        _backfill(client, ["disk-check"], now - timedelta(hours=1), now),
    )
    mistyped = samples["extract-stock"] | {"environment": {"COLUMN": "quantitiy"}}
    await client.call(jobs.PUT_JOB, jobs.JobUpdate(job="extract-stock", body=mistyped))
    (directory / "outage").touch()
    await _backfill(client, daily, now - _DAY, now)
    (directory / "outage").unlink()

    await client.call(jobs.RUN_JOB, jobs.JobStart(job="slow-import"))
    await _report_external_run(client, "mainframe-dump")
    refund = jobs.RunBody(parameters={"ORDER": "10482", "REASON": "damaged"})
    await requester.call(jobs.RUN_JOB, jobs.JobStart(job="refund-order"), body=refund)


async def _report_external_run(client: Transport, job: str) -> None:
    wanted = webhooks.WebhookDefinition(job=job, body={"name": "mainframe", "purpose": "report"})
    *_, job_id, key = (await client.call(webhooks.CREATE_WEBHOOK, wanted)).value.url.split("/")
    await client.call(GET_PING, Ping(job_id=job_id, key=key))


async def _backfill(
    client: Transport, names: Sequence[str], since: datetime, until: datetime
) -> None:
    """Backfill the jobs and their downstream jobs, and wait for the runs to finish."""
    body = backfills.BackfillBody(since=since, until=until, max_parallel=3, fire_dependents=True)
    for name in names:
        await client.call(backfills.START_BACKFILL, backfills.BackfillStart(job=name, body=body))
    for name in names:
        query = backfills.BackfillQuery(job=name)
        while (await client.call(backfills.LIST_BACKFILLS, query)).value.items:
            await asyncio.sleep(0.2)
