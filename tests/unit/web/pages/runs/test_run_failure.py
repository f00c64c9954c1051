"""The page of a failed run starts with its cause and its history."""

import re
from datetime import UTC, datetime, timedelta
from unittest import mock

import pytest
from msgspec.structs import replace

from croncord.domain.auth.credentials import Grant
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Attempt, AttemptDetails, Execution, run_id
from croncord.errors import Unreachable
from croncord.operations.runs import RunRead
from croncord.protocol.vitals import NodeReport
from croncord.service import Caller
from croncord.service.runs.context import RunContextService
from tests.support.backend.many_jobs import row
from tests.support.backend.services import ADMIN, OPERATOR, STDERR, VIEWER
from tests.support.builders import vitals
from tests.support.web.page_client import open_pages
from tests.support.web.status_card import card_of, words

pytestmark = pytest.mark.heavy

START = datetime(2026, 1, 1, tzinfo=UTC)
STATES = {
    ".": RunState.SUCCEEDED,
    "F": RunState.FAILED,
    "T": RunState.TIMED_OUT,
    "s": RunState.SKIPPED,
}


@pytest.fixture
async def page_client(backend):
    async with open_pages(backend) as page_client:
        await backend.job()
        await page_client.sign_in()
        yield page_client


async def cause(page_client, path):
    return (await card_of(page_client, path)).text


async def before_and_after(page_client, run):
    page = await page_client.text(f"/runs/{run.id}")
    return words(re.search(r"Before and after</h2>(.*?)</section>", page)[1])


async def launched(backend, name="backup"):
    run = await backend.run(name)
    await backend.launch(run.id)
    return run.id


async def history(backend, results, node="", start=START, **fields):
    """Store one run per hour, with a result for each letter."""
    job, runs = backend.replica.state.job_named("backup"), []
    for hour, letter in enumerate(results):
        at = start + timedelta(hours=hour)
        run = replace(row(job, at, STATES[letter], None), **fields)
        if node:
            run = replace(
                run, id=run_id(job.id, at, target=node), node=node, target=node, shard_count=2
            )
        runs.append(run)
    backend.run_history.put(runs)
    await backend.run_history.flush()
    return runs


async def context(backend, run, caller=VIEWER):
    return await backend.services.get(RunContextService).get(caller, RunRead(run=run.id))


async def test_a_run_with_nothing_to_do_is_neither_the_last_nor_a_later_success(page_client):
    backend = page_client.backend
    worked, first, *_ = await history(backend, ".F")
    idle = {"reason": Reason.NOTHING_TO_DO}
    await history(backend, ".", start=START + timedelta(hours=2), **idle)
    (failed,) = await history(backend, "F", start=START + timedelta(hours=3))
    await history(backend, ".", start=START + timedelta(hours=4), **idle)
    found = await context(backend, failed)
    assert (found.last_success.id, found.first_failure.id) == (worked.id, first.id)
    assert found.next_success is None


async def test_the_error_is_linked_to_its_line(page_client, backend):
    run = await launched(backend)
    await backend.write(run, b"batch\n" * 3000)
    await backend.write(run, b"\x1b[31m<b>no route</b>\x1b[0m\n\n", stream=STDERR)
    await backend.write(run, b"cleanup\n" * 100 + b"bye")
    await backend.finish(run, "failed", error="<b>no route</b>", excerpt="cleanup\nbye")
    assert re.fullmatch("Exit code 1 .* <b>no route</b>", await cause(page_client, f"/runs/{run}"))
    assert f'href="/runs/{run}?error=1#output"' in await page_client.text(f"/runs/{run}")
    page = await page_client.text(f"/runs/{run}?error=1")
    assert re.findall(r'hit"><a id=L(\d+)', page) == ["3001"]


@pytest.mark.parametrize(
    ("state", "fields", "log", "expected"),
    [
        ("timed_out", {"error": "row 6"}, b"row 6", "Timed out after .* row 6"),
        ("killed", {"excerpt": "1\n2"}, b"1\n2", "Killed.* on n1."),
        ("failed", {"reason": Reason.LIMIT_MEMORY}, b"", "Memory limit exceeded .*"),
        (
            "failed",
            {"reason": Reason.START_FAILED, "detail": "no user pg"},
            b"",
            ".* could not be started on n1. No user pg. .*",
        ),
    ],
    ids=["timeout", "kill", "memory", "start"],
)
async def test_causes(page_client, state, fields, log, expected):
    run = await launched(page_client.backend)
    if log:
        await page_client.backend.write(run, log)
    await page_client.backend.finish(run, state, **fields)
    assert re.fullmatch(expected, await cause(page_client, f"/runs/{run}"))


