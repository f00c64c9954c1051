"""Random batch jobs and user actions. Each theme makes the situations of a few rules frequent."""

import random
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from tests.simulation.batch.days import DAY_SECONDS, EACH_BUSINESS_DAY, RULES
from tests.simulation.batch.history import (
    FAILURE,
    NO_RETRY,
    NOTHING,
    WARNING,
    BatchJob,
    Pace,
    Zone,
)
from tests.simulation.batch.jobs import DATED_FILE, INBOX

_EXIT_CODES = (
    (0,),
    (0, 0, 0, 0, WARNING, NOTHING, FAILURE),
    (0, 0, 0, WARNING, NOTHING, FAILURE, FAILURE, NO_RETRY),
)
_ZONES = (
    Zone(),
    Zone("Asia/Kolkata", "17:31"),
    Zone("America/New_York", "07:01"),
    Zone("Pacific/Pago_Pago", "01:00"),
)
"""Monday ends after 90 simulated seconds, and in the last zone after 30."""
_ZONES_AHEAD = (Zone("Pacific/Tarawa", "00:00"), Zone("Pacific/Auckland", "00:00"))
"""Their date differs from that of UTC for all or most of the simulation."""
_NODES = ("n1", "n2", "n3")


@dataclass(frozen=True)
class Theme:
    jobs: Callable[[random.Random], list[BatchJob]]
    """Returns upstream jobs first."""
    actions: Mapping[str, int]
    """The relative frequency of each action of `ThemeUsers`."""
    started: tuple[str, ...] = ()
    """The jobs that users start."""
    backfilled: tuple[str, ...] = ()
    backfill_periods: tuple[tuple[int, int], ...] = ((-3, 90), (-1, 90))
    """The first day, counted from today, and the length in seconds."""


