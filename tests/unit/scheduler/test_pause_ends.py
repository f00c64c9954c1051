"""A pause skips exactly the scheduled times before its end, and ends no other pause."""

from functools import partial

import pytest
from msgspec.structs import replace

from croncord.domain.model import Misfire
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.source_model import ManagedJob
from croncord.scheduler.pause_ends import due_ends
from croncord.state.cluster.settings import PauseCluster
from croncord.state.deleted_jobs import PurgeJobs
from croncord.state.jobs import DeleteJob, PauseJob
from croncord.state.notifications.outbox import MUTES
from croncord.state.quiet.commands import EndQuiet, MuteJob
from croncord.state.quiet.table import PAUSE_DETAILS, pause_details
from croncord.state.sources.managed_jobs import RecordChange, write_records
from tests.support.builders import Cluster, at
from tests.support.state.snapshots import through_snapshot


def paused_job(**fields):
    cluster = Cluster()
    job = cluster.add_job(**fields)
    cluster.do(PauseJob(at=at(0), job_id=job.id, paused=True, until=at(180), note="upgrade"))
    return cluster, job


@pytest.mark.parametrize("outage", [{}, {"led_since": at(290)}, {"passed_over": (at(0), at(290))}])
@pytest.mark.parametrize(("job_end", "cluster_end"), [(180, 0), (0, 180), (90, 180), (180, 90)])
def test_the_first_run_is_that_of_the_end_time(outage, job_end, cluster_end):
    cluster = Cluster()
    job = cluster.add_job(overlap="allow", misfire=Misfire(policy="run_all"))
    for pause, end in (partial(PauseJob, job_id=job.id), job_end), (PauseCluster, cluster_end):
        if end:
            cluster.do(pause(at=at(0), paused=True, until=at(end)))
    if outage:
        vars(cluster).update(outage)
        cluster.state, cluster.now = through_snapshot(cluster.state), at(290)
        cluster.decide()
    else:
        cluster.run_until(at(245))
    assert [it.nominal_time for it in cluster.rows if it.state == "skipped"] == [at(60), at(120)]
    assert [it.nominal_time for it in cluster.open_runs()] == [at(180), at(240)]
    assert not PAUSE_DETAILS.of(cluster.state)


def test_an_undecided_tick_prolongs_a_pause_by_at_most_a_minute():
    cluster, _ = paused_job()
    for seconds, ends in (181, False), (241, True):
        command, _ = due_ends(cluster.state, replace(cluster.facts(), now=at(seconds)))
        assert bool(command) == ends


@pytest.mark.parametrize("later", ["manual", "longer", "automatic", "definition", "source"])
def test_a_stale_end_resumes_no_later_pause(later):
    cluster, job = paused_job(schedule="@manual", pause_after_failures=1)
    pause = partial(PauseJob, at=at(0), job_id=job.id)
    if later == "automatic":
        cluster.do(pause(paused=False))
        cluster.trigger(job)
        cluster.decide()
        cluster.finish(cluster.claim_all()[0], RunState.FAILED)
    elif later == "definition":
        cluster.do(cluster.put_job(replace(job.spec, paused=True), job.id))
    elif later == "source":
        record = ManagedJob(source="ops", file="jobs.toml", commit="c", paused=True)
        write_records(cluster.state, "c", [RecordChange.of(job.id, job, record)])
    else:
        cluster.do(pause(paused=True, until=at(900) if later == "longer" else None))
    cluster.do(EndQuiet(at=at(200), term=cluster.state.term, pauses=(job.id,)))
    assert cluster.state.jobs[job.id].spec.paused


def test_another_change_by_a_source_keeps_the_end():
    cluster, job = paused_job()
    save = cluster.put_job(replace(job.spec, paused=True, owner="ops"), job.id)
    assert cluster.do(replace(save, by="source:ops")).refusal is None
    assert pause_details(cluster.state, job.id).until == at(180)


def test_a_deleted_job_keeps_its_ends_until_it_is_purged():
    cluster, job = paused_job()
    cluster.do(MuteJob(at=at(0), job_id=job.id, muted=True, until=at(60)))
    cluster.do(DeleteJob(at=at(0), job_id=job.id))
    cluster.run_until(at(200))
    tables = PAUSE_DETAILS.of(cluster.state), MUTES.of(cluster.state)
    assert all(tables)
    cluster.do(PurgeJobs(at=at(200), job_ids=(job.id,)))
    assert not any(tables)
