"""Which adopted jobs are autonomous, and how their entries move while a node owns their times."""

import pytest

from croncord.domain.runs.lifecycle import RunState
from croncord.features.discovery.host.machine import Machine
from croncord.operations import ReadInput
from croncord.state.cluster.nodes import MarkNodes
from croncord.state.delegations.owners import ReclaimJob
from tests.support.backend.cron_host import cron_host
from tests.support.backend.services import ADMIN
from tests.unit.features.discovery.test_host_changes import edit, job, problem, update
from tests.unit.features.discovery.test_receipts import JOB, release

pytestmark = [pytest.mark.heavy, pytest.mark.full]


@pytest.fixture
async def host():
    async with cron_host() as opened:
        opened.machine = Machine("n1", root=opened.root, now=opened.now, is_local=True)
        await opened.clock.advance(20)
        yield opened


@pytest.fixture
async def adopted(host):
    await host.adopt()
    await host.wait(5)
    return host


async def named_by_doctor(host):
    return (await host.service.outdated(ADMIN, ReadInput())).not_autonomous


def states(host):
    return [it.state for it in sorted(host.backend.runs(JOB), key=lambda it: it.nominal_time)]


@pytest.mark.parametrize(
    ("schedule", "text", "is_autonomous"),
    [
        ("@daily", "the job is autonomous", True),
        ("@reboot", "after a boot needs the cluster", False),
    ],
)
async def test_the_preview_says_whether_the_job_needs_the_cluster(
    host, schedule, text, is_autonomous
):
    host.write(f"{schedule} root ifup eth0\n")
    [item] = (await host.adopt(accept=("network",))).items
    await host.settle()
    assert text in " ".join([*item.notes, *item.warnings])
    assert (job(host).spec.autonomous, "network" not in item.kinds) == (is_autonomous,) * 2
    assert await named_by_doctor(host) == []


async def test_the_preview_names_a_run_limit():
    async with cron_host(is_autonomous=False) as host:
        [item] = (await host.adopt(dry_run=True)).items
        assert "n1 has a run limit" in " ".join(item.notes)


@pytest.mark.parametrize("fields", [{}, {"autonomous": False}, {"locks": ["db"]}])
async def test_an_update_and_a_second_adoption_keep_the_field(adopted, fields):
    host = adopted
    await edit(host, **fields)
    assert await problem(host) == ""
    host.write("A=1\n" + host.read())
    assert (await update(host)).result == "started"
    for move in (host.release, host.adopt):
        await move()
        await host.settle()
    assert (job(host).spec.autonomous, await problem(host)) == (not fields, "")
    assert bool(await named_by_doctor(host)) == ("autonomous" in fields)


async def test_a_release_waits_for_the_runs_of_a_node_that_is_cut_off(adopted):
    host = adopted
    host.is_cut_off = True
    await host.release()
    await host.wait(180)
    host.is_cut_off = False
    await host.step()
    assert host.adoptions[0].phase == "releasing"
    await host.wait(70)
    assert host.owners("report", JOB) == ["job", "job", "job", "cron"]
    assert states(host)[:3] == [RunState.SUCCEEDED] * 3


async def test_a_release_catches_up_on_the_last_time_of_a_stopped_node(adopted):
    host = adopted
    host.is_up = False
    await host.release()
    await host.wait(120)
    host.is_up = True
    await host.wait(70)
    assert host.owners("report", JOB) == ["missed", "job", "cron"]


@pytest.mark.parametrize("is_local", [False, True])
async def test_a_release_catches_up_on_a_time_that_is_lost_by_then(host, is_local):
    host.write("1 * * * * root report\n")
    await host.adopt()
    await host.wait(5)
    host.is_up = False
    await host.wait(180)
    if is_local:
        release(host)
        host.is_up = True
        await host.step()
    else:
        await host.release()
        host.is_up = True
    await host.wait(20)
    assert (states(host).count(RunState.SUCCEEDED), job(host).spec.paused) == (1, True)
    assert not host.backend.state.failures


async def test_a_release_of_a_retargeted_job_waits_for_its_reclaim(adopted):
    host, backend = adopted, adopted.backend
    await edit(host, target={"nodes": ["n2"]})
    await host.wait(3)
    request = await host.release()
    await host.wait(5)
    [status] = await host.progress(request)
    assert (status.status, "n2 must first" in status.reason) == ("releasing", True)

    await backend.do(MarkNodes(at=host.now(), term=backend.state.term, down=("n2",)))
    await backend.do(ReclaimJob(at=host.now(), job_id=job(host).id, nodes=("n2",)))
    await host.wait(65)
    assert host.owners("report", JOB) == ["cron"]


@pytest.mark.parametrize("outage", ["is_cut_off", "has_leader", "is_up"])
async def test_a_local_release_during_an_outage_repeats_and_misses_nothing(adopted, outage):
    host = adopted
    host.is_cut_off, host.has_leader = True, outage != "has_leader"
    await host.wait(60)
    release(host)
    await host.node.stop()
    host.is_up = outage != "is_up"
    await host.wait(180)
    host.is_cut_off, host.has_leader, host.is_up = False, True, True
    await host.step()
    await host.wait(20)
    assert host.owners("report", JOB) == ["job", "cron", "cron", "cron"]
    assert states(host) == [RunState.SUCCEEDED, *[RunState.SKIPPED] * 3]
    assert (job(host).spec.paused, len(host.backend.state.failures)) == (True, 0)
