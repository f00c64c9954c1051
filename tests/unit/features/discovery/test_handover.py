"""Each minute of an entry has one owner, whenever it is moved and whatever fails meanwhile."""

import asyncio
import random
from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.errors import Conflict, NotFound
from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.requests import move
from croncord.features.discovery.messages import Move, Order, Results
from croncord.features.discovery.tasks import Handovers
from croncord.operations.job_plans import DesiredJobs, PlanRequest
from croncord.operations.problems import ProblemsQuery
from croncord.service.problems.service import ProblemService
from croncord.state.adoptions.commands import AdoptionChange, ChangeAdoptions
from croncord.state.cluster.nodes import RemoveNode
from croncord.state.jobs import DeleteJob, PauseJob
from tests.support.backend.cron_host import cron_host
from tests.support.backend.services import ADMIN

pytestmark = pytest.mark.heavy

LINE = "* * * * * root report\n"
JOB = "app-report"


@pytest.fixture(params=["autonomous", "claimed"])
async def host(request):
    async with cron_host(is_autonomous=request.param == "autonomous") as opened:
        yield opened


@pytest.fixture
async def adopted(host):
    await host.wait(20)
    await host.adopt()
    await host.settle()
    return host


def owners(host):
    return host.owners("report", JOB)


def job(host):
    return host.backend.state.job_named(JOB)


def alerts(host):
    return [it.kind for it in host.backend.notifications(JOB) if it.kind.startswith("adoption")]


async def set_paused(host, *, paused):
    command = PauseJob(at=host.clock.now(), job_id=job(host).id, paused=paused)
    return (await host.backend.replica.propose(command)).refusal


@pytest.mark.parametrize(
    ("second", "expected"),
    [
        (20, ["job", "job", "cron", "cron"]),
        (47, ["job", "job", "job", "cron"]),
        (59, ["cron", "job", "job", "cron"]),
    ],
)
async def test_each_minute_runs_once(host, second, expected):
    await host.wait(second)
    adoption = await host.adopt()
    await host.wait(120)
    assert [it.status for it in await host.progress(adoption)] == ["adopted"]
    assert host.read().startswith("#")

    release = await host.release()
    await host.wait(120 + 40 - second + (60 if second > 40 else 0))

    assert owners(host)[:4] == expected
    assert [it.status for it in await host.progress(release)] == ["released"]
    assert host.read() == LINE
    assert job(host).spec.paused


async def test_a_late_activation_runs_the_last_minute_and_records_the_others(host):
    await host.wait(20)
    await host.adopt()
    host.lose = lambda: "reply"
    await host.wait(1)
    host.is_up, host.lose = False, lambda: None
    await host.wait(180)
    host.is_up = True
    await host.wait(80)

    assert owners(host) == ["missed", "missed", "job", "job"]
    assert "handover" in host.backend.runs(JOB)[0].detail


@pytest.mark.parametrize(
    ("lost", "expected"),
    [("order", ["missed", "job", "cron"]), ("reply", ["cron", "cron", "cron"])],
)
async def test_the_receipt_decides_an_interrupted_release(adopted, lost, expected):
    host = adopted
    await host.release()
    await host.wait(1)
    assert host.adoptions[0].phase == "returning"
    host.lose = lambda: lost
    await host.wait(1)
    host.is_up, host.lose = False, lambda: None
    await host.wait(120)
    host.is_up = True
    await host.wait(80)

    assert owners(host) == expected
    assert (host.read(), job(host).spec.paused) == (LINE, True)


@pytest.mark.parametrize("repetitions", [1, 2])
async def test_the_times_of_a_lapse_are_missed_except_the_last(adopted, repetitions):
    def with_lapse(reply):
        if not isinstance(reply, Results):
            return reply
        [result] = reply.results
        lapse = result.at + timedelta(minutes=1), result.at + timedelta(minutes=4)
        return Results(results=(replace(result, lapses=(lapse,) * repetitions),))

    host = adopted
    await host.release()
    await host.wait(1)
    host.lose = lambda: "reply"
    await host.wait(300)
    host.lose, host.falsify = lambda: None, with_lapse
    await host.settle()

    # The model's cron has no lapses.
    assert owners(host)[:4] == ["cron", "cron+missed", "cron+missed", "cron"]
    assert (len(host.backend.runs(JOB)), host.adoptions[0].phase) == (2, "released")


