"""Random workflows, and the API definitions of their jobs."""

import random
from collections.abc import Iterator, Sequence
from typing import Any

from tests.simulation.workflow.history import ANY_NODE, DEFAULT_VALUE, PARAMETER, JobDefinition

DAY_SECONDS = 86400
PERIOD_SECONDS = 20
_SCHEDULES = {None: "@manual", PERIOD_SECONDS: "*/20 * * * * *", DAY_SECONDS: "0 0 * * *"}
_OVERLAPS = ("skip", "skip", "queue_one", "queue_all", "replace", "allow")
_CONDITIONS = ("success",) * 6 + ("failure", "always")
_LOCKS = ({},) * 6 + ({"db": 1}, {"db": 1}, {"pool": 2}, {"db": 1, "pool": 2})
_SHAPES = (
    ((), (0,), (1,)),
    ((), (0,), (0,), (1, 2)),
    ((), (0,), (0,), (1, 2), (3,)),
    ((), (0,), (1,), (0, 2)),
)
"""Chains and diamonds, as the indexes of each step's upstream steps."""


def random_jobs(rng: random.Random, nodes: Sequence[str]) -> dict[str, JobDefinition]:
    """Return two workflows and two jobs that share a lock and a schedule, upstream jobs first."""
    jobs = [
        *_workflow(rng, "a", nodes, DAY_SECONDS),
        *_workflow(rng, "b", nodes, rng.choice([PERIOD_SECONDS, PERIOD_SECONDS, None])),
    ]
    lock = rng.choice(["db", "tape"])
    jobs += [
        JobDefinition(
            name=name,
            locks={lock: 1},
            overlap=rng.choice(_OVERLAPS),
            period_seconds=PERIOD_SECONDS,
            seconds=rng.choice([1.0, 4.0]),
        )
        for name in ("vacuum", "dump")
    ]
    return {job.name: job for job in jobs}


def _workflow(
    rng: random.Random, prefix: str, nodes: Sequence[str], period_seconds: int | None
) -> Iterator[JobDefinition]:
    shape = rng.choice(_SHAPES) if rng.random() < 0.7 else _random_shape(rng)
    for index, upstream in enumerate(shape):
        yield JobDefinition(
            name=f"{prefix}{index}",
            after={f"{prefix}{each}": rng.choice(_CONDITIONS) for each in upstream},
            after_mode="all" if rng.random() < (0.7 if len(upstream) > 1 else 0.3) else "any",
            targets=rng.choice([(ANY_NODE,)] * 6 + [tuple(nodes), tuple(nodes[1:])]),
            has_parameter=rng.random() < (0.6 if upstream else 0.85),
            locks=rng.choice(_LOCKS),
            overlap=rng.choice(_OVERLAPS),
            period_seconds=None if upstream else period_seconds,
            seconds=rng.choice([0.2, 0.5, 1.0, 3.0]),
            fail_percent=rng.choice([0, 0, 15, 30]),
            retries=rng.choice([0, 0, 0, 1]),
            delivery=rng.choice(["at_most_once", "at_least_once"]),
        )


def _random_shape(rng: random.Random) -> list[Sequence[int]]:
    steps = range(rng.randint(2, 5))
    return [sorted(rng.sample(range(step), min(step, rng.randint(1, 2)))) for step in steps]


def api_fields(job: JobDefinition, schedule_ends_at: str) -> dict[str, Any]:
    """Return the request body that creates the job."""
    output = job.output_name("{node}" if job.is_every_node else ANY_NODE)
    fields = {
        "name": job.name,
        "script": f"play {job.seconds} {job.fail_percent} 0 {output}",
        "schedule": _SCHEDULES[job.period_seconds],
        "after": [{"job": name, "on": condition} for name, condition in job.after.items()],
        "locks": [name if limit == 1 else f"{name}:{limit}" for name, limit in job.locks.items()],
        "overlap": job.overlap,
        "delivery": job.delivery,
        "retries": {"count": job.retries, "delay_seconds": 1},
        "misfire": {"window_seconds": 60},
    }
    if job.after:
        fields["after_mode"] = job.after_mode
    if job.is_every_node:
        fields["target"] = {"every_node": True, "nodes": list(job.targets)}
    if job.has_parameter:
        fields["parameters"] = [{"name": PARAMETER, "default": DEFAULT_VALUE}]
    if job.period_seconds == PERIOD_SECONDS:
        fields["end_at"] = schedule_ends_at
    return fields
