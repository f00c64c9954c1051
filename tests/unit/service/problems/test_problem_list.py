"""The list of open problems, and its readers."""

import shlex
from datetime import UTC, datetime

import pytest
from msgspec.structs import replace

from croncord.__main__ import NOUNS
from croncord.cli.main import whole_parser
from croncord.domain.auth.credentials import Grant
from croncord.domain.calendar_model import CalendarSource
from croncord.domain.expiry import Expiry
from croncord.domain.notifications.delay_alert import Delays
from croncord.domain.notifications.model import ClusterProblem
from croncord.domain.source_model import Source, SourceSpec
from croncord.errors import Forbidden, Invalid
from croncord.features.notifications.weekly_report import other_problems, report_text
from croncord.operations import ReadInput
from croncord.operations import problems as ops
from croncord.operations.check_table import LASTING_BY_KIND
from croncord.operations.jobs import JobsQuery, WhyQuery
from croncord.service import Caller
from croncord.service.jobs.why import WhyService
from croncord.service.problems import index
from croncord.service.problems.expiries import expiry_problems
from croncord.service.problems.kinds import JOB_STATE_KINDS, KINDS
from croncord.service.problems.service import ProblemService
from croncord.service.problems.summary import count
from croncord.state.notifications.cluster_problems import SetClusterProblem
from croncord.state.notifications.deliveries import CHANNEL_ERRORS, ChannelErrors
from croncord.state.notifications.timed_alerts import Deadline, RaiseAlarms
from croncord.state.sources.table import SOURCES
from tests.support.backend.services import ADMIN, Backend, fast_directory
from tests.support.manual_clock import ManualClock
from tests.support.state.adoption_records import set_adoption
from tests.support.state.problem_cluster import used_token
from tests.support.web.page_client import check_html
from tests.support.web.problem_list import heading, rows, text_of

SHOP = Caller("user:sam", "viewer", "", grants=(Grant(role="operator", tags=("shop",)),))
VIEWER = Caller("user:val", "viewer", "")
PRIVATE = "for <b>admins"


@pytest.fixture
async def backend():
    with fast_directory() as path:
        opened = await Backend.open(path, clock=ManualClock(datetime(2026, 12, 17, tzinfo=UTC)))
        yield opened
        await opened.close()


async def alarm(backend, **found):
    await backend.clock.advance(90)
    term = backend.replica.state.term
    assert await backend.do(RaiseAlarms(at=backend.clock.now(), by="node:n1", term=term, **found))


async def open_job_problem(backend, kind, name, **fields):
    fields |= {
        "auto_pause": {"pause_after_failures": 1},
        "late": {"expect_within_seconds": 60},
        "deadline": {"must_end_by": "30s"},
        "too_long": {"notify": {"too_long_seconds": 30}},
    }.get(kind, {})
    job = await backend.job(name, **fields)
    if kind == "late":
        await backend.ran(name)
        await alarm(backend, late=(job.id,))
        return
    run = await backend.run(name)
    await backend.launch(run.id)
    if kind == "deadline":
        await alarm(backend, deadlines=(Deadline(run_id=run.id, at=backend.clock.now()),))
    elif kind == "too_long":
        await alarm(backend, too_long=(run.id,))
    else:
        await backend.finish(run.id, "failed")
    if kind == "auto_pause":
        await backend.ran(name)