@pytest.mark.full
@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(it, marks=pytest.mark.heavy) for it in range(1, 9))]
)
async def test_random_moves_and_failures_leave_each_minute_one_owner(host, seed):
    chance = random.Random(seed)
    host.ahead = timedelta(seconds=chance.choice((-20, 0, 0, 20)))
    host.lose = lambda: chance.choice((None, None, "order", "reply"))
    await host.adopt()
    for _ in range(60):
        match chance.choice(("move", "move", "move", "node", "leader", "restart")):
            case "move" if host.is_up and host.has_leader:
                await chance.choice((host.adopt, host.release))()
            case "node":
                host.is_up = not host.is_up or chance.random() < 0.5
            case "leader":
                host.has_leader = not host.has_leader or chance.random() < 0.5
            case "restart":
                host.restart()
        await host.wait(chance.choice((1, 2, 3, 10, 30, 70)))
    host.is_up = host.has_leader = True
    host.lose = lambda: None
    await host.settle()
    await host.wait(130)

    assert {"cron"} < set(owners(host)) <= {"cron", "job", "missed"}, owners(host)
    assert owners(host)[-1] == ("cron" if job(host).spec.paused else "job")


async def test_a_job_cannot_be_changed_while_its_owner_is_unknown(host):
    await host.adopt()
    jobs = host.backend.services.jobs

    assert (await set_paused(host, paused=False)).code == "handover"
    with pytest.raises(Conflict, match="being moved"):
        await jobs.delete(ADMIN, JOB)
    with pytest.raises(Conflict, match="being moved"):
        await jobs.replace(ADMIN, JOB, {"name": JOB, "script": "true", "schedule": "@daily"})
    assert (job(host).spec.paused, job(host).next_due) == (True, None)


@pytest.mark.parametrize(("lost", "expected"), [("order", ["cron"]), ("reply", ["job"])])
async def test_a_release_cancels_an_unfinished_adoption(host, lost, expected):
    await host.wait(40)
    await host.adopt()
    host.lose = lambda: lost
    await host.wait(25)
    release = await host.release()
    host.lose = lambda: None
    await host.settle()
    await host.wait(90)

    assert owners(host) == [*expected, "cron"]
    assert [it.status for it in await host.progress(release)] == ["released"]
    assert (host.read(), job(host).spec.paused) == (LINE, True)


@pytest.mark.parametrize("text", ["*/2 * * * * root report\n", "PATH=/opt\n" + LINE])
async def test_nothing_is_written_for_an_entry_that_has_changed(host, text):
    adoption = await host.adopt()
    host.write(text)
    await host.settle()

    [status] = await host.progress(adoption)
    assert (status.status, host.read()) == ("failed", text)
    assert "after the preview" in status.reason

    [again] = (await host.adopt()).items
    await host.settle()
    assert (again.job, again.change, await host.states()) == (JOB, "update", ["adopted"])
    assert len(host.backend.state.jobs) == 1


async def test_a_refused_release_leaves_the_job_running(adopted):
    host = adopted
    release = await host.release()
    await host.wait(1)
    host.write("")
    await host.wait(140)

    assert [it.status for it in await host.progress(release)] == ["failed"]
    assert owners(host) == ["job", "job"]


async def test_an_unfinished_move_causes_one_alert_and_one_recovery(host):
    await host.adopt()
    host.is_up = False
    await host.wait(290)
    assert alerts(host) == []
    await host.wait(60)
    assert alerts(host) == ["adoption_problem"]
    host.is_up = True
    await host.settle()
    assert alerts(host) == ["adoption_problem", "adoption_recovery"]


