"""Old job versions are stored outside of memory, and runs do not read them."""

import gc
import random
import tracemalloc

import pytest
from msgspec.structs import replace

from croncord.domain.model import Job, JobSpec
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import LogInfo, Run, run_id
from croncord.state.apply import apply
from croncord.state.image import decode_image, encode_image
from croncord.state.snapshot import copy_state
from croncord.state.state import ClusterState
from croncord.state.tables.job_versions import VERSIONS_KEPT
from croncord.state.tables.packed_table import Stored
from tests.support.builders import NOON, Cluster, at

pytestmark = pytest.mark.heavy


class CountingStore:
    """Counts how often stored entries are read."""

    def __init__(self):
        self.reads = 0

    def __call__(self, data):
        return Entry(self, data)


class Entry(Stored):
    def __init__(self, store, data):
        self._store, self._data = store, data

    def read(self):
        self._store.reads += 1
        return self._data


class UncheckedCluster(Cluster):
    """Skips `check`, which reads every entry."""

    def do(self, command):
        return apply(self.state, command)


def job_at(job_id: str, version: int, script: str = "true", **fields) -> Job:
    return Job(
        id=job_id,
        version=version,
        spec=JobSpec(name=f"job-{job_id}", script=script, **fields),
        created_at=NOON,
        updated_at=at(version),
        updated_by="user:ada",
        anchor=NOON,
        next_due=None,
    )


def run_of(job: Job, number: int, **fields) -> Run:
    return Run(
        id=run_id(job.id, at(number)),
        job_id=job.id,
        job=job.name,
        job_version=job.version,
        script_sha256="0" * 64,
        nominal_time=at(number),
        due_at=at(number),
        trigger="manual",
        decided_at=at(number),
        **{"state": RunState.PENDING, **fields},
    )


def restored(state: ClusterState, store) -> ClusterState:
    return decode_image(encode_image(copy_state(state), []), store)[0]


def edited_cluster(store: CountingStore, jobs: int) -> Cluster:
    cluster = UncheckedCluster()
    for version in range(VERSIONS_KEPT):
        for number in range(jobs):
            cluster.add_job(f"job-{number}", description=str(version))
    cluster.state = restored(cluster.state, store)
    return cluster


def test_runs_of_the_current_version_read_no_stored_versions():
    store = CountingStore()
    cluster = edited_cluster(store, jobs=50)
    cluster.run_until(at(60))
    runs = cluster.claim_all()
    for run in runs:
        cluster.finish(run)
    assert (len(runs), len(cluster.state.open_runs), store.reads) == (50, 0, 0)


def test_an_old_version_is_read_once_while_runs_use_it():
    store = CountingStore()
    cluster = edited_cluster(store, jobs=50)
    runs = [cluster.trigger(job) for job in list(cluster.state.jobs.values())]
    for run in runs:
        cluster.add_job(run.job)
    before = store.reads
    for run in runs * 5:
        assert cluster.state.job_version(run.job_id, run.job_version).version == VERSIONS_KEPT
    assert store.reads - before <= len(runs)


@pytest.mark.parametrize("seed", range(3))
def test_retention_and_lookups_equal_the_plain_computation(seed):
    dice, state = random.Random(seed), ClusterState()
    expected: dict[str, list[Job]] = {"a": [], "b": []}
    for step in range(1, 500):
        job_id, choice = dice.choice("ab"), dice.random()
        job, runs = state.jobs.get(job_id), state.runs_of_job(job_id)
        if job is None or choice < 0.8:
            job = job_at(job_id, job.version + 1 if job else 1, script=f"echo {step}")
            state.put_job(job)
            state.put_version(job)
            expected[job_id].append(job)
        elif choice < 0.9:
            state.put_run(run_of(job, step))
        elif choice < 0.99 and runs:
            state.close_run(replace(dice.choice(runs), state=RunState.SUCCEEDED))
        elif choice >= 0.99:
            state.remove_job(job)
        kept = expected[job_id]
        numbers = {run.job_version for run in state.runs_of_job(job_id)}
        if job_id in state.jobs:
            numbers |= {it.version for it in kept[-VERSIONS_KEPT:]}
        kept[:] = [it for it in kept if it.version in numbers]
        assert list(state.versions.get(job_id, ())) == kept
        by_number = {it.version: it for it in kept}
        for number in dice.sample(range(60), 10):
            assert state.job_version(job_id, number) == by_number.get(number)
            saved = [it for it in kept if it.updated_at <= at(number)]
            assert state.versions.current_at(job_id, at(number)) == (saved[-1] if saved else None)
    state.check()


def bytes_in_memory(jobs: int) -> int:
    """Return what a restored state allocates, apart from the stored versions."""
    dice, state = random.Random(0), ClusterState()
    for number in range(jobs):
        tags = tuple(f"tag-{dice.randrange(9)}-{place}" for place in range(5))
        scripts = (dice.randbytes(1024).hex() for _ in range(VERSIONS_KEPT))
        versions = [job_at(f"{number:016}", n, it, tags=tags) for n, it in enumerate(scripts, 1)]
        state.put_job(replace(versions[-1], decided_until=NOON))
        state.versions[versions[-1].id] = tuple(versions)
        for minute in range(5):
            log = LogInfo(bytes=100, lines=1, sha256=dice.randbytes(32).hex())
            state.close_run(run_of(versions[-1], minute, state=RunState.SUCCEEDED, log=log))
    frames = list(encode_image(copy_state(state), []))
    gc.collect()
    tracemalloc.start()
    try:
        state = decode_image(frames, lambda _data: Entry(None, b""))[0]
        return tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()


@pytest.mark.full
def test_a_job_with_twenty_versions_and_recent_runs_takes_less_than_eight_kilobytes():
    assert bytes_in_memory(140) - bytes_in_memory(40) < 100 * 8000
