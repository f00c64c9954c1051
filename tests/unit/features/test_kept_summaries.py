"""Summaries that are kept between requests: always as if computed anew, and without reading again."""

import re
from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.auth.credentials import Grant
from croncord.domain.runs.lifecycle import RunState
from croncord.errors import NotFound
from croncord.features.timeline.operations import TimelineQuery
from croncord.features.timeline.service import JobTimelineService
from croncord.features.workflows.operations import WorkflowsQuery
from croncord.features.workflows.service import WorkflowCatalog
from croncord.logs.history import run_history as history_module
from croncord.metrics import exposition
from croncord.operations.failures import FailureChange, FailureSelection
from croncord.operations.jobs import JobQuery
from croncord.operations.runs import RunRead, RunsQuery
from croncord.service import Caller
from croncord.service.runs import history as history_pages
from croncord.service.runs.context import RunContextService
from croncord.service.runs.failure_actions import FailureActions
from croncord.web.pages.runs.group_progress import group_progress
from tests.support.backend.past_runs import record_run
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN
from tests.support.builders import NOON
from tests.support.web.page_client import open_pages

pytestmark = pytest.mark.heavy

RED, BLUE = (
    Caller(f"user:{tag}", "viewer", "127.0.0.1", grants=(Grant(role="viewer", tags=(tag,)),))
    for tag in ("red", "blue")
)
MINUTE, HOUR = timedelta(minutes=1), timedelta(hours=1)


class Site:
    """The workflow extract → each (three items, of which one has failed) → merge, and two jobs."""

    def __init__(self, backend, pages):
        self.backend, self.services, self.pages = backend, backend.services, pages

    async def fill(self):
        backend = self.backend
        await self.pages.sign_in()
        await backend.put_calendar("quiet", {"times": ["03:00-04:00"]})
        await backend.job("extract", tags=["red"])
        await backend.job("each", tags=["blue"], after=["extract"], for_each={"items": [*"abc"]})
        await backend.job("merge", tags=["red", "blue"], after=["each"])
        await backend.job("other")
        often = await backend.job("often", schedule="*/10 * * * *", calendars=["quiet"])
        for age in range(101):
            record_run(backend, often, NOON - age * MINUTE)
        self.first = await backend.start("extract")
        await backend.end("extract")
        self.failed = await backend.end("each", "failed")
        self.item = (await backend.end_all())[0]
        self.merge = backend.runs("merge")[0]

    async def read(self):
        """Return each summary, as each caller gets it."""
        services, found = self.services, {}
        catalog, timeline = services.get(WorkflowCatalog), services.get(JobTimelineService)
        for caller in (ADMIN, RED, BLUE):
            for name, reading in {
                "list": catalog.search(caller, WorkflowsQuery()),
                "graph": catalog.get(caller, JobQuery(job=self.merge.job_id)),
                "flow": services.flows.get(caller, self.merge.id),
                "context": services.get(RunContextService).get(caller, RunRead(run=self.item.id)),
                "past": timeline.rows(caller, TimelineQuery(since=NOON - 2 * HOUR)),
                "ahead": timeline.rows(caller, TimelineQuery(hours=12)),
            }.items():
                try:
                    found[name, caller.name] = await reading
                except NotFound:
                    found[name, caller.name] = None
            lines = exposition(await services.metrics.families(caller))
            found["metrics", caller.name] = [it for it in lines if "job_name" in it]
        found["group"] = group_progress(services, ADMIN, self.item.id)
        found["action"] = services.reruns.group_action(self.item.id)
        page = await self.pages.text("/schedule")
        found["page"] = re.search("<tbody.*</tbody>", page, re.DOTALL)[0]
        page = await self.pages.text(f"/workflows/{self.merge.job_id}")
        found["drawing"] = re.search('<div class="wf-graph.*?</form>', page, re.DOTALL)[0]
        return found

    async def read_anew(self):
        """Like `read`, with nothing kept, not even from one caller for the next."""
        cache = self.services.cache
        limit, cache.bytes_max = cache.bytes_max, 0
        cache.clear()
        found = await self.read()
        cache.bytes_max = limit
        return found

    async def patch(self, job, **fields):
        await self.services.jobs.patch(ADMIN, job, fields)


@pytest.fixture
async def site():
    async with planner_backend() as backend, open_pages(backend) as pages:
        opened = Site(backend, pages)
        await opened.fill()
        yield opened


