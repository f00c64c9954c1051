"""A batch equals its steps in sequence, or changes nothing."""

import random
from collections import Counter
from contextlib import nullcontext
from datetime import timedelta
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from croncord.domain.model import BusinessDays, Dependency, WaitCondition
from croncord.raft.applier import Applier
from croncord.service.jobs.saving import timetable_after_save
from croncord.state.apply import apply
from croncord.state.commands import COMMAND_TYPES, encode_command
from croncord.state.envelope import wrap
from croncord.state.jobs import DeleteJob, PutJob
from croncord.state.outcomes import decode_outcome, encode_outcome
from croncord.state.plans import staging
from croncord.state.plans.batch import ApplyJobs, JobBatch
from croncord.state.plans.staging import STAGED, StagePart
from tests.support.builders import NOON, Cluster, at
from tests.support.state.job_batches import apply_jobs, spec
from tests.support.state.snapshots import through_snapshot

pytestmark = pytest.mark.heavy

NAMES, IDS = "abcdefgh", "12345"
EVERY_SECOND = "* * * * * *"


def random_step(rng, cluster, job_id):
    """Few names and IDs make renames, reused names, cycles and suspensions frequent."""
    old, some_ids = cluster.state.jobs.get(job_id), tuple(rng.sample(IDS, 2))
    if old and rng.random() < 0.25:
        return DeleteJob(at=cluster.now, by="user:ada", job_id=job_id, suspends=some_ids)
    new = spec(
        old.name if old and rng.random() < 0.6 else rng.choice(NAMES),
        rng.choice(["* * * * *", "@every 7s", "@after-end 1m"]),
        after=tuple(Dependency(job=it) for it in rng.sample(NAMES, rng.choice([0, 0, 1, 2]))),
        wait_for=(WaitCondition(job=rng.choice(NAMES)),) if rng.random() < 0.15 else (),
        calendars=("missing",) if rng.random() < 0.02 else (),
        paused=rng.random() < 0.2,
        tags=(rng.choice("xy"),),
    )
    if job_id in cluster.state.deleted_jobs and rng.random() < 0.7:
        times = timetable_after_save(cluster.state, job_id, new, cluster.now, restores=True)
        return replace(cluster.put_job(new, job_id), next_due=times.job.next_due, restores=True)
    leaves_team = old and old.spec.tags != new.tags and rng.random() < 0.5
    return replace(cluster.put_job(new, job_id), keeps_downstream=some_ids if leaves_team else None)


def compare_with_sequence(seed):
    """Yield the result of each of a series of random batches."""
    rng, cluster = random.Random(seed), Cluster()
    for _ in range(25):
        cluster.now += timedelta(seconds=rng.choice([1, 7, 30]))
        if rng.random() < 0.9:
            cluster.decide()
        steps = [random_step(rng, cluster, it) for it in rng.sample(IDS, rng.randint(1, 4))]
        before, expected = cluster.state.digest(), through_snapshot(cluster.state)
        singles = [apply(expected, it) for it in steps]
        outcome = cluster.do(apply_jobs(cluster.state, cluster.now, steps))
        assert bool(outcome.refusal) == any(it.refusal for it in singles), seed
        if outcome.refusal:
            assert (cluster.state.digest(), outcome.rows, outcome.steps) == (before, (), ()), seed
        else:
            assert cluster.state.digest() == expected.digest(), seed
            assert list(outcome.rows) == [row for it in singles for row in it.rows], seed
        yield outcome.refusal.code if outcome.refusal else "accepted"


@pytest.mark.full
@pytest.mark.parametrize("seeds", [20, pytest.param(400, marks=pytest.mark.slow)])
def test_batch_equals_its_steps_in_sequence_or_changes_nothing(seeds):
    results = Counter(it for seed in range(seeds) for it in compare_with_sequence(seed))
    assert set(results) == {"accepted", "behind", "conflict", "invalid"}
    assert results["accepted"] > 5 * seeds