async def test_unreachable_logs_fall_back_to_the_run_record(page_client, backend):
    (run,) = await history(backend, "F")
    with mock.patch.object(backend.logs, "read", side_effect=Unreachable("n2 is down")):
        text = await cause(page_client, f"/runs/{run.id}")
    assert text.endswith("error: the disk of the vault is full")


async def test_a_failed_attempt_is_shown_until_the_retry_ends(page_client, backend):
    await backend.job("flaky", retries={"count": 1})
    run = await launched(backend, "flaky")
    await backend.write(run, b"no route\n")
    await backend.finish(run, "failed", error="no route")
    first = re.compile("Attempt 1: Exit code 1 .* no route$")
    assert first.search(await cause(page_client, f"/runs/{run}"))
    await backend.launch(run)
    await backend.finish(run, attempt=2)
    assert "Attempt" not in await cause(page_client, f"/runs/{run}")
    assert first.search(await cause(page_client, f"/runs/{run}?attempt=1"))


async def test_the_first_failure_and_the_last_success(page_client, backend):
    runs = await history(backend, "F.sTFF")
    assert (await before_and_after(page_client, runs[4])).endswith(
        "Failing since Thu 1 Jan 03:00 UTC Last success Thu 1 Jan 01:00 UTC "
        "Job changes between that run and this one not changed"
    )
    page = await page_client.text(f"/runs/{runs[3].id}")
    links = re.findall(r'rel="(prev|next)" href="/runs/(\w+)"', page)
    assert links == [("prev", runs[1].id), ("next", runs[4].id)]
    assert (await before_and_after(page_client, runs[0])).endswith(
        "Previous success none in the retained history Later success Thu 1 Jan 01:00 UTC"
    )


async def test_changes_end_at_the_version_of_the_run(page_client, backend):
    await history(backend, ".")
    await backend.services.jobs.patch(OPERATOR, "backup", {"script": "false\n"})
    await backend.services.jobs.patch(ADMIN, "backup", {"owner": "ops"})
    (run,) = await history(backend, "F", start=START + timedelta(days=1), job_version=2)
    text = await before_and_after(page_client, run)
    assert text.endswith("Script by bob Job edited after this run version 3 by ada")
    link = "/jobs/backup/versions/2?from=1"
    assert link in await page_client.text(f"/runs/{run.id}")
    diff = re.findall(r'"d-(?:add|del)">(.*)', await page_client.text(link))
    assert diff == ["− true", "+ false"]
    for number in range(20):
        await backend.services.jobs.patch(ADMIN, "backup", {"owner": str(number)})
    assert "version 1 to 2 (no longer retained)" in await before_and_after(page_client, run)
    await backend.services.jobs.delete(ADMIN, "backup")
    assert "Failing since this run" in await before_and_after(page_client, run)


async def test_changes_do_not_reveal_a_hidden_upstream_job(backend):
    await backend.job("hidden")
    await backend.job(tags=["mine"])
    await history(backend, ".")
    await backend.services.jobs.patch(ADMIN, "backup", {"after": [{"job": "hidden"}]})
    (run,) = await history(backend, "F", start=START + timedelta(days=1), job_version=2)
    limited = Caller("user:bob", "viewer", "", grants=(Grant(role="viewer", tags=("mine",)),))
    assert (await context(backend, run)).changes.fields == ["after"]
    assert (await context(backend, run, limited)).changes.fields == []


async def test_successes_on_other_nodes_do_not_count(page_client, backend):
    await history(backend, "....", "n1")
    runs = await history(backend, ".FFF", "n2")
    text = await before_and_after(page_client, runs[2])
    assert "Failing on n2 since Thu 1 Jan 01:00 UTC Last success on n2 Thu 1 Jan 00:00" in text
    found = await context(backend, runs[2])
    assert (found.previous.id, found.next.id, found.next_success) == (runs[1].id, runs[3].id, None)


@pytest.mark.usefixtures("fixed_date")
async def test_failures_before_a_pruned_success_do_not_count(page_client, backend):
    old = await history(backend, "FF")
    await backend.run_history.delete([await backend.ran()])
    runs = await history(backend, "FF", start=datetime(2100, 1, 1, tzinfo=UTC))
    text = await before_and_after(page_client, runs[1])
    assert "Failing since Fri 1 Jan 00:00 UTC or earlier" in text
    assert "(run no longer retained)" in text
    assert "since" not in await before_and_after(page_client, old[1])


async def test_a_successful_rerun_follows_the_failure(page_client, backend):
    _, failed = await history(backend, ".F")
    rerun = await backend.services.reruns.rerun(ADMIN, failed.id)
    assert (await context(backend, failed)).next.id == rerun.id
    await backend.launch(rerun.id)
    await backend.finish(rerun.id)
    assert (await context(backend, failed)).next_success.id == rerun.id
    assert "Was failing since this run" in await before_and_after(page_client, failed)


