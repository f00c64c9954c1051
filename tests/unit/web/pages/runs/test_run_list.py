"""Lists of runs tell long series of skipped ticks in one line that leads to them."""

import re
from argparse import Namespace
from datetime import timedelta
from html import unescape

import msgspec
import pytest

from croncord.cli.runs.commands import find_runs, print_runs
from croncord.client.typed import Reply
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import Run, run_id
from croncord.operations.runs import RunKill, RunPage, RunsQuery
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import check_html, open_pages

pytestmark = pytest.mark.heavy


@pytest.fixture
async def page_client(backend):
    async with open_pages(backend) as page_client:
        await page_client.sign_in()
        yield page_client


REASONS = {"r": None, "s": Reason.PAUSED, "o": Reason.OVERLAP}


async def history(backend, letters, reasons=REASONS):
    """Give a job one row a minute, the newest first: `r` ran, the others were skipped."""
    job = await backend.job("nightly")
    rows = []
    for minutes, letter in enumerate(letters, 1):
        at = backend.clock.now() - timedelta(minutes=minutes)
        ran = letter == "r"
        row = Run(
            id=run_id(job.id, at),
            job_id=job.id,
            job=job.name,
            job_version=1,
            script_sha256="",
            nominal_time=at,
            due_at=at,
            trigger=Trigger.SCHEDULE,
            state=RunState.SUCCEEDED if ran else RunState.SKIPPED,
            reason=reasons[letter],
            decided_at=at,
        )
        rows.append(row)
    backend.run_history.put(rows)
    return rows


def listed(html):
    return re.findall(r'id="run-(\w+)"', html)


async def test_a_page_shows_a_long_series_as_one_expandable_line(page_client):
    rows = await history(page_client.backend, "s" * 200 + "rr" + "sss" + "r")
    ran = [row.id for row in rows[200:]]
    for path in ("/runs?skipped=series", "/runs?job=nightly", "/jobs/nightly"):
        html = await page_client.text(path)
        check_html(html)
        assert listed(html) == ran[: len(listed(html))]
        (link,) = re.findall(r'href="([^"]+)">200 skipped runs', html)
        opened = await page_client.text(unescape(link))
        assert listed(opened) == [row.id for row in rows[:60]]
    assert listed(await page_client.text("/runs?skipped=none")) == [*ran[:2], ran[-1]]


async def test_skipped_runs_of_paused_jobs_are_listed_on_request(page_client):
    rows = await history(page_client.backend, "sorsroosssssssr")
    brief = [row.id for row in rows if row.reason is not Reason.PAUSED]
    html = await page_client.text("/runs")
    check_html(html)
    assert listed(html) == brief
    assert "skipped runs" not in html
    paused = [row.id for row in rows if row.reason is Reason.PAUSED]
    assert listed(await page_client.text("/runs?reason=paused&state=skipped")) == paused
    assert "9 skipped runs" in await page_client.text("/runs?skipped=series")


@pytest.mark.parametrize("reason", sorted({*Reason} - {Reason.PAUSED, Reason.WARNING}))
async def test_the_unpaused_filter_hides_only_the_skips_of_paused_jobs(backend, reason):
    rows = await history(backend, "sxsr", REASONS | {"x": reason})
    await backend.run_history.flush()  # unwritten records are found without the indexes
    answer = await backend.services.runs.list(ADMIN, RunsQuery(skipped="unpaused"))
    assert [it.id for it in answer.items] == [rows[1].id, rows[3].id]


@pytest.mark.parametrize(
    ("how", "items", "series"),
    [("all", 9, []), ("none", 2, []), ("series", 2, [7]), ("unpaused", 2, [])],
)
async def test_the_api_lists_them_as_it_is_asked_to(backend, how, items, series):
    await history(backend, "rsssssssr")
    answer = await backend.services.runs.list(ADMIN, RunsQuery(skipped=how))
    assert len(answer.items) == items
    assert [each.count for each in answer.skipped] == series


class Node:
    """What the command line asks, answered by the service itself."""

    def __init__(self, backend):
        self._backend = backend

    async def call_pages(self, _operation, query, *, at_most):
        page = await self._backend.services.runs.list(
            ADMIN, msgspec.structs.replace(query, limit=at_most)
        )
        yield Reply(msgspec.to_builtins(page), RunPage)


async def test_the_command_line_prints_a_series_as_a_line(backend, capsys):
    await history(backend, "rsssssssr")
    names = ("job", "state", "reason", "node", "trigger", "since", "until", "skipped")
    arguments = Namespace(**dict.fromkeys(names), failed=False, json=False, limit=30)
    print_runs(await find_runs(Node(backend), arguments), as_json=False)
    lines = capsys.readouterr().out.splitlines()
    assert len(lines) == 4
    assert lines[2].split()[:5] == ["7", "runs", "nightly", "skipped", "paused"]


@pytest.mark.parametrize(
    "path",
    ["/", "/runs", "/jobs", "/jobs/long", "/jobs/long/why?at={at}", "/flows/{run}"],
)
async def test_what_runs_can_be_killed_wherever_it_is_shown(page_client, path):
    backend = page_client.backend
    await backend.job("long", schedule="@manual")
    run = await backend.run("long")
    await backend.launch(run.id)
    path = path.format(at=run.nominal_time, run=run.id)
    html = await page_client.text(path)
    check_html(html)
    assert f'popovertarget="kill-{run.id}" aria-haspopup="dialog" aria-label="Kill: long"' in html
    assert f'action="/runs/{run.id}/kill"' in html.partition(f'id="kill-{run.id}"')[2]
    made = await backend.services.users.create_token(ADMIN, {"name": "t", "role": "viewer"})
    looking = {"Authorization": f"Bearer {made.token}"}
    assert "kill-" not in await (await page_client.get(path, headers=looking)).text()
    if path != "/jobs":  # its short rows do not say whether somebody asked
        await backend.services.runs.kill(ADMIN, RunKill(run=run.id))
        assert "kill-" not in await page_client.text(path)