@pytest.mark.parametrize(("version", "refusal"), [(1, None), (2, "version")])
def test_expected_version_is_that_before_a_rename_in_the_same_batch(version, refusal):
    cluster = Cluster()
    cluster.add_job("a")
    cluster.add_job("b", after=(Dependency(job="a"),))
    edit = replace(cluster.put_job(spec("b"), "id-b"), expect_version=version)
    steps = [cluster.put_job(spec("c"), "id-a"), edit]
    outcome = cluster.do(apply_jobs(cluster.state, NOON, steps))
    assert (outcome.refusal and outcome.refusal.code) == refusal


def scheduled_seconds(cluster):
    runs = [*cluster.rows, *cluster.open_runs()]
    return sorted((it.nominal_time - NOON).total_seconds() for it in runs)


@pytest.mark.parametrize("delay", [0, 0.7, 12])
@pytest.mark.parametrize("schedule", [EVERY_SECOND, "@oncalendar *:*:*"])
@pytest.mark.parametrize(
    "change", [{"timezone": "Asia/Tokyo"}, {"business_days": BusinessDays(week="MON-SAT")}]
)
def test_delayed_batch_neither_loses_nor_repeats_a_run(schedule, change, delay):
    cluster = Cluster()
    job = cluster.add_job("a", schedule)
    cluster.run_until(at(2.5))
    step = cluster.put_job(replace(job.spec, **change), job.id)
    command = apply_jobs(cluster.state, cluster.now, [step])
    cluster.run_until(at(2.5 + delay))
    decided = scheduled_seconds(cluster)[-1]
    assert cluster.do(command).refusal is None
    assert cluster.state.jobs[job.id].next_due == at(decided + 1)
    cluster.run_until(at(18))
    assert scheduled_seconds(cluster)[:18] == list(range(1, 19))


def test_batch_is_rejected_once_the_scheduler_has_passed_all_its_times():
    cluster = Cluster()
    job = cluster.add_job("a", EVERY_SECOND)
    command = apply_jobs(cluster.state, NOON, [cluster.put_job(spec("a", "@every 2s"), job.id)])
    cluster.run_until(at(25))
    assert cluster.do(command).refusal.code == "behind"


def test_staged_parts_survive_a_snapshot_and_take_effect_with_the_last():
    cluster = Cluster()
    whole = apply_jobs(cluster.state, NOON, [cluster.put_job(spec(it), it) for it in "ab"])
    data = whole.batch.data
    last = replace(whole, batch=replace(whole.batch, part_ids=("p",), data=data[-9:]))
    assert cluster.do(last).refusal.code == "busy"
    cluster.do(StagePart(at=NOON, part_id="p", data=data[:-9]))
    cluster.state = through_snapshot(cluster.state)
    assert not cluster.state.jobs
    stored = decode_outcome(encode_outcome(cluster.do(last)), type(last))
    assert stored.value == {"created": 2, "updated": 0, "deleted": 0}
    assert (list(cluster.state.jobs), len(STAGED.of(cluster.state))) == (["a", "b"], 0)


def test_staged_parts_are_limited_in_total(monkeypatch):
    monkeypatch.setattr(staging, "STAGED_BYTES_MAX", 4)
    cluster = Cluster()
    for part_id in "abc":
        outcome = cluster.do(StagePart(at=NOON, part_id=part_id, data=b"12"))
    assert (outcome.refusal.code, list(STAGED.of(cluster.state))) == ("busy", ["a", "b"])


def test_only_batches_are_exempt_from_stall_detection():
    applier, exempt = Applier(), Mock(side_effect=nullcontext)
    commands = [DeleteJob(at=NOON, job_id="a"), ApplyJobs(at=NOON, batch=JobBatch())]
    for number, command in enumerate(commands):
        applier.apply(number + 1, wrap(bytes([number]) * 16, encode_command(command)), exempt)
        assert exempt.call_count == number
    assert all(it.is_slow for it in COMMAND_TYPES if "batch" in it.__struct_fields__)


def test_malformed_batches_are_rejected():
    cluster = Cluster()
    step = PutJob(at=NOON, job_id="a", spec=spec("a"), next_due=None)
    commands = [ApplyJobs(at=NOON, batch=JobBatch(data=it)) for it in (b"\xc1", b"\x91\x01")]
    for command in [*commands, apply_jobs(cluster.state, NOON, [step, step])]:
        assert cluster.do(command).refusal.code == "malformed"