async def open_problem(backend, kind):
    state, now = backend.replica.state, backend.clock.now()
    match kind:
        case "nodes":
            state.nodes["n2"] = replace(state.nodes["n2"], up=False)
        case "delay":
            state.delays["cluster"] = Delays(minutes=(now,), alerted_at=now)
        case "channel":
            CHANNEL_ERRORS.of(state)["ops"] = ChannelErrors(since=now, count=3, last=PRIVATE)
        case "source":
            spec = SourceSpec(repository="/nonexistent/jobs.git")
            SOURCES.of(state)["git"] = Source(
                id="1", name="git", spec=spec, updated_at=now, updated_by="", fetch_error=PRIVATE
            )
        case "calendar":
            await backend.put_calendar("days", {"dates": ["2100-03-01"]})
            url = CalendarSource(
                shown="", sealed=b"", key_id="", read_at=now, next_at=now, failures=99, error="404"
            )
            state.calendars["days"] = replace(state.calendars["days"], source=url)
        case "adoption":
            job = await backend.job("adopted", schedule="@daily")
            await backend.do(set_adoption(state, job.id, now, has_conflict=True, alert=PRIVATE))
        case "ca" | "certificate" | "token" | "opsgenie":
            token = used_token(now, name="ci <b>")
            state.tokens[token.id] = token
            expiry = Expiry(kind, token.created_at, token.expires_at)
            [it] = expiry_problems([(token.id if kind == "token" else "n1", expiry)], now)
            await backend.do(SetClusterProblem(at=now, term=state.term, problem=it))
        case "backup" | "empty_cluster" | "plain_http" | "secret":
            it = ClusterProblem(key=kind, name="backups", summary="fail", advice="croncord doctor")
            await backend.do(SetClusterProblem(at=now, term=state.term, problem=it))
        case _ if kind in LASTING_BY_KIND:
            it = ClusterProblem(key=kind, name="n2", summary="fails", advice="croncord doctor")
            await backend.do(SetClusterProblem(at=now, term=state.term, problem=it))
        case _:
            await open_job_problem(backend, kind, kind)


async def listed(backend, caller=ADMIN, **query):
    return (
        await backend.services.get(ProblemService).list(caller, ops.ProblemsQuery(**query))
    ).items


async def acknowledge(backend, caller=ADMIN, **body):
    given = ops.AcknowledgeProblems(body=ops.ProblemAcknowledgmentBody(**body))
    return (await backend.services.get(ProblemService).acknowledge(caller, given)).keys


@pytest.mark.parametrize("kind", KINDS)
async def test_every_reader_shows_the_problem(backend, page_client, kind):
    assert backend.services.cluster.health().title == "Healthy"
    await open_problem(backend, kind)
    (problem,) = await listed(backend)
    assert problem.kind == kind
    await page_client.sign_in()
    page = await page_client.text("/")
    check_html(page)
    assert "<title>(1) Overview" in page
    assert (heading(page), len(rows(page))) == ("1 problem", 1)
    assert not any(it in page for it in ("No problems", "croncord ", PRIVATE))
    assert KINDS[kind].check in {it.check for it in backend.services.cluster.health().problems}
    assert f'problems{{kind="{kind}",acknowledged="false"}} 1' in await page_client.text("/metrics")
    assert (await page_client.get(problem.path)).status in (200, 303)
    words = shlex.split(problem.advice)[1:]
    whole_parser(NOUNS).parse_args(words)

    form = {"key": problem.key, "occurrence": problem.occurrence}
    await page_client.post("/problems/acknowledge", form | {"note": "ticket <7>"})
    page = await page_client.text("/problems")
    check_html(page)
    assert ": ticket &lt;7&gt;" in page
    assert "<title>Problems" in page
    assert heading(await page_client.text("/")) != "No problems"
    await page_client.post("/problems/unacknowledge", form)
    assert await listed(backend) == [problem]


async def test_the_cluster_page_shows_failing_backups(backend, page_client):
    await page_client.sign_in()
    assert "backups are failing" not in await page_client.text("/cluster")
    await open_problem(backend, "backup")
    page = await page_client.text("/cluster")
    assert "Automatic backups are failing" in page
    assert "No member reports an automatic backup" in page


async def test_only_admins_see_the_name_of_an_expiring_token(backend):
    await open_problem(backend, "token")
    names = [[it.name for it in await listed(backend, who)] for who in (ADMIN, VIEWER, SHOP)]
    assert names == [["the API token ci <b>"], ["1 API token in use"], []]
    assert "ci <b>" not in repr(backend.services.cluster.health())


async def test_a_limited_account_sees_no_expiring_channel(backend):
    await open_problem(backend, "opsgenie")
    assert [len(await listed(backend, who)) for who in (ADMIN, VIEWER, SHOP)] == [1, 1, 0]


