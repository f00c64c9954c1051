"""The planner's order and the commit together reach any valid set of dependencies."""

import random

import pytest

from croncord.operations.job_plans import DesiredJobs, PlanRequest
from tests.support.backend.services import ADMIN

pytestmark = pytest.mark.heavy


def random_workflow(rng, existing):
    names = rng.sample("abcdefgh", 5)
    freed = sorted(existing.difference(names))
    for position, name in enumerate(names):
        after, wait_for = (
            [{"job": it} for it in names[:position] if rng.random() < 0.3] for _ in range(2)
        )
        wait_for = [it for it in wait_for if it not in after]
        job = {"name": name, "script": "true\n", "after": after, "wait_for": wait_for}
        if freed and name not in existing and rng.random() < 0.6:
            job["renamed_from"] = freed.pop()
        yield job


@pytest.mark.full
async def test_one_change_renames_deletes_and_reverses_dependencies(backend):
    rng, stored = random.Random(1), backend.replica.state.jobs
    for _ in range(100):
        jobs = list(random_workflow(rng, {it.name for it in stored.values()}))
        rng.shuffle(jobs)
        body = DesiredJobs(jobs=tuple(jobs), prune=True)
        await backend.services.plans.apply(ADMIN, PlanRequest(body=body, brief=True))
        assert {it.name: it.spec.upstream_jobs for it in stored.values()} == {
            job["name"]: [it["job"] for it in job["after"] + job["wait_for"]] for job in jobs
        }
