"""A page or a report costs what has changed, however many jobs fail. Counted in function calls."""

import cProfile
import pstats
from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.auth.credentials import Grant
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.features.notifications.problems.findings import Findings
from croncord.features.notifications.problems.reporter import Progress, Report
from croncord.service.jobs import timeline
from croncord.service.problems.listing import ProblemList
from tests.support.backend.many_jobs import row
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import PASSWORD
from tests.support.builders import NOON, put_finished
from tests.support.state.problem_cluster import ProblemCluster
from tests.support.web.page_client import open_pages

pytestmark = pytest.mark.guard

FEW, MANY = 600, 1500
"""With up to 500 jobs, the overview counts the last day again after each failure."""
PAGES = ("/", "/jobs/new-0", "/problems", "/pulse", "/api/v1/tags")


def calls(profile) -> int:
    stats = pstats.Stats(profile).stats
    return sum(it[1] for (path, _, _), it in stats.items() if "croncord/" in path)


async def add_failures(backend, count: int, kind: str) -> None:
    await backend.job("job-0", schedule="0 3 * * *", tags=["shop"])
    state, first, records = backend.state, backend.state.job_named("job-0"), []
    for number in range(1, count):
        job = replace(first, id=f"{number:016x}", spec=replace(first.spec, name=f"job-{number}"))
        state.put_job(job)
        state.put_version(job)
        due = NOON - timedelta(hours=1)
        run = row(job, due, RunState.FAILED, None)
        if kind == "own errors":
            run = replace(
                run, excerpt="error: no table " + f"{number:b}".translate({48: "x", 49: "y"})
            )
        elif kind == "missed" and number % 2:
            run = row(job, due, RunState.MISSED, Reason.NO_QUORUM)
        put_finished(state, run)
        records.append(run)
    backend.run_history.put(records)
    await backend.run_history.flush()


async def page_calls(count: int, kind: str, grants: tuple[Grant, ...]) -> dict[str, int]:
    """Count the calls of each page, right after another job has failed."""
    async with planner_backend() as backend, open_pages(backend) as client:
        backend.state.check = lambda: None
        await add_failures(backend, count, kind)
        await backend.add_user("ann", grants=grants)
        await client.post("/login", name="ann", password=PASSWORD)
        names = [f"new-{number}" for number in range(2 * len(PAGES))]
        for name in names:
            await backend.job(name, schedule="0 3 * * *", tags=["shop"])
        counts = {}
        for name, path in zip(names, 2 * PAGES, strict=True):  # the first round fills the caches
            await backend.start(name)
            await backend.end(name, "failed", excerpt="error: the disk of the vault is full\n")
            with cProfile.Profile() as profile:
                await client.text(path)
            counts[path] = calls(profile)
        assert len(backend.state.failures) == count - 1 + len(names)
        return counts


@pytest.mark.parametrize(
    ("kind", "grants"),
    [
        ("missed", ()),
        ("missed", (Grant(role="operator", tags=("shop",)),)),
        ("own errors", ()),
    ],
    ids=["missed", "limited account", "own errors"],
)
async def test_a_page_after_a_new_failure_costs_the_same_among_many(kind, grants, monkeypatch):
    # The counts of the last day are renewed in the background, at a cost that limits their rate.
    monkeypatch.setattr(timeline, "FRESH_SECONDS", (3600, 3600))
    few, many = [await page_calls(count, kind, grants) for count in (FEW, MANY)]
    assert {path: (few[path], it) for path, it in many.items() if it > 1.1 * few[path]} == {}


async def report_calls(count: int) -> list[int]:
    """Count the calls of a report without a change, and of one after another job has failed."""
    cluster = ProblemCluster()
    jobs = [cluster.job(f"job-{number}") for number in range(count + 1)]
    for job in jobs[1:]:
        cluster.fails(job)
    findings, progress = Findings(ProblemList(), cluster.record_of), Progress()

    async def report() -> int:
        with cProfile.Profile() as profile:
            report = Report(cluster.state, findings, cluster.now, progress)
            commands = await report.commands(term=cluster.term, by="node:n1")
        for command in commands:
            cluster.do(command)
        cluster.deliver()
        return calls(profile)

    for _ in range(3):  # it sends, and then sees what it has sent
        await report()
    idle = await report()
    cluster.fails(jobs[0])
    after_failure = await report()
    assert len(cluster.state.reported) == len(jobs)
    return [idle, after_failure]


async def test_a_report_costs_the_same_among_many_failures():
    for few, many in zip(await report_calls(30), await report_calls(300), strict=True):
        assert 0 < many < 1.1 * few
