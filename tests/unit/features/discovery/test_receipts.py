"""A release on the host itself doubles no run, whenever the cluster learns of it."""

import pytest
from msgspec.structs import replace

from croncord.domain.model import Target
from croncord.features.discovery.host.files import Receipts
from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.marks import job_names, retargeted_jobs
from croncord.features.discovery.host.requests import move
from croncord.features.discovery.messages import Move, Order
from croncord.state.jobs import PauseJob
from tests.support.backend.cron_host import cron_host

pytestmark = [pytest.mark.heavy, pytest.mark.full]

JOB = "app-report"


@pytest.fixture(params=["autonomous", "claimed"])
async def host(request):
    async with cron_host(is_autonomous=request.param == "autonomous") as host:
        await host.wait(20)
        await host.adopt()
        await host.wait(10)
        host.machine = Machine("n1", root=host.root, now=host.now, is_local=True)
        yield host


def job(host):
    return host.backend.state.job_named(JOB)


def release(host):
    order = Order(action="release", job_id=job(host).id, entry=host.adoptions[0].entry)
    assert move(host.machine, Move(orders=(order,))).results[0].outcome == "done"


async def test_a_running_node_skips_runs_until_the_job_is_paused(host):
    release(host)
    await host.wait(40)
    assert Receipts(host.machine).is_unreported(job(host).id)
    await host.wait(25)
    assert not Receipts(host.machine).is_unreported(job(host).id)
    assert (job(host).spec.paused, host.backend.notifications(JOB)) == (True, [])

    await host.adopt()
    await host.wait(60)
    assert host.owners("report", JOB) == ["cron", "job"]


async def test_a_stopped_node_runs_only_the_times_up_to_the_handover(host):
    host.is_up = False
    await host.wait(60)
    release(host)
    await host.wait(15)
    host.is_up = True
    await host.wait(50)
    assert (host.owners("report", JOB), job(host).spec.paused) == (["job", "cron"], True)


async def test_runs_that_waited_for_the_node_do_not_start_after_a_new_adoption(host):
    host.is_up = False
    release(host)
    await host.wait(55)
    host.is_up = True
    for _ in range(3):  # before the node gets its runs
        await host.step()
    await host.settle()
    await host.adopt()
    await host.wait(70)
    assert host.owners("report", JOB) == ["cron", "job"]


async def test_times_that_cron_ran_during_an_outage_leave_no_failure_to_repair(host):
    host.is_up = False
    release(host)
    await host.wait(180)
    host.is_up = True
    await host.wait(10)
    assert "job" not in "".join(host.owners("report", JOB))
    waived = [it.is_waived for it in host.backend.state.failures.of_job(job(host).id)]
    assert waived == ([] if host.is_autonomous else [True])
    assert job(host).spec.paused


async def test_a_job_that_is_resumed_after_its_release_runs(host):
    release(host)
    await host.wait(65)
    host.write("")
    await host.backend.do(PauseJob(at=host.clock.now(), job_id=job(host).id, paused=False))
    await host.wait(60)
    assert host.owners("report", JOB) == ["cron", "job"]


async def test_the_cluster_finishes_an_interrupted_release(host):
    Receipts(host.machine).store(job(host).id, host.now())
    await host.wait(65)
    assert (await host.states(), job(host).spec.paused) == (["unmanaged"], True)


@pytest.mark.parametrize(
    ("nodes", "expected"), [(("n1",), False), (("n1", "gone"), False), (("n2",), True), ((), True)]
)
async def test_the_host_learns_which_jobs_can_run_without_it(host, nodes, expected):
    spec = replace(job(host).spec, target=Target(nodes=nodes))
    host.backend.state.put_job(replace(job(host), spec=spec))
    host.restart()
    await host.step()
    assert (job(host).id in retargeted_jobs(host.machine)) == expected


async def test_the_host_learns_the_names_of_its_jobs(host):
    host.restart()
    await host.step()
    assert job_names(host.machine) == {job(host).id: job(host).spec.name}