async def test_a_year_of_history_is_not_scanned(backend):
    await backend.job()
    runs = await history(backend, "." * 1000 + "F" * 6760 + "." * 1000)
    run_history = backend.run_history
    with mock.patch.object(
        run_history, "_decode_or_none", wraps=run_history._decode_or_none
    ) as decode:
        found = await context(backend, runs[5000])
    related = (found.last_success, found.first_failure, found.next, found.next_success)
    assert [it.id for it in related] == [runs[it].id for it in (999, 1000, 5001, 7760)]
    assert decode.call_count < 100


async def test_closing_a_lost_run(page_client, backend):
    run = await launched(backend)
    await backend.lose(run)
    path = f"/runs/{run}"
    assert (await cause(page_client, path)).startswith(
        "Lost: n1 stopped responding. The result is unknown"
    )
    assert "Close run" in await page_client.text(path)
    assert not backend.services.runs.may_resolve(VIEWER, run)
    assert (await page_client.post(f"{path}/resolve", state="killed")).status == 422
    assert (await page_client.post(f"{path}/resolve", state="failed", note="no dump")).status == 303
    assert re.match("Failed.* Resolved by user:the-admin: no dump", await cause(page_client, path))
    assert "Close run" not in await page_client.text(path)
    assert (await page_client.post(f"{path}/resolve", state="succeeded")).status == 409


async def test_the_job_page_shows_a_failure_until_the_job_recovers(page_client, backend):
    run = await launched(backend)
    await backend.finish(run, "failed", excerpt="\x1b[31mdisk full\n")
    assert (await cause(page_client, "/jobs/backup")).endswith(". disk full")
    await backend.ran()
    assert await cause(page_client, "/jobs/backup") == ""


@pytest.mark.parametrize(
    "fields",
    [
        {"error": "TypeError: <price>", "excerpt": "Node.js v20.20.2"},
        {"excerpt": "\x1b[31mTypeError: <price>\n    at main (a.js:1)\nNode.js v20.20.2"},
    ],
    ids=["stored", "older release"],
)
async def test_all_pages_show_the_same_error(page_client, backend, fields):
    run = await launched(backend)
    await backend.finish(run, "failed", **fields)
    for path in ("/", "/failures", "/runs", "/jobs/backup", f"/runs/{run}", f"/flows/{run}"):
        page = await page_client.text(path)
        assert "TypeError: &lt;price&gt;" in page, path
        assert "Node.js" not in page, path


@pytest.mark.parametrize(("exit_code", "is_shown"), [(126, True), (127, True), (1, False)])
async def test_a_command_that_cannot_run_shows_the_execution_context(
    page_client, backend, exit_code, is_shown
):
    execution = Execution(user="pg", directory="/srv", path="/bin")
    (run,) = await history(backend, "F", exit_code=exit_code, execution=execution)
    text = await cause(page_client, f"/runs/{run.id}")
    assert ("User pg Directory /srv Interpreter /bin/bash PATH /bin" in text) is is_shown
    assert ("environment of your login shell" in text) is is_shown
    assert "<code>/srv</code>" in await page_client.text(f"/runs/{run.id}")


async def test_errors_do_not_reveal_a_hidden_upstream_job(backend):
    await backend.job("payroll")
    await backend.job(tags=["mine"])
    upstream = await backend.ran("payroll")
    error = f"missing inputs from upstream run {upstream} of payroll: no artifacts"
    failed = {"state": RunState.FAILED, "reason": Reason.START_FAILED}
    first = Attempt(number=1, node="n1", details=AttemptDetails(error=error), **failed)
    fields = {"upstream": upstream, "error": error, "attempt": 2, "attempts": (first,)}
    (run,) = await history(backend, "F", **failed, **fields)
    limited = Caller("user:bob", "viewer", "", grants=(Grant(role="viewer", tags=("mine",)),))
    assert repr(await backend.services.runs.get(ADMIN, run.id)).count("payroll") == 2
    assert "payroll" not in repr(await backend.services.runs.get(limited, run.id))


async def test_the_job_page_names_the_user_of_the_script(page_client, backend):
    assert "<dd>the default user</dd>" in await page_client.text("/jobs/backup")
    own = replace(vitals("n1", START), daemon_user="root")
    backend.node_reports = (NodeReport(vitals=own, age_seconds=0, clock_offset_ms=0),)
    assert "<dd>root (the default user)</dd>" in await page_client.text("/jobs/backup")
    await backend.services.jobs.patch(ADMIN, "backup", {"user": "pg"})
    assert "<dt>Runs as</dt><dd>pg</dd>" in await page_client.text("/jobs/backup")
