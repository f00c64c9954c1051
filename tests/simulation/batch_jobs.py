"""Random batch jobs, and their API definitions."""

import random
from dataclasses import asdict
from datetime import timedelta
from typing import Any

from tests.simulation.batch_days import EACH_BUSINESS_DAY, RULES
from tests.simulation.batch_history import (
    DAY_STARTS_AT,
    FAILURE,
    NEVER,
    NO_RETRY,
    NOTHING,
    START,
    STEADY_SECONDS,
    WARNING,
    BatchJob,
    Pace,
)

DATED_FILE = "/in/orders-{date}.csv"
INBOX = "/inbox/*.csv"
CALENDAR = "holidays"
_EXIT_CODES = (
    (0,),
    (0, 0, 0, 0, WARNING, NOTHING, FAILURE),
    (0, 0, 0, WARNING, NOTHING, FAILURE, FAILURE, NO_RETRY),
)


def busy_jobs(rng: random.Random, nodes: tuple[str, ...]) -> list[BatchJob]:
    """Return jobs for two busy minutes, upstream jobs first."""

    def job(name: str, group_chance: float = 0, **fields) -> BatchJob:
        if rng.random() < group_chance:
            items = {"items": tuple("edcba"[: rng.randint(2, 5)])}
            fields |= _rollout(rng) | rng.choice([items, items, {"nodes": nodes}])
        return BatchJob(
            name=name,
            exit_codes=rng.choice(_EXIT_CODES),
            retries=rng.choice([0, 1]),
            overlap=rng.choice(["skip", "skip", "queue_one", "queue_all", "replace", "allow"]),
            delivery=rng.choice(["at_most_once", "at_least_once"]),
            locks=rng.choice([(), (), (), ("db:2",)]),
            **fields,
        )

    def wait(*jobs: str) -> dict[str, Any]:
        awaited = rng.choice(jobs)
        return {
            "awaited_job": awaited,
            "awaits_previous": rng.random() < 0.25,
            "awaited_file": DATED_FILE if not awaited or rng.random() < 0.3 else "",
            "wait_seconds": rng.choice([20, 60]),
            "wait_expired": rng.choice(["miss", "skip", "run"]),
        }

    def maybe(fields: dict[str, Any]) -> dict[str, Any]:
        return fields if rng.random() < 0.25 else {}

    patch_schedule = rng.choice([{"after_end_seconds": 25}, {"times": (15, 25, 85)}])
    return [
        job("load", 0.5, times=(15, 35, 95)),
        job("list", times=(12, 50, 88)),
        job("each", after="list", takes_items=True, **_rollout(rng), **maybe(wait("load", ""))),
        job("sum", after="each"),
        job("patch", 1, **patch_schedule, **maybe(wait("load", ""))),
        job("verify", 0.2, after="patch", after_on=rng.choice(["success", "failure", "always"])),
        job("report", 0.3, times=(20, 60, 92), **wait("load", "load", "each", "sum", "")),
        job("inbox", after_end_seconds=1, awaited_file=INBOX, **maybe({"items": ("a", "b")})),
        job("poll", after_end_seconds=15),
    ]


def _rollout(rng: random.Random) -> dict[str, Any]:
    paces = (
        Pace(rng.choice([0, 0, 1, 2]), rng.choice([smallest, 2, 2, "50%"]), rng.choice([0, 3]))
        for smallest in ("10%", 1)  # the percentage rounds down to zero
    )
    return {"paces": tuple(paces), "max_failures": rng.choice([None, 0, 1, "40%"])}


def month_end_jobs(rng: random.Random) -> list[BatchJob]:
    """Return a job for each schedule with business days, and a group that waits for the first."""
    jobs = [
        BatchJob(f"day-{letter}", day_rule=rule, overlap="queue_all")
        for letter, rule in zip("abcdefghi", RULES, strict=True)
    ]
    closing = BatchJob(
        "close",
        day_rule=rng.choice([EACH_BUSINESS_DAY, rng.choice(list(RULES))]),
        items=("eu", "us"),
        awaited_job="day-a",
        awaits_previous=rng.random() < 0.7,
        wait_seconds=60,
        **_rollout(rng),
    )
    return [*jobs, closing]


def revision_fields(job: BatchJob, revision: int) -> dict[str, Any]:
    """Return the fields that an edit changes."""
    fields = {"environment": {"REVISION": str(revision)}}
    if len(job.paces) > 1:
        fields["rollout"] = asdict(job.paces[revision]) | {"max_failures": job.max_failures}
    return fields


def api_fields(job: BatchJob, schedule_ends_at: str) -> dict[str, Any]:
    """Return the request body that creates the job."""
    fields = {
        "name": job.name,
        "script": " ".join(map(str, job.exit_codes)),
        "exit_codes": {"warning": [WARNING], "nothing": [NOTHING], "no_retry": [NO_RETRY]},
        "day_starts_at": str(DAY_STARTS_AT)[:5],
        "business_days": {"calendars": [CALENDAR]},
        "overlap": job.overlap,
        "delivery": job.delivery,
        "locks": list(job.locks),
        "retries": {"count": job.retries, "delay_seconds": 1},
        "misfire": {"policy": "run_all", "window_seconds": 7 * 86400 if job.day_rule else 30},
    }
    if job.after:
        fields |= {"schedule": "@manual", "after": [{"job": job.after, "on": job.after_on}]}
    else:
        fields |= {"schedule": _schedule(job), "end_at": schedule_ends_at}
    if job.nodes:
        fields["target"] = {"every_node": True}
    elif job.is_group:
        fields["for_each"] = {"items": list(job.items)} if job.items else {"from": job.after}
    return fields | _wait_fields(job) | revision_fields(job, 0)


def _schedule(job: BatchJob) -> list[str]:
    times = [f"{START + timedelta(seconds=it):%S %M %H} * * *" for it in job.times]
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
