"""What the overview, `doctor`, the metrics and `job why` say about adopted entries."""

import pytest

from croncord.domain.auth.credentials import Grant
from croncord.operations import ReadInput
from croncord.operations.job_plans import RUNS_TWICE
from croncord.operations.jobs import JobQuery, WhyQuery
from croncord.operations.problems import ProblemsQuery
from croncord.service import Caller
from croncord.service.cluster.job_checks import JobChecksService
from croncord.service.jobs.check import JobCheck
from croncord.service.jobs.why import WhyService
from croncord.service.problems.service import ProblemService
from tests.support.backend.cron_host import cron_host
from tests.support.backend.services import ADMIN
from tests.support.state.adoption_records import set_adoption
from tests.support.web.page_client import check_html
from tests.support.web.problem_list import details, heading

JOB = "app-report"
SHOP = Caller("user:sam", "viewer", "", grants=(Grant(role="operator", tags=("shop",)),))
CONFLICT = {"has_conflict": True, "alert": "cron runs the entry in /etc/cron.d/<b>x again"}


async def add(backend, name="backup", job=None, **record):
    made = await backend.job(name, schedule="@daily", **job or {})
    await backend.do(set_adoption(backend.replica.state, made.id, backend.clock.now(), **record))
    return made


async def checks(backend, caller=ADMIN):
    found = [it for it in backend.services.cluster.health(caller).checks if it.check == "adoptions"]
    of_jobs = await backend.services.get(JobChecksService).checks(caller, ReadInput())
    assert found == [it for it in of_jobs.items if it.check == "adoptions"]
    return [it.message for it in found]


PINNED = {"target": {"nodes": ["gone"]}}


@pytest.mark.parametrize(
    ("job", "record", "expected"),
    [
        ({}, {}, ""),
        ({}, {"phase": "adopting"}, ""),
        ({}, CONFLICT, "backup is in conflict"),
        ({}, {"phase": "releasing", "alert": "down"}, "backup has an unfinished handover on n1"),
        (PINNED, {"node": "gone"}, "backup may have a disabled entry on gone"),
        ({}, {"node": "gone"}, ""),
        (PINNED | {"paused": True}, {"node": "gone", "phase": "released"}, ""),
        (PINNED | {"paused": True}, {"node": "gone", "phase": "failed"}, ""),
        (
            PINNED | {"paused": True},
            {"node": "gone", "phase": "failed", "is_unconfirmed": True},
            "backup may have a disabled entry on gone",
        ),
    ],
)
async def test_doctor_reports_entries_that_may_lack_an_owner(backend, job, record, expected):
    await add(backend, job=job, **record)
    found = await checks(backend)
    assert [it[: len(expected)] for it in found] == ([expected] if expected else [])


async def test_a_deleted_job_is_reported_until_its_entry_is_released(backend, page_client):
    job = await add(backend)
    await backend.services.jobs.delete(ADMIN, "backup")
    assert "backup was deleted" in (await checks(backend))[0]
    await page_client.sign_in()
    overview = await page_client.text("/")
    assert heading(overview) == "1 problem"
    assert "<code>croncord discover release --job backup</code>" in await details(page_client)
    assert f'href="/deleted-jobs/{job.id}"' in overview
    assert "Restore" in await page_client.text(f"/deleted-jobs/{job.id}")

    state, now = backend.replica.state, backend.clock.now()
    await backend.do(set_adoption(state, job.id, now, phase="released"))
    assert await checks(backend) == []