async def test_removing_the_node_ends_its_moves(host):
    adoption = await host.adopt()
    host.is_up = False
    await host.backend.do(RemoveNode(at=host.clock.now(), name="n1", force=True))
    await host.wait(1)

    [status] = await host.progress(adoption)
    assert (status.status, status.reason) == ("failed", "the node was removed from the cluster")
    with pytest.raises(NotFound, match="no longer in the cluster"):
        await host.release(job=JOB)
    await host.backend.services.jobs.delete(ADMIN, JOB)


@pytest.mark.parametrize("returned", ["replaced", "appended", "rescheduled"])
@pytest.mark.parametrize("remedy", ["adopt", "release"])
async def test_an_entry_that_comes_back_is_one_conflict(adopted, returned, remedy):
    host = adopted
    line = "*/1 * * * * root report\n" if returned == "rescheduled" else LINE
    host.write(host.read() + line if returned == "appended" else line)
    assert await host.states() == ["conflict"]
    await host.wait(130)
    assert alerts(host) == ["adoption_problem"]

    await getattr(host, remedy)()
    await host.settle()
    await host.wait(100)

    assert alerts(host) == ["adoption_problem", "adoption_recovery"]
    assert owners(host)[-1] == ("job" if remedy == "adopt" else "cron")
    assert await host.states() == ["adopted" if remedy == "adopt" else "unmanaged"]
    await host.release()
    await host.settle()
    assert (host.read(), len(host.backend.state.jobs)) == (line, 1)


async def test_identical_lines_are_separate_entries_and_no_conflict(host):
    host.write(LINE * 2)
    first, second = await host.entries()
    await host.adopt(ids=(second.id,))
    await host.wait(100)

    assert (await host.states(), alerts(host)) == (["unmanaged", "adopted"], [])
    assert owners(host) == ["cron+job"]
    await host.adopt(ids=(first.id,))
    await host.settle()
    await host.release()
    await host.settle()
    assert host.read() == LINE * 2


async def test_a_line_with_other_options_in_its_place_is_a_conflict(host):
    other = "0 3 * * * root /opt/report weekly\n"
    host.write("* * * * * root /opt/report\n" + other)
    await host.adopt(ids=((await host.entries())[0].id,))
    await host.settle()
    host.write(other + "* * * * * root flock /run/r /opt/report >/dev/null\n")
    await host.wait(61)
    assert await host.states() == ["unmanaged", "unmanaged", "conflict"]
    assert alerts(host) == ["adoption_problem"]

    text = host.read()
    await host.release(job=JOB)
    assert (host.read(), job(host).spec.paused) == (text, True)
    assert (await host.states(), alerts(host)[1:]) == (["unmanaged"] * 2, ["adoption_recovery"])


@pytest.mark.parametrize("other", [LINE, "*/2 * * * * root report\n"])
async def test_deleting_the_comment_does_not_make_a_sibling_a_conflict(host, other):
    host.write(LINE + other)
    await host.adopt(ids=((await host.entries())[0].id,))
    await host.settle()
    host.write(other.replace("/2", "/4"))
    await host.wait(61)

    entries = await host.entries()
    assert [it.state for it in entries] == ["unmanaged", "conflict"]
    assert ": it was removed, disabled or replaced. " in entries[1].reason
    assert entries[0].id != entries[1].id


async def test_another_job_can_adopt_the_entry_of_a_deleted_one(adopted):
    host, old_id = adopted, job(adopted).id
    host.write(LINE)
    await host.backend.do(DeleteJob(at=host.clock.now(), job_id=old_id))
    [new] = (await host.adopt()).items
    await host.settle()
    assert (new.job, await host.states()) == (f"{JOB}-n1", ["adopted"])

    assert [it.result for it in (await host.release(job=old_id)).items] == ["unchanged"]
    await host.release(job=new.job)
    await host.settle()
    assert (host.read(), await host.states()) == (LINE, ["unmanaged"])


@pytest.mark.parametrize("is_released", [True, False])
async def test_a_deleted_job_whose_line_is_gone_leaves_nothing_behind(adopted, is_released):
    host = adopted
    host.write("")
    await host.backend.do(DeleteJob(at=host.clock.now(), job_id=job(host).id))
    if is_released:
        assert [it.status for it in await host.progress(await host.release(job=JOB))] == [
            "released"
        ]
    else:
        await host.wait(61)

    problems = await host.backend.services.get(ProblemService).list(
        ADMIN, ProblemsQuery(kind=("adoption",))
    )
    assert (await host.entries(), problems.items) == ([], [])