@pytest.mark.parametrize("kind", JOB_STATE_KINDS)
async def test_a_problem_is_shown_as_the_state_of_its_job(backend, page_client, kind):
    await backend.job("fine")
    await open_problem(backend, kind)
    (problem,) = await listed(backend)
    jobs, now = backend.services.jobs, backend.clock.now()
    everything, chosen = [await jobs.list(ADMIN, JobsQuery(state=it)) for it in ((), (kind,))]
    assert everything.problems == chosen.problems == {kind: 1}
    assert sum(everything.states.values()) == sum(chosen.states.values()) == 2
    assert [it.name for it in chosen.items] == [kind]
    assert (await jobs.list(SHOP, JobsQuery())).problems == {}
    await page_client.sign_in()
    assert f"{problem.label}</span>" in await page_client.text("/jobs")
    job_page = text_of(await page_client.text(f"/jobs/{kind}"))
    assert problem.summary.removeprefix("is late: ") in job_page.lower()
    why = await backend.services.get(WhyService).explain(ADMIN, WhyQuery(job=kind))
    assert problem.summary in why.summary
    assert "0 times" not in str(why)
    lines = await other_problems(backend.replica.state, now)
    assert f"Open problems\n  {kind} {problem.summary}" in report_text({}, {}, now, (), lines)
    await jobs.delete(ADMIN, kind)
    assert await listed(backend) == []


async def test_users_see_and_acknowledge_only_what_they_may(backend):
    await open_job_problem(backend, "late", "ours", tags=["shop"])
    for kind in KINDS:
        await open_problem(backend, kind)
    seen = await listed(backend, SHOP)
    shared = [
        "empty_cluster",
        "plain_http",
        "secret",
        "nodes",
        "delay",
        "calendar",
        "ca",
        "certificate",
        "backup",
        *(kind for kind, it in LASTING_BY_KIND.items() if not it.is_about_jobs),
    ]
    assert sorted(it.kind for it in seen) == sorted([*shared, "late"])
    assert [it.name for it in seen if it.may_acknowledge] == ["ours"]
    cluster = await backend.services.cluster.show(SHOP, ReadInput())
    assert sum(it.total for it in cluster.problems) == len(seen)
    assert PRIVATE not in str(await listed(backend, VIEWER))
    for it in await listed(backend):
        if it.kind in shared:
            with pytest.raises(Forbidden):
                await acknowledge(backend, SHOP, key=it.key)
        else:
            assert bool(await acknowledge(backend, SHOP, key=it.key)) == (it.name == "ours")


async def test_an_acknowledgment_covers_one_occurrence(backend):
    await open_problem(backend, "late")
    (first,) = await listed(backend)
    assert await acknowledge(backend, job="late") == [first.key]
    await backend.ran("late")
    assert await listed(backend) == []
    await alarm(backend, late=(first.job_id,))
    assert await acknowledge(backend, key=first.key, occurrence=first.occurrence) == []
    assert len(await listed(backend, acknowledged=False)) == 1
    with pytest.raises(Invalid):
        await acknowledge(backend)


async def test_pages_list_each_problem_once_and_acknowledged_ones_last(backend):
    for name in "dcab":
        await open_job_problem(backend, "failure", name, notify={"muted": True})
    await open_problem(backend, "late")
    await acknowledge(backend, job="a")
    names, cursor = [], ""
    while cursor is not None:
        page = await backend.services.get(ProblemService).list(
            ADMIN, ops.ProblemsQuery(limit=2, cursor=cursor)
        )
        names, cursor = names + [it.name for it in page.items], page.next_cursor
    assert names == ["b", "c", "d", "late", "a"]
    assert all(it.muted for it in await listed(backend, kind=("failure",)))
    with pytest.raises(Invalid):
        await listed(backend, kind=("lat",))


async def test_readers_examine_only_changed_jobs_and_few_at_once(backend, monkeypatch):
    monkeypatch.setattr(index, "UNPACED_JOBS_MAX", 2)
    client = backend.services.state_client
    for name in "abcde":
        await open_job_problem(backend, "failure", name)
    assert count(client.problem_index.visible(None)) == 2
    assert len(await listed(backend)) == 5
    await backend.ran("c")
    examined = []
    monkeypatch.setattr(
        client.problems, "of_job", lambda _, job, _now: examined.append(job.name) or []
    )
    assert len(await listed(backend)) == 4
    assert examined == ["c"]
