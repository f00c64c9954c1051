import time
from argparse import Namespace

import pytest

from croncord.cli.since_until import since_and_until
from croncord.client.typed import Reply
from croncord.errors import NotFound, ScheduleError


class OneJob:
    """What the command line asks of a cluster whose only job is `far`, in Auckland."""

    async def call(self, operation, given):
        if given.job == "far":
            return Reply({"schedule": "@daily", "timezone": "Pacific/Auckland"}, operation.output)
        raise NotFound("no such job")


@pytest.fixture
def in_new_york(monkeypatch):
    with monkeypatch.context() as here:
        here.setenv("TZ", "EST5EDT,M3.2.0,M11.1.0")  # needs no zone files
        time.tzset()
        yield
    time.tzset()


async def test_a_year_without_runs_is_reported():
    given = Namespace(since="0001-01-01", until=None)
    with pytest.raises(ScheduleError, match="the year must be from 1971"):
        await since_and_until(OneJob(), given)


@pytest.mark.usefixtures("in_new_york")
@pytest.mark.parametrize(
    ("typed", "job", "at"),
    [
        ("2026-07-02", "far", "2026-07-01T12:00:00.000Z"),
        ("2026-07-02 09:30", "far", "2026-07-01T21:30:00.000Z"),
        ("2026-07-02T09:30Z", "far", "2026-07-02T09:30:00.000Z"),
        ("2026-07-02", None, "2026-07-02T04:00:00.000Z"),
        ("2026-12-02", None, "2026-12-02T05:00:00.000Z"),
        ("2026-07-02", "deleted", "2026-07-02T04:00:00.000Z"),
        ("2026-07-02T09:30+02:00", None, "2026-07-02T07:30:00.000Z"),
    ],
)
async def test_a_day_begins_where_the_job_runs_or_else_here(typed, job, at):
    given = Namespace(since=typed, until=None, job=job)
    assert await since_and_until(OneJob(), given) == {"since": at}