async def test_users_see_only_their_jobs_and_only_admins_see_files(backend, page_client):
    await add(backend, "ours", {"tags": ["shop"]}, **CONFLICT)
    await add(backend, "theirs", **CONFLICT)
    state, now = backend.replica.state, backend.clock.now()
    await backend.do(set_adoption(state, "x", now, has_job=False, phase="releasing", alert="down"))

    found = await backend.services.get(ProblemService).list(SHOP, ProblemsQuery())
    assert [(it.name, it.detail) for it in found.items] == [("ours", "An admin can see the cause.")]
    assert await checks(backend, SHOP) == ["ours is in conflict with cron or systemd on n1"]
    assert (await checks(backend))[0].startswith("an adopted entry has an unfinished handover")

    await page_client.sign_in()
    overview = await page_client.text("/")
    check_html(overview)
    assert heading(overview) == "3 problems"
    assert "/etc/cron.d/&lt;b&gt;x" in overview
    assert heading(await page_client.text("/?tag=shop")) == "2 of 3 problems"
    await page_client.sign_in("operator")
    overview = await page_client.text("/")
    assert heading(overview) == "2 problems"
    assert "cron.d" not in overview


async def test_the_gauge_counts_entries_by_state(api):
    await add(api.backend, "a")
    await add(api.backend, "b", **CONFLICT)
    lines = (await (await api.ask("GET", "/metrics")).text()).splitlines()
    for state, count in (("adopted", 1), ("conflict", 1), ("released", 0)):
        assert f'croncord_adoptions{{state="{state}"}} {count}' in lines


@pytest.fixture
async def host():
    async with cron_host() as opened:
        yield opened


async def why(host, at=""):
    at = at and f"{host.backend.started_at:%Y-%m-%d}T{at}Z"
    return await host.backend.services.get(WhyService).explain(ADMIN, WhyQuery(job=JOB, at=at))


@pytest.mark.heavy
async def test_why_follows_an_entry_through_its_adoption_and_release(host):
    await host.wait(55)
    await host.adopt()
    await host.wait(7)
    moving = "The entry is being adopted from cron on n1."
    answer = await why(host)
    assert all(it.startswith(moving) for it in (answer.summary, answer.next.text))
    assert [it.rule for it in answer.now] == ["adoption"]
    assert "not known yet whether cron on n1 ran" in (await why(host, "12:01")).summary

    await host.wait(80)
    assert (await why(host, "12:01")).summary.startswith("This time belonged to cron on n1.")
    assert (await why(host)).next.at is not None

    await host.release()
    await host.wait(1)
    assert (await why(host)).next.text.startswith("The entry is being released to cron on n1.")
    await host.wait(60)
    answer = await why(host)
    released = "The job is paused, because its entry was released to cron on n1."
    assert {answer.summary, answer.next.text, answer.now[0].text} == {released}


async def test_why_names_a_failed_adoption(host):
    await host.adopt()
    host.write("* * * * * root other\n")
    await host.settle()
    assert "its adoption from cron on n1 failed" in (await why(host)).summary


@pytest.mark.heavy
async def test_an_interrupted_handover_is_not_blamed_on_the_scheduler(host):
    await host.wait(20)
    await host.adopt()
    host.lose = lambda: "reply"
    await host.wait(110)
    host.lose = lambda: None
    await host.wait(10)
    missed, late = await why(host, "12:01"), await why(host, "12:02")
    assert "handover between cron or systemd and CronCord was interrupted" in missed.summary
    assert "due while the job was being adopted or released" in late.sentences[1].text
    for step in (*missed.sentences, *late.sentences[:2]):
        assert not any(
            it in f"{step.text} {step.rule}" for it in ("misfire", "scheduler", "leader")
        )


async def test_nothing_advises_resuming_a_released_job(backend, page_client):
    origin = {"line": "* * * * * report"}
    job = {"paused": True, "user": "nobody-has-this-name", "origin": origin}
    await add(backend, job=job, phase="released")
    services = backend.services
    found = await services.get(JobCheck).warnings(ADMIN, JobQuery(job="backup"))
    assert any(it.startswith(RUNS_TWICE) for it in found.warnings)
    assert (await services.get(JobChecksService).checks(ADMIN, ReadInput())).items == []
    await page_client.sign_in()
    page = await page_client.text("/jobs/backup")
    assert "its entry was released to cron on n1" in page
    assert RUNS_TWICE not in page, "the page has its own note"
