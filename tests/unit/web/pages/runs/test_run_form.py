"""The form that starts a job: values, files, a later time, and going on within a flow."""

import re
from io import BytesIO

import pytest
from aiohttp import FormData

from croncord.operations.auth import UserUpdate
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import check_html

pytestmark = pytest.mark.heavy


async def test_a_job_is_started_with_other_values(page_client):
    await page_client.sign_in("operator")
    own = {"REGION": "eu", "NOTE": "one\ntwo"}
    await page_client.backend.job("report", environment=own, target={"nodes": ["n1"]})
    form = "/jobs/report/run"
    assert f'href="{form}"' in await page_client.text("/jobs/report")
    page = await page_client.text(f"{form}?REGION=%3Cb%3E&PATH=x")
    check_html(page)
    assert "&lt;b&gt;</textarea>" in page  # a link may fill in what the job names, and nothing else
    assert "one\ntwo</textarea>" in page
    assert "environment.PATH" not in page

    typed = {"environment.REGION": "us", "environment.NOTE": "one\r\ntwo"}
    answer = await page_client.post(form, **typed, node="n1")
    run = (answer.headers["Location"]).removeprefix("/runs/")
    assert (await page_client.backend.services.runs.get(ADMIN, run)).environment == {"REGION": "us"}
    again = f"{form}?run={run}"
    assert again in await page_client.text(f"/runs/{run}")
    assert "us</textarea>" in await page_client.text(again)

    answer = await page_client.post(form, **typed, node="n9")
    assert answer.status == 422
    page = await answer.text()
    assert "node &#39;n9&#39; not found" in page
    assert "us</textarea>" in page


async def test_form_has_variables_only_for_an_editor(page_client):
    grants = [{"role": "operator", "tags": ["web"]}]
    await page_client.sign_in("viewer")
    await page_client.backend.services.users.change_user(
        ADMIN, UserUpdate(name="the-viewer", body={"grants": grants})
    )
    await page_client.backend.job(
        "report", environment={"REGION": "eu", "PATH": "/bin"}, tags=["web"], user="deploy"
    )
    page = await page_client.text("/jobs/report/run")
    assert 'name="environment.' not in page
    assert "only its editors can set its variables" in page
    assert (
        await page_client.post("/jobs/report/run", **{"environment.REGION": "us"})
    ).status == 403


ASKED = [
    {"name": "CUSTOMER", "title": "Customer number", "pattern": "[0-9]{4}", "required": True},
    {"name": "REGION", "kind": "choice", "choices": ["eu", "us"], "default": "eu"},
    {"name": "DAY", "kind": "date"},
    {"name": "DRY", "kind": "boolean", "default": True},
    {"name": "KEY", "kind": "secret"},
]


async def test_a_job_asks_for_values_before_it_starts(page_client):
    await page_client.sign_in("operator")
    await page_client.backend.job("restore", schedule="@manual", parameters=ASKED)
    form = "/jobs/restore/run"
    page = await page_client.text("/jobs/restore")
    check_html(page)
    assert "Run now…" in page
    assert "Run with…" not in page
    answer = await page_client.post(form)
    assert (answer.status, answer.headers["Location"]) == (303, form)

    page = await page_client.text(f"{form}?CUSTOMER=12&DAY=2027-01-31&KEY=hush-hush")
    check_html(page)
    assert re.search(r'type="date"[^>]* value="2027-01-31"', page)
    assert "12</textarea>" in page
    assert "KEY</a>: cannot be set by a link" in page
    assert "hush-hush</textarea>" not in page

    typed = {"parameters.CUSTOMER": "12", "parameters.DRY": "false", "parameters.KEY": "hush-hush"}
    answer = await page_client.post(form, **typed)
    page = await answer.text()
    check_html(page)
    assert answer.status == 422
    assert "Customer number</a>: does not match the pattern [0-9]{4}" in page
    assert "The value that you entered was cleared. Enter it again." in page
    assert "hush-hush" not in page

    answer = await page_client.post(form, **typed | {"parameters.CUSTOMER": "4711"})
    run = answer.headers["Location"]
    page = await page_client.text(run)
    check_html(page)
    assert "CUSTOMER=4711" in page
    assert "DRY=false" in page
    assert "hush-hush" not in page
    assert "4711</textarea>" in await page_client.text(f"{form}?run={run.removeprefix('/runs/')}")

    more = [*ASKED, {"name": "WHY", "required": True}]
    await page_client.backend.services.jobs.patch(ADMIN, "restore", {"parameters": more})
    answer = await page_client.post(f"{run}/rerun")
    assert answer.headers["Location"].startswith(f"{form}?run=")


@pytest.mark.parametrize(
    ("query", "shown"),
    [
        ("REGION=EU", "&#39;EU&#39; is not one of eu, us"),
        ("REGION=EU", '<option value="EU" selected>'),
        ("DRY=y", "&#39;y&#39; is neither true nor false"),
        ("DRY=y", '<option value="y" selected>'),
        ("DRY=+On", 'value="true" checked'),
        ("DAY=31.01.2027", 'type="text" id="f-parameters-DAY" name="parameters.DAY" value="31.01'),
        ("REGOIN=us", "unknown parameter &#39;REGOIN&#39;; the job accepts CUSTOMER, REGION"),
        ("node=n9", '<option value="n9" selected>n9 (not found)'),
        ("at=tomorrow", 'name="at" type="text" value="tomorrow"'),
    ],
)
async def test_a_value_in_a_link_is_never_replaced_by_another(page_client, query, shown):
    await page_client.sign_in("operator")
    await page_client.backend.job("restore", parameters=ASKED)
    page = await page_client.text(f"/jobs/restore/run?{query}")
    check_html(page)
    assert shown in page


