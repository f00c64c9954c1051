"""The hint for `own-check && work`, which fails whenever there is nothing to do."""

from html import escape

import pytest

from croncord.domain.notifications.text import text
from croncord.features.notifications.channels.context import job_facts
from croncord.operations.problems import ProblemsQuery
from croncord.service.problems.service import ProblemService
from croncord.service.runs.hints import OWN_CHECK
from croncord.state.notifications.alerts import run_notification
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import open_pages

pytestmark = pytest.mark.heavy

IMPORTED = {"origin": {"crontab": "root on web1", "line": "@hourly …"}}


async def failed(backend, script, job=None, **result):
    await backend.job(script=script, **job or {})
    run = await backend.run()
    await backend.launch(run.id)
    await backend.finish(run.id, "failed", **result)
    return run.id


@pytest.mark.parametrize(
    ("script", "job", "result", "has_hint"),
    [
        ("#!/bin/sh\nhas-mail && process\n", {}, {}, True),
        ("cd /srv && export A=1; has-mail && process >/dev/null", {}, {}, True),
        ("test -f input && load", {}, {}, True),
        ("test -f input && load", IMPORTED, {}, False),
        ("test -f input && has-rows && load", IMPORTED, {}, True),
        ("cd /srv && process", {}, {}, False),
        ("has-mail && process; report", {}, {}, False),
        ("has-mail && process\nreport\n", {}, {}, False),
        ("has-mail && 'process", {}, {}, False),
        ("has-mail && process", {}, {"exit_code": 2}, False),
        ("has-mail && process", {}, {"excerpt": "no route to host"}, False),
    ],
)
async def test_only_a_silent_exit_code_1_of_such_a_line_gets_it(
    backend, script, job, result, has_hint
):
    run = await backend.services.runs.get(ADMIN, await failed(backend, script, job, **result))
    assert (run.state, run.hint) == ("failed", OWN_CHECK if has_hint else "")


async def test_problem_alert_and_pages_show_it(backend):
    run_id = await failed(backend, "has-mail && process")
    (problem,) = (await backend.services.get(ProblemService).list(ADMIN, ProblemsQuery())).items
    assert problem.hint == OWN_CHECK

    state = backend.replica.state
    job = state.job_named("backup")
    alert = run_notification(state.run(run_id), job, backend.clock.now(), kind="failure")
    assert OWN_CHECK in text(alert, facts=job_facts(state, alert))

    async with open_pages(backend) as pages:
        await pages.sign_in()
        assert escape(OWN_CHECK) in await pages.text(f"/runs/{run_id}")
        (failure,) = await backend.services.failures.index.of_job(ADMIN, job.id)
        assert escape(OWN_CHECK) in await pages.text(f"/failures?group={failure.cause_id}")
