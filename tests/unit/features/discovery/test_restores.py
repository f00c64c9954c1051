"""Adoptions after a restore from a backup, the restore of a job, and a change of the clock."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.calendars import read_calendar
from croncord.domain.model import BusinessDays
from croncord.domain.notifications.text import headline
from croncord.features.calendars.moves import CalendarChange
from croncord.features.deleted_jobs import operations as deleted_ops
from croncord.features.deleted_jobs.service import DeletedJobService
from croncord.features.discovery.tasks import AbandonedEntries
from croncord.state.adoptions.table import ADOPTIONS
from croncord.state.calendars import PutCalendar
from croncord.state.cluster.nodes import PutNode
from croncord.state.cluster.settings import PauseCluster
from croncord.state.notifications.incidents import standing_alerts
from croncord.state.restoring import RestoreParameters, Restoring
from tests.support.backend.cron_host import cron_host
from tests.support.backend.services import ADMIN
from tests.support.builders import NOON, Cluster, at
from tests.support.state.adoption_records import set_adoption
from tests.support.state.snapshots import through_snapshot
from tests.unit.state.test_restoring import Disk

JOB = "app-report"


@pytest.fixture(params=["autonomous", "claimed"])
async def host(request):
    async with cron_host(is_autonomous=request.param == "autonomous") as opened:
        await opened.wait(20)
        yield opened


async def restore(host, backup, *, is_worker, paused=False, absent_seconds=2):
    """Continue with the backup's state. A worker joins the new cluster only after a while."""
    backend, now = host.backend, host.clock.now()
    nodes = {name: replace(it, joined_at=now) for name, it in backend.state.nodes.items()}
    members = tuple(it for it in nodes.values() if not (is_worker and it.name == "n1"))
    beginning = RestoreParameters(
        at=now,
        backup_at=now,
        cluster_id="new",
        session_key=b"s" * 32,
        nodes=members,
        rows_per_job=9,
        paused=paused,
    )
    for _ in Restoring(backup, beginning, Disk()).steps():
        pass
    backend.replica._applier.state = backup
    host.restart()
    await host.node.stop()
    host.node.store.values.clear()
    if is_worker:
        host.is_up = False
        await host.wait(50 if paused else absent_seconds)
    await backend.do(PutNode(at=host.clock.now(), node=replace(nodes["n1"], disk="new")))
    host.is_up = True


@pytest.mark.full
@pytest.mark.heavy
@pytest.mark.parametrize("is_worker", [False, True])
@pytest.mark.parametrize("phase", ["adopting", "adopted", "releasing", "returning"])
async def test_a_restored_cluster_follows_the_host_and_repeats_no_run(host, phase, is_worker):
    backups = {}

    async def back_up_until(last):
        while last not in backups:
            backups.setdefault(host.adoptions[0].phase, through_snapshot(host.backend.state))
            await host.wait(1)

    await host.adopt()
    await back_up_until("adopted")
    if phase != "adopting":
        await host.release()
        await back_up_until("released")
    await host.wait(120)

    await restore(host, backups[phase], is_worker=is_worker)
    await host.wait(140)

    assert host.owners("report", JOB) == ["job" if phase == "adopting" else "cron"] * 4
    assert host.adoptions[0].phase == ("adopted" if phase == "adopting" else "released")


async def test_a_handover_that_the_old_cluster_has_finished_catches_up_nothing(host):
    await host.adopt()
    backup = through_snapshot(host.backend.state)
    await host.wait(70)
    await restore(host, backup, is_worker=True, absent_seconds=60)
    await host.wait(15)
    runs = host.backend.state.recent[host.adoptions[0].job_id]
    assert host.adoptions[0].phase == "adopted"
    assert [it.detail for it in runs if it.state == "missed"] == [
        "the backup is from the middle of a handover; the host may have run this"
    ]
    assert [it for it in runs if it.trigger == "catch_up"] == []


@pytest.mark.full
@pytest.mark.heavy
async def test_a_paused_cluster_does_not_run_a_released_entry_while_its_worker_joins(host):
    await host.adopt()
    await host.settle()
    backup = through_snapshot(host.backend.state)
    await host.release()
    await host.settle()

    await restore(host, backup, is_worker=True, paused=True)
    await host.wait(60)
    await host.backend.do(PauseCluster(at=host.clock.now(), paused=False))
    await host.wait(90)

    assert host.owners("report", JOB) == ["cron"] * 3