async def test_running_again_with_other_values_reuses_secrets_of_the_same_job_only(page_client):
    await page_client.sign_in("operator")
    backend = page_client.backend
    for name in ("restore", "other"):
        await backend.job(name, parameters=[{"name": "KEY", "kind": "secret", "required": True}])
    first = (await backend.run("restore", parameters={"KEY": "hush-hush"})).id
    hint = "Leave empty to reuse the previous value."
    assert hint in await page_client.text(f"/jobs/restore/run?run={first}")
    answer = await page_client.post("/jobs/restore/run", {"run": first, "secret.KEY": ""})
    again = backend.replica.state.run(answer.headers["Location"].removeprefix("/runs/"))
    assert again.secrets == backend.replica.state.run(first).secrets != ()

    assert hint not in await page_client.text(f"/jobs/other/run?run={first}")
    answer = await page_client.post("/jobs/other/run", {"run": first, "secret.KEY": ""})
    assert answer.status == 422


@pytest.mark.usefixtures("fixed_date")
async def test_a_job_is_run_once_later(page_client):
    await page_client.sign_in("operator")
    await page_client.backend.job("restore", schedule="@manual", timezone="Europe/Berlin")
    form = "/jobs/restore/run"
    assert 'value="2198-01-31T22:00"' in await page_client.text(f"{form}?at=2198-01-31T22:00")
    answer = await page_client.post(form, at="2020-01-31T22:00")
    page = await answer.text()
    check_html(page)
    assert (answer.status, "is in the past; omit the time to run the job now" in page) == (
        422,
        True,
    )
    answer = await page_client.post(form, at="2198-01-31T22:00")
    started = answer.headers["Location"]
    page_client.live_in("Europe/Berlin")
    assert "is queued until 31 Jan 2198 22:00:00 CET" in await page_client.text(started)
    for path in (started, "/jobs/restore", "/runs", "/"):
        page = await page_client.text(path)
        check_html(page)
        assert "2198-01-31T21:00:00.000Z" in page
        assert path == "/" or "Cancel run" in page
    assert ">Once<" in page  # not that it is started by hand only


async def test_a_step_of_a_workflow_runs_again_with_other_values(page_client):
    await page_client.sign_in("operator")
    await page_client.backend.job("restore", schedule="@manual", parameters=ASKED)
    form, typed = "/jobs/restore/run", {"parameters.CUSTOMER": "4711", "parameters.DRY": "false"}
    answer = await page_client.post(form, **typed, **{"parameters.KEY": "hush-hush"})
    part = answer.headers["Location"].removeprefix("/runs/")
    await page_client.backend.launch(part)
    await page_client.backend.finish(part, "failed")
    page = await page_client.text(f"{form}?continue={part}")
    check_html(page)
    assert "4711</textarea>" in page

    answer = await page_client.post(
        form, **typed | {"parameters.CUSTOMER": "12"}, **{"continue": part}
    )
    page = await answer.text()
    assert answer.status == 422
    assert f'name="continue" value="{part}"' in page
    again = typed | {"parameters.CUSTOMER": "4712", "parameters.KEY": "", "continue": part}
    answer = await page_client.post(form, **again)
    run = page_client.backend.replica.state.run(answer.headers["Location"].removeprefix("/flows/"))
    assert run.flow_id == part
    assert (run.environment["CUSTOMER"], [it.name for it in run.secrets]) == ("4712", ["KEY"])


@pytest.mark.full
async def test_the_form_takes_a_file_and_offers_that_of_an_earlier_run(page_client):
    await page_client.sign_in("operator")
    asked = [{"name": "REPORT", "kind": "file", "required": True}]
    await page_client.backend.job("load", schedule="@manual", parameters=asked)
    form = "/jobs/load/run"
    page = await page_client.text(form)
    check_html(page)
    assert 'enctype="multipart/form-data"' in page
    assert "At most 256 MiB." in page

    sent = FormData({"csrf_token": page_client.csrf})
    sent.add_field("parameters.REPORT", BytesIO(b"a,b\n" * 1_000_000), filename="report.csv")
    answer = await page_client.client.post(form, data=sent, allow_redirects=False)
    run = answer.headers["Location"]
    page = await page_client.text(run)
    check_html(page)
    link = re.search(r'href="([^"]+/files/REPORT/report.csv\?attempt=0)"', page)[1]
    assert await (await page_client.get(link)).read() == b"a,b\n" * 1_000_000

    like = run.removeprefix("/runs/")
    assert "Leave empty to reuse report.csv." in await page_client.text(f"{form}?run={like}")
    sent = FormData({"csrf_token": page_client.csrf, "run": like})
    sent.add_field("parameters.REPORT", b"", filename="")
    answer = await page_client.client.post(form, data=sent, allow_redirects=False)
    again = await page_client.text(answer.headers["Location"])
    assert "/files/REPORT/report.csv?attempt=0" in again


async def test_a_job_runs_without_its_downstream_jobs(page_client):
    backend, form = page_client.backend, "/jobs/backup/run"
    await page_client.sign_in("operator")
    await backend.job()
    assert "no_dependents" not in await page_client.text(form)
    await backend.job("verify", after=[{"job": "backup"}])
    rejected = await page_client.post(form, no_dependents="true", node="n9")
    assert 'name="no_dependents" value="true" checked' in await rejected.text()
    await page_client.post(form, no_dependents="true")
    (run,) = backend.replica.state.open_runs
    await backend.launch(run)
    await backend.finish(run)
    assert not backend.replica.state.open_runs
    assert "without downstream jobs" in await page_client.text(f"/runs/{run}")
