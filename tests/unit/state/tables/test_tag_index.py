"""The index of jobs by tag gives what a scan of all jobs gives."""

import random

import pytest

from croncord.state.jobs import DeleteJob
from tests.support.builders import Cluster

TAGS = ("a", "b", "c", "d")


@pytest.mark.parametrize("seed", range(3))
def test_index_follows_created_retagged_and_deleted_jobs(seed):
    rng, cluster = random.Random(seed), Cluster()
    state = cluster.state
    for _ in range(100):
        name = f"job{rng.randrange(10)}"
        if (job := state.job_named(name)) and rng.random() < 0.3:
            assert not cluster.do(DeleteJob(at=cluster.now, by="user:ada", job_id=job.id)).refusal
        else:
            cluster.add_job(name, tags=tuple(rng.sample(TAGS, rng.randrange(4))))
        if rng.random() < 0.1:
            state.rebuild_indexes()
        for tags in map(frozenset, ("a", "ab", "bcd", "x", "ax")):
            with_any = [job.id for job in state.jobs.values() if tags & {*job.spec.tags}]
            with_all = {job.id for job in state.jobs.values() if tags <= {*job.spec.tags}}
            assert state.tagged.in_table_order(state.tagged.with_any(tags)) == with_any
            assert state.tagged.with_all(tags) == with_all
