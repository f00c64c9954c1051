"""Every state and reason that a row can have, bare and with all else it may hold, through every page."""

from datetime import timedelta

import msgspec
import pytest

from croncord.cli.runs.commands import Row, print_runs, summary
from croncord.client.typed import Reply
from croncord.domain.runs.lifecycle import OPEN_STATES, Reason, RunState, Trigger
from croncord.domain.runs.record import Attempt, Kill, LogInfo, Run, run_id
from croncord.operations.runs import RunsQuery
from tests.support.backend.services import ADMIN
from tests.support.builders import put_finished
from tests.support.web.page_client import check_html, open_pages
from tests.support.web.page_states import PAGES

pytestmark = pytest.mark.heavy

FINAL = sorted(set(RunState) - OPEN_STATES)
TRIGGERS = list(Trigger)


@pytest.fixture
async def page_client(backend):
    async with open_pages(backend) as page_client:
        await page_client.sign_in()
        yield page_client


def bare_rows(job, state, now):
    """Return a row of each reason that holds nothing else, the newest last."""
    rows = []
    for index, reason in enumerate([None, *Reason]):
        at = now - timedelta(minutes=len(Reason) - index)
        rows.append(
            Run(
                id=run_id(job.id, at),
                job_id=job.id,
                job=job.name,
                job_version=1,
                script_sha256="",
                nominal_time=at,
                due_at=at,
                trigger=TRIGGERS[index % len(TRIGGERS)],
                state=state,
                reason=reason,
                decided_at=at,
            )
        )
    return rows


def filled(run):
    """Return the row with all that a run which was launched may hold."""
    at = run.due_at
    return msgspec.structs.replace(
        run,
        node="n2",
        replicas=("n2", "gone"),
        attempt=2,
        attempts=(
            Attempt(number=1, node="", state=run.state),
            Attempt(number=1, node="n1", state=run.state),
        ),
        claimed_at=at,
        started_at=at,
        finished_at=at - timedelta(seconds=1),
        exit_code=255,
        signal=200,
        log=LogInfo(bytes=1, recovered="partial"),
        kill=Kill(requested_at=at, by="", grace_seconds=0, confirmed_at=at, survivors=(7,)),
        excerpt="\n\n",
        detail="a detail",
    )


@pytest.mark.full
@pytest.mark.parametrize("state", FINAL)
@pytest.mark.parametrize("fill", [lambda run: run, filled], ids=["bare", "filled"])
async def test_no_run_record_breaks_a_page(page_client, state, fill, capsys):
    backend = page_client.backend
    job = await backend.job("nightly backup")
    rows = [fill(row) for row in bare_rows(job, state, backend.clock.now())]
    for row in rows:
        put_finished(backend.replica.state, row)
    backend.run_history.put(rows)
    runs = [f"/runs/{row.id}" for row in rows]
    for path in [*PAGES, *runs]:
        check_html(await page_client.text(path))
    for path in ("jobs", "jobs/nightly%20backup", "runs", runs[0][1:], "cluster", "nodes"):
        await page_client.text(f"/api/v1/{path}")
    await page_client.text("/metrics")
    shown = (await backend.services.runs.list(ADMIN, RunsQuery(job=job.id))).items
    print_runs(Reply(msgspec.to_builtins(shown), list[Row]), as_json=False)
    printed = capsys.readouterr().out
    assert all(row.id in printed for row in rows)
    assert all(summary(run) for run in shown)