@pytest.mark.heavy
async def test_an_adoption_after_the_backup_raises_an_alert_for_its_paused_job(host):
    for move in (host.adopt, host.release):
        await move()
        await host.settle()
    backup = through_snapshot(host.backend.state)
    await host.adopt()
    await host.settle()
    await host.clock.advance(timedelta(days=2).total_seconds())

    await restore(host, backup, is_worker=False)
    await host.wait(1)

    assert "nothing runs it" in host.adoptions[0].alert


async def search(host):
    """Let a newly started member search its host, and return the headlines of the open alerts."""
    await AbandonedEntries(host.backend.services).step()
    await host.wait(1)
    return alerts(host)


def alerts(host):
    return [headline(it) for it in standing_alerts(host.backend.state, host.clock.now())]


@pytest.mark.parametrize("repair", ["release", "deletion"])
@pytest.mark.parametrize("is_worker", [False, True])
async def test_an_entry_that_the_backup_lacks_has_an_alert_until_its_repair(
    host, is_worker, repair
):
    backup = through_snapshot(host.backend.state)
    await host.adopt()
    await host.settle()
    await restore(host, backup, is_worker=is_worker)

    found = await search(host)
    (entry,) = await host.entries()
    assert found == [f"the entry {entry.id} is disabled, and no job runs it"]
    assert await search(host) == found
    await host.clock.advance(timedelta(days=2).total_seconds())
    await host.wait(2)
    assert alerts(host) == found
    assert await host.states() == ["conflict"]

    if repair == "release":
        await host.release(ids=(entry.id,))
        await host.settle()
        assert await host.states() == ["unmanaged"]
        assert alerts(host) == []
        await host.adopt()
        await host.settle()
        assert await host.states() == ["adopted"]
    else:
        host.write("")
        await host.clock.advance(60)
        await host.wait(1)
    assert alerts(host) == []


async def test_an_entry_that_has_a_job_or_was_purged_is_not_abandoned(host):
    await host.adopt()
    await host.settle()
    await restore(host, through_snapshot(host.backend.state), is_worker=False)
    assert await search(host) == []
    await host.backend.services.jobs.delete(ADMIN, JOB)
    assert await search(host) == []
    job_id = host.adoptions[0].job_id
    await host.clock.advance(timedelta(days=1).total_seconds())
    del ADOPTIONS.of(host.backend.state)[job_id]  # as after a purge
    assert await search(host) == []


async def test_a_node_is_searched_until_it_replies_and_then_no_more(host):
    await restore(host, through_snapshot(host.backend.state), is_worker=False)
    task = AbandonedEntries(host.backend.services)
    for host.is_up in (False, True, True):
        await task.step()
    assert host.scans == 1


@pytest.mark.parametrize("is_released", [False, True])
async def test_a_deleted_job_comes_back_paused_if_its_entry_was_released(host, is_released):
    services = host.backend.services
    await host.adopt()
    await host.settle()
    await services.jobs.delete(ADMIN, JOB)
    if is_released:
        await host.release(job=JOB)
        await host.settle()

    request = deleted_ops.RestoreRequest(body=deleted_ops.RestoreBody(jobs=(JOB,)))
    await services.get(DeletedJobService).restore(ADMIN, request)
    await host.wait(80)

    assert host.owners("report", JOB) == ["cron" if is_released else "job"]


def stop(cluster, job):
    cluster.do(set_adoption(cluster.state, job.id, cluster.now, phase="returning", is_stopped=True))


def test_a_clock_that_is_set_back_does_not_start_a_stopped_job():
    cluster = Cluster()
    job = cluster.add_job()
    cluster.run_until(at(600))
    stop(cluster, job)
    cluster.set_back(at(10))
    assert cluster.state.jobs[job.id].next_due is None
    assert ADOPTIONS.of(cluster.state)[job.id].stopped_due == at(60)


def test_new_business_days_do_not_start_a_stopped_job():
    cluster = Cluster()
    cluster.do(PutCalendar(at=NOON, calendar=read_calendar({"name": "off", "dates": ["12-25"]})))
    job = cluster.add_job(schedule="0 13 B * *", business_days=BusinessDays(calendars=("off",)))
    stop(cluster, job)
    changed = read_calendar({"name": "off", "dates": ["12-26"]})
    moves = CalendarChange(changed, NOON).moves(cluster.state)
    assert moves[0].next_due is not None
    assert cluster.do(PutCalendar(at=NOON, calendar=changed, moves=moves)).refusal is None
    assert cluster.state.jobs[job.id].next_due is None