def reruns(site):
    yield site.services.reruns.resume(ADMIN, site.failed.id), "list graph flow group action drawing"
    yield site.backend.schedule(), "flow group past page"
    yield site.backend.wait(90), "past page"
    yield site.backend.end_all(), "list graph flow group past metrics"
    yield site.services.reruns.rerun(ADMIN, site.first), "list graph flow"


def acknowledgment(site):
    yield site.backend.start("extract"), "list"
    yield site.backend.end("extract", "failed"), "list metrics"
    change = FailureChange(body=FailureSelection(job="extract"))
    yield site.services.get(FailureActions).acknowledge(ADMIN, change), "metrics"
    yield site.backend.clock.advance(3600), "ahead page"


def definitions(site):
    yield site.patch("extract", name="fetch"), "list flow past page metrics drawing"
    yield site.patch("fetch", tags=["blue"]), "list graph flow past"
    yield site.patch("each", after=[]), "list graph flow"
    yield site.services.jobs.delete(ADMIN, "fetch"), "past page metrics"


def history(site):
    run_history, job = site.backend.run_history, site.backend.state.job_named("merge")
    yield run_history.delete([site.failed.id]), "graph flow group action past page"
    yield copied(site, site.failed, state=RunState.LOST), "graph flow group action past page"
    yield recorded(site, job, NOON - HOUR), "list graph past page"
    yield recorded(site, job, NOON + 2 * MINUTE), "ahead"
    yield site.backend.clock.advance(180), "list graph ahead"


def times(site):
    backend = site.backend
    yield backend.put_calendar("quiet", {"times": ["12:00-15:00"]}), "past ahead page"
    yield backend.run("extract", at=(NOON + 5 * MINUTE).isoformat()), "ahead"
    yield backend.clock.advance(6 * 60), "list graph past page"
    yield site.patch("often", schedule="30 18 * * *"), "past ahead page"
    yield site.services.jobs.pause(ADMIN, "often"), "ahead page metrics"


async def copied(site, run, **fields):
    site.backend.run_history.put([replace(run, finished_at=NOON + MINUTE, **fields)])


async def recorded(site, job, at):
    record_run(site.backend, job, at, "killed")


@pytest.mark.full
@pytest.mark.parametrize("changes", [reruns, acknowledgment, definitions, history, times])
async def test_summaries_follow_each_change(site, changes):
    for step, (change, affected) in enumerate(changes(site)):
        before = await site.read()
        await change
        kept = await site.read()
        assert kept == await site.read_anew(), step
        changed = {it if isinstance(it, str) else it[0] for it in kept if kept[it] != before[it]}
        assert changed >= set(affected.split()), step


async def test_a_team_gets_nothing_that_was_kept_for_another(site):
    kept = await site.read()
    for caller, hidden in (RED, site.item.job_id), (BLUE, site.first):
        assert hidden in str([it for key, it in kept.items() if key[1] == ADMIN.name])
        assert hidden not in str([it for key, it in kept.items() if key[1] == caller.name])


async def test_an_unrelated_run_causes_no_reading_of_other_run_records(site, monkeypatch):
    await site.backend.run_history.flush()
    await site.read()
    await site.pages.text(f"/runs/{site.item.id}")
    await site.backend.ran("other")
    await site.backend.run_history.flush()
    read, unpack = set(), history_module.unpack_run
    monkeypatch.setattr(
        history_module, "unpack_run", lambda it: read.add(unpack(it).id) or unpack(it)
    )
    await site.read()
    jobs = [site.backend.run_history.get(it).job for it in [*read]]
    assert "other" in jobs
    assert jobs.count("often") < 5, "the order needs as many records as there are jobs"


@pytest.mark.full
async def test_the_pages_of_a_large_group_read_few_records(site, monkeypatch):
    backend = site.backend
    await site.patch("each", for_each={"items": [*map(str, range(40))]})
    await backend.start("extract")
    await backend.end_all()
    await backend.run_history.flush()
    item = backend.runs("each")[-1].id
    paths = [f"/runs/{item}", f"/flows/{item}", "/workflows", "/workflows/each", "/jobs/each"]
    for path in paths:
        await site.pages.text(path)
    await backend.ran("other")
    monkeypatch.setattr(history_pages, "_KEPT_RECORDS_MAX", 30)
    read, unpack = [], history_module.unpack_run
    monkeypatch.setattr(history_module, "unpack_run", lambda it: read.append(it) or unpack(it))
    for path in paths:
        read.clear()
        await site.pages.text(path)
        assert len(set(read)) <= 6, path
    for _ in range(2):
        read.clear()
        await site.services.runs.list(ADMIN, RunsQuery(job="each", limit=5))
    assert read == []
