"""Lists and pages say when they reach past the retained history."""

from datetime import timedelta

from croncord.domain.auth.credentials import Grant
from croncord.domain.retention import Cutoff
from croncord.domain.runs.lifecycle import RunState
from croncord.operations.runs import RunsQuery
from croncord.service.auth.rbac import Caller
from tests.support.backend.services import VIEWER

TEAM = Caller("user:tim", "viewer", "", grants=(Grant(role="operator", tags=("team",)),))
HOUR = timedelta(hours=1)


async def trimmed_job(backend, limit=1000):
    job = await backend.job()
    at = backend.replica.state.jobs[job.id].created_at + HOUR
    backend.services.run_history.cutoffs.advance(
        job.id, [RunState.SUCCEEDED], Cutoff(at, "runs", limit)
    )
    return at


async def test_only_a_query_that_can_lack_runs_has_a_notice(backend):
    at = await trimmed_job(backend)

    async def notice(caller=VIEWER, **query):
        return (await backend.services.runs.list(caller, RunsQuery(**query))).retention

    for job in ("", "backup"):
        found = await notice(job=job, since=at - HOUR)
        assert (found.job, found.field, found.limit) == ("backup", "retention.runs", 1000)
        assert "--keep-runs" in found.message
        assert await notice(job=job, since=at) is None
        assert await notice(job=job, until=at - 2 * HOUR)  # a backfill can predate the job
        assert await notice(job=job, state=("failed", "running")) is None
        assert await notice(job=job, tag=("other",)) is None
        assert await notice(TEAM, job=job) is None


async def test_pages_name_a_former_limit_and_do_not_deny_the_runs(page_client):
    await page_client.sign_in("viewer")
    await trimmed_job(page_client.backend, limit=5)
    for path in ("/runs", "/runs?job=backup", "/logs?q=error", "/jobs/backup"):
        page = await page_client.text(path)
        assert "retention.runs was 5" in page, path
        assert "No runs yet" not in page
        assert "raise that limit" not in page