def _mixed_jobs(rng: random.Random) -> list[BatchJob]:
    def job(name: str, group_chance: float = 0, **fields) -> BatchJob:
        if rng.random() < group_chance:
            items = {"items": tuple("edcba"[: rng.randint(2, 5)])}
            fields |= _rollout(rng) | rng.choice([items, items, {"nodes": _NODES}])
        return BatchJob(
            name=name,
            exit_codes=rng.choice(_EXIT_CODES),
            retries=rng.choice([0, 1]),
            overlap=rng.choice(["skip", "skip", "queue_one", "queue_all", "replace", "allow"]),
            delivery=rng.choice(["at_most_once", "at_least_once"]),
            locks=rng.choice([(), (), (), ("db:2",)]),
            zone=rng.choice(_ZONES),
            has_blackouts="after_end_seconds" not in fields and rng.random() < 0.25,
            **fields,
        )

    def wait(*jobs: str) -> dict[str, Any]:
        awaited = rng.choice(jobs)
        return {
            "awaited_job": awaited,
            "awaits_previous": rng.random() < 0.25,
            "awaited_file": DATED_FILE if not awaited or rng.random() < 0.3 else "",
            **_limit(rng),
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


def _rollout_jobs(rng: random.Random) -> list[BatchJob]:
    def job(name: str, *paces: Pace, **fields) -> BatchJob:
        return BatchJob(
            name,
            paces=paces,
            max_failures=rng.choice([None, 0, 1, 1]),
            overlap=rng.choice(["skip", "queue_one", "allow"]),
            zone=rng.choice(_ZONES),
            **fields,
        )

    slow = Pace(rng.choice([0, 1]), 1, 12)  # long enough to notice that a node is down
    careful = Pace(rng.choice([1, 1, 2]), rng.choice([2, "100%"]), 5)
    return [
        job("patch", slow, slow, nodes=_NODES, times=(12, 80), exit_codes=(0,) * 7 + (NOTHING,)),
        BatchJob("verify", after="patch", has_blackouts=True),
        BatchJob("revert", after="patch", after_on="failure"),
        job("scan", Pace(batch=2), Pace(), nodes=_NODES, times=(35, 70), needs_containers=True),
        job(
            "sync",
            careful,
            Pace(0, 1, 5),
            items=tuple("edcba"),
            times=(14, 40, 66),
            exit_codes=(0, 0, 0, 0, NOTHING, NOTHING, NOTHING, FAILURE),
            retries=rng.choice([0, 1]),
            has_blackouts=True,
        ),
        job(
            "reindex",
            *[Pace(0, 1, 5)] * 2,
            items=tuple("abcde"),
            times=(10, 64),
            has_blackouts=True,
        ),
        BatchJob("notify", after="sync", after_on="always"),
        BatchJob(
            "report", times=(16, 45, 75), awaited_file=DATED_FILE, has_blackouts=True, **_limit(rng)
        ),
    ]


def _waiting_jobs(rng: random.Random) -> list[BatchJob]:
    def job(name: str, **fields) -> BatchJob:
        return BatchJob(name, zone=rng.choice(_ZONES), **fields)

    # The runs of `vacuum` keep others queued between the end of their wait and their start.
    queued = {"locks": ("db",)}
    return [
        job("extract", times=(11, 26, 95), exit_codes=(0,) * 5 + (FAILURE,), slowness=2),
        job(
            "load",
            after="extract",
            exit_codes=(0,) * 9 + (FAILURE,),
            items=rng.choice([(), ("a", "b")]),
        ),
        job("report", times=(12, 28, 60), awaited_job="load", **queued, **_limit(rng)),
        BatchJob("rates", times=(8, 13, 18, 23, 36), exit_codes=(0, 0, FAILURE)),
        BatchJob("audit", times=(13, 50), awaited_job="rates", **_limit(rng)),
        job("orders", times=(20, 40, 60), awaited_file=DATED_FILE, **queued, **_limit(rng)),
        job(
            "totals",
            times=(45,),
            awaited_job="totals",
            awaits_previous=True,
            wait_seconds=40,
            exit_codes=(0, 0, 0, FAILURE),
        ),
        job("vacuum", after_end_seconds=1, slowness=4, **queued),
        job("inbox", after_end_seconds=1, awaited_file=INBOX),
        BatchJob("close", times=(22, 50), zone=rng.choice(_ZONES_AHEAD), is_zone_in_schedule=True),
    ]


def _workflow_jobs(rng: random.Random) -> list[BatchJob]:
    def job(name: str, **fields) -> BatchJob:
        return BatchJob(name, overlap="allow", zone=rng.choice(_ZONES), **fields)

    tolerant = {"paces": (Pace(batch=2),) * 2, "max_failures": 1}
    often_failing = (0, 0, FAILURE)
    return [
        job(
            "prepare",
            times=(12, 27, 42, 57, 72, 87),
            most_items=2,
            exit_codes=(0,) * 9 + (NOTHING,),
        ),
        job("orders", after="prepare", exit_codes=(0,) * 5 + (NOTHING, NOTHING, FAILURE)),
        job("refunds", after="prepare", takes_items=True, exit_codes=often_failing, **tolerant),
        job("merge", after="refunds"),
        job("unmount", after="merge", after_on="always"),
        job("publish", joined=("orders", rng.choice(["refunds", "merge"]))),
        job("cleanup", after="publish", after_on="always"),
        job("export", times=(11, 28, 45), items=tuple("abc"), exit_codes=often_failing, **tolerant),
        job("bundle", after="export"),
        job("fetch", times=(13, 33, 53, 73), exit_codes=(FAILURE, NOTHING), retries=2),
    ]


def _month_end_jobs(rng: random.Random) -> list[BatchJob]:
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


def _rollout(rng: random.Random) -> dict[str, Any]:
    paces = (
        Pace(rng.choice([0, 0, 1, 2]), rng.choice([smallest, 2, 2, "50%"]), rng.choice([0, 3]))
        for smallest in ("10%", 1)  # the percentage rounds down to zero
    )
    return {"paces": tuple(paces), "max_failures": rng.choice([None, 0, 1, "40%"])}


def _limit(rng: random.Random) -> dict[str, Any]:
    return {
        "wait_seconds": rng.choice([20, 60]),
        "wait_expired": rng.choice(["miss", "skip", "run"]),
    }


MIXED = Theme(
    _mixed_jobs,
    {
        "manual": 4,
        "backfill": 1,
        "rerun": 3,
        "resume": 5,
        "release": 2,
        "cancel": 1,
        "kill_group": 2,
        "hold": 2,
        "edit": 3,
    },
    started=("load", "load", "list", "patch", "report", "report", "poll"),
    backfilled=("load", "list"),
)
ROLLOUTS = Theme(
    _rollout_jobs,
    {"hold": 6, "freeze": 1, "manual": 2, "resume": 2, "edit": 1},
    started=("sync", "scan", "report"),
)
WAITS = Theme(
    _waiting_jobs,
    {"correct_input": 6, "manual": 3, "several_dates": 1, "backfill": 3, "resume": 2, "hold": 1},
    started=("report", "report", "orders", "extract"),
    backfilled=("extract", "orders", "totals", "totals", "close"),
    backfill_periods=((-1, 90), (-4, DAY_SECONDS + 30), (-3, 2 * DAY_SECONDS + 60)),
)
WORKFLOWS = Theme(
    _workflow_jobs,
    {"manual": 2, "repair": 5, "resume": 2, "rerun": 1, "backfill": 1, "hold": 1},
    started=("prepare", "export", "fetch"),
    backfilled=("export",),
)
MONTH_END = Theme(_month_end_jobs, {})
THEMES = (MIXED, ROLLOUTS, WAITS, WORKFLOWS, MONTH_END)
"""Seeds take them in turn."""