async def test_a_prune_warns_of_an_adopted_entry(adopted):
    request = PlanRequest(body=DesiredJobs(jobs=(), delete=(JOB,)))
    [item] = (await adopted.backend.services.plans.plan(ADMIN, request)).items

    assert "nothing runs its adopted entry" in item.warnings[0]


async def test_the_entries_of_a_node_that_is_down_are_released_when_it_returns(adopted):
    host = adopted
    host.is_up = False
    assert [it.result for it in (await host.release()).items] == ["started"]
    host.is_up = True
    await host.settle()
    assert host.read() == LINE


async def test_resuming_a_released_job_is_a_conflict(adopted):
    host = adopted
    await host.release()
    await host.settle()
    await set_paused(host, paused=False)
    await host.wait(61)
    assert (await host.states(), alerts(host)) == (["conflict"], ["adoption_problem"])
    await set_paused(host, paused=True)
    await host.wait(61)
    assert (await host.states(), alerts(host)[1:]) == (["unmanaged"], ["adoption_recovery"])


async def test_a_marker_that_an_editor_saves_after_the_release_is_a_conflict(adopted):
    host, marked = adopted, adopted.read()
    await host.release()
    await host.settle()
    host.write(marked)
    await host.wait(61)
    assert (await host.states(), alerts(host)) == (["conflict"], ["adoption_problem"])

    await host.release()
    await host.settle()
    assert (host.read(), await host.states()) == (LINE, ["unmanaged"])


async def test_the_cluster_follows_a_local_release(adopted):
    host, [adoption] = adopted, adopted.adoptions
    order = Order(action="release", job_id=adoption.job_id, entry=adoption.entry)
    move(Machine("n1", root=host.root, now=host.now, is_local=True), Move(orders=(order,)))
    host.restart()
    await host.wait(80)

    assert (job(host).spec.paused, alerts(host), owners(host)) == (True, [], ["cron"])


@pytest.mark.parametrize("is_forgotten", [False, True])
async def test_the_entry_of_a_deleted_job_can_be_released(adopted, is_forgotten):
    host, [adoption] = adopted, adopted.adoptions
    await host.backend.do(DeleteJob(at=host.clock.now(), job_id=adoption.job_id))
    if is_forgotten:
        change = AdoptionChange(adoption=adoption, forgets=True)
        await host.backend.do(ChangeAdoptions(at=host.clock.now(), changes=(change,)))

    [entry] = await host.entries()
    assert (entry.state, entry.can_release) == ("conflict", True)
    assert "nothing runs this entry" in entry.reason
    await host.release(**({"ids": (entry.id,)} if is_forgotten else {"job": JOB}))
    await host.settle()
    assert (host.read(), await host.states()) == (LINE, ["unmanaged"])


async def test_a_wrong_handover_time_costs_a_limited_number_of_records(host):
    def long_ago(reply):
        if not isinstance(reply, Results):
            return reply
        return Results(results=(replace(reply.results[0], at=host.now().replace(year=1971)),))

    await host.wait(20)
    await host.adopt()
    host.falsify = long_ago
    await host.step()

    runs = host.backend.runs(JOB)
    assert len(runs) == 100
    assert "were missed too" in min(runs, key=lambda it: it.nominal_time).detail


async def test_the_members_loop_finishes_a_move(host):
    await host.wait(20)
    loop = asyncio.create_task(Handovers(host.backend.services).run())
    await host.adopt()
    for _ in range(1000):
        await host.clock.advance(0.01)
        await asyncio.sleep(0)
    loop.cancel()
    await asyncio.wait([loop])
    assert await host.states() == ["adopted"]


async def test_the_check_of_a_node_that_has_just_been_removed_does_nothing(adopted):
    adopted.restart()
    await adopted.backend.do(RemoveNode(at=adopted.clock.now(), name="n1", force=True))
    scans = adopted.scans
    await adopted.step()
    assert adopted.scans == scans
