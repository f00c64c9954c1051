"""Which changes and reads make a node read a list of runs from the history again."""

from unittest import mock

from croncord.domain.auth.credentials import Grant
from croncord.operations.runs import RunsQuery
from croncord.service import Caller
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN

RED = Caller("user:flo", "viewer", "::1", grants=(Grant(role="viewer", tags=("red",)),))


async def finish_a_run(backend, job):
    await backend.start(job)
    await backend.end_all()


async def test_a_teams_list_is_read_again_only_after_a_run_of_that_team():
    async with planner_backend() as backend:
        for team in ("red", "blue"):
            await backend.job(team, tags=[team])
            await finish_a_run(backend, team)
        await backend.services.runs.list(RED, RunsQuery())
        with mock.patch.object(
            backend.run_history, "paced_page", wraps=backend.run_history.paced_page
        ) as read:
            for team, shown in (("blue", ["red"]), ("red", ["red", "red"])):
                await finish_a_run(backend, team)
                page = await backend.services.runs.list(RED, RunsQuery())
                assert [run.job for run in page.items] == shown
                assert read.called == (team == "red")


async def test_long_lists_of_single_jobs_take_no_room_from_pages():
    async with planner_backend() as backend:
        await backend.job("report")
        await finish_a_run(backend, "report")
        cache = backend.services.cache
        used = cache.bytes_used
        page = await backend.services.runs.list(ADMIN, RunsQuery(job="report", limit=100))
        assert len(page.items) == 1
        assert cache.bytes_used == used
        assert cache.small.bytes_used > 0
