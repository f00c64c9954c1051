"""Secret addresses that start a job: what who has one can do, and what not."""

import asyncio
import logging
from urllib.parse import urlsplit

import aiohttp
import pytest

from croncord.operations.auth import UserRef, UserUpdate
from croncord.service.auth.throttle import SHARED_FREE_FAILURES
from tests.support.backend.services import ADMIN
from tests.support.state.snapshots import snapshot_of
from tests.support.waiting import eventually

ADDRESSES = "/api/v1/jobs/deploy/addresses"


async def make(api, name="ci", role="operator", **job):
    """Make a job with an address; returns the path of the address and what was answered."""
    if api.backend.replica.state.job_named("deploy") is None:
        await api.backend.job("deploy", **{"parameters": [{"name": "VERSION"}]} | job)
    answer = await api.ask("POST", ADDRESSES, role=role, json={"name": name})
    assert answer.status == 201, await answer.text()
    made = await answer.json()
    return urlsplit(made["url"]).path, made


async def start(api, path, **options):
    answer = await api.ask("POST", path, role=None, **options)
    return answer.status, await answer.json()


def open_runs(api):
    return list(api.backend.replica.state.open_runs.values())


@pytest.mark.parametrize(
    "body",
    [
        {"json": {"environment": {"VERSION": "1.2"}}},
        {"data": {"VERSION": "1.2"}},
        {"data": b"VERSION=1.2", "headers": {"Content-Type": "application/x-www-form-urlencoded"}},
    ],
)
async def test_a_post_starts_the_job_with_values(api, body):
    path, made = await make(api)
    status, told = await start(api, path, **body)
    (run,) = open_runs(api)
    assert (status, told["run"], told["ended"]) == (202, run.id, False)
    assert (run.environment, run.by) == ({"VERSION": "1.2"}, "address:ci")
    (known,) = (await api.get(ADDRESSES))["items"]
    assert known["used_at"] is not None
    assert "url" not in known
    assert known["id"] == made["id"]


@pytest.mark.heavy
async def test_a_pipeline_gets_the_result_in_the_same_call(api):
    path, _ = await make(api)
    asked = asyncio.create_task(start(api, path, params={"wait": "600"}))
    await eventually(lambda: open_runs(api))
    run = open_runs(api)[0].id
    await api.backend.launch(run)
    await api.backend.finish(run, "failed")
    status, told = await asked
    assert (status, told["state"], told["exit_code"], told["ended"]) == (200, "failed", 1, True)


async def test_the_status_url_reports_one_run_and_starts_nothing(api):
    path, made = await make(api)
    _, told = await start(api, path)
    again = urlsplit(told["again"]).path
    assert path.rpartition("/")[2] not in str(told)
    answer = await api.ask("GET", again, role=None)
    assert (answer.status, (await answer.json())["run"]) == (202, told["run"])
    assert (await api.ask("POST", again, role=None)).status == 405
    await api.backend.run("deploy")
    other = next(run.id for run in open_runs(api) if run.id != told["run"])
    assert (await api.ask("GET", again.replace(told["run"], other), role=None)).status == 404
    await api.ask("DELETE", f"{ADDRESSES}/{made['id']}")
    assert (await api.ask("GET", again, role=None)).status == 404


async def test_only_variables_that_the_job_names_can_be_set(api):
    path, _ = await make(api, role="admin")
    status, told = await start(api, path, data={"BASH_ENV": "/tmp/x"})  # noqa: S108  # a value
    assert status == 403
    assert "BASH_ENV" in told["detail"]
    assert not open_runs(api)


@pytest.mark.parametrize(
    "body", [{"json": {"parameters": {"DRY": True}}}, {"data": {"DRY": "yes"}}]
)
async def test_it_answers_what_the_job_asks_for(api, body):
    asked = [{"name": "DRY", "kind": "boolean"}, {"name": "SHOP", "default": "eu"}]
    path, _ = await make(api, parameters=asked)
    assert (await start(api, path, **body))[0] == 202
    (run,) = open_runs(api)
    assert (run.environment["DRY"], run.environment["SHOP"]) == ("true", "eu")


async def test_a_repeated_call_with_its_key_starts_one_run(api):
    path, _ = await make(api)
    other, _ = await make(api, "other")
    key = {"Idempotency-Key": "build 7"}
    first, again, others = [await start(api, p, headers=key) for p in (path, path, other)]
    assert first[1]["run"] == again[1]["run"] != others[1]["run"]


@pytest.mark.parametrize("end", ["withdrawn", "job deleted", "job made anew"])
async def test_a_webhook_expires(api, end):
    path, made = await make(api)
    if end == "withdrawn":
        assert (await api.ask("DELETE", f"{ADDRESSES}/{made['id']}")).status == 204
    else:
        await api.ask("DELETE", "/api/v1/jobs/deploy")
        if end == "job made anew":
            await api.backend.job("deploy")
    status, told = await start(api, path)
    assert (status, told["detail"]) == (404, "unknown webhook or ping URL")
    assert not api.backend.replica.state.addresses


@pytest.mark.parametrize("loss", ["removed", "viewer", "another person of that name"])
async def test_a_webhook_is_invalid_once_its_creator_may_not_run_the_job(api, loss):
    headers, csrf = await api.cookie()
    await api.backend.job("deploy")
    answer = await api.ask(
        "POST",
        ADDRESSES,
        role=None,
        json={"name": "ci"},
        headers={**headers, "X-CSRF-Token": csrf},
    )
    path = urlsplit((await answer.json())["url"]).path
    assert (await start(api, path))[0] == 202
    users, name = api.backend.services.users, "the operator"
    if loss == "viewer":
        await users.change_user(ADMIN, UserUpdate(name=name, body={"role": "viewer"}))
    else:
        await users.remove_user(ADMIN, UserRef(name=name))
    if loss == "another person of that name":
        await api.backend.add_user(name)
    status, told = await start(api, path)
    assert status == 403
    assert f"user:{name}" in told["detail"]
    assert len(open_runs(api)) == 1
    assert (await api.get(ADDRESSES))["items"][0]["problem"] == told["detail"]


async def test_guessing_is_throttled_as_at_sign_in(api):
    path, _ = await make(api)
    wrong = path[:-1] + ("a" if path[-1] != "a" else "b")
    for _ in range(SHARED_FREE_FAILURES):
        assert (await start(api, wrong))[0] == 404
    assert (await start(api, wrong))[0] == 429
    assert not open_runs(api)


async def test_the_secret_is_in_no_log_and_not_in_the_state(api, caplog):
    caplog.set_level(logging.DEBUG)
    path, _ = await make(api)
    key = path.rpartition("/")[2]
    for sent in (path, f"{path}x", f"/cron{path}", f"{path}/more"):
        await start(api, sent)
    _, told = await start(api, path)
    await api.ask("GET", path, role=None)
    await api.ask("GET", urlsplit(told["again"]).path, role=None)
    assert "/api/v1/start/…" in caplog.text
    assert key not in caplog.text
    assert told["again"].rpartition("/")[2] not in caplog.text
    assert key.encode() not in snapshot_of(api.backend.replica.state)


async def test_the_audit_trail_has_it(api):
    path, made = await make(api)
    await start(api, path)
    await api.ask("DELETE", f"{ADDRESSES}/{made['id']}")
    entries = (await api.get("/api/v1/audit"))["items"]
    told = [(entry["action"], entry["by"].partition(":")[0]) for entry in entries[:3]]
    assert told == [
        ("job.withdraw-address", "token"),
        ("job.run", "address"),
        ("job.address", "token"),
    ]


@pytest.mark.parametrize(
    ("options", "field"),
    [
        ({"json": {"node": "n1"}}, "node"),
        ({"params": {"wait": "99999"}}, "wait"),
        ({"data": [("VERSION", "1"), ("VERSION", "2")]}, "VERSION"),
    ],
)
async def test_what_makes_no_sense_starts_nothing(api, options, field):
    path, _ = await make(api)
    assert await api.wrong_fields("POST", path, role=None, **options) == [field]
    assert not open_runs(api)


FILE = {"name": "REPORT", "kind": "file"}


async def given(api):
    """Return the files and values of the run that is open."""
    (run,) = open_runs(api)
    stored, _ = await api.backend.services.runs.files(ADMIN, run.id, attempt=0)
    (found,) = (await stored.listing()).places()
    return run.given.names, b"".join([it async for it in stored.contents(*found)]), run.environment


@pytest.mark.parametrize("kind", ["application/x-www-form-urlencoded", "text/csv", ""])
@pytest.mark.parametrize("data", [b"a=b\nc=d\n", b"\0\xff" * 100_000, b"a;b"])
async def test_the_body_can_be_the_file_that_the_job_asks_for(api, kind, data):
    path, _ = await make(api, parameters=[FILE])
    headers = {"Content-Type": kind} if kind else {}
    status, told = await start(api, path, data=data, headers=headers)
    assert status == 202, told
    assert await given(api) == ({"REPORT": "file"}, data, {})


async def test_a_form_brings_files_and_values(api):
    path, _ = await make(
        api,
        environment={},
        parameters=[FILE, {"name": "OTHER", "kind": "file"}, {"name": "VERSION"}],
    )
    form = aiohttp.FormData({"VERSION": "2"})
    form.add_field("REPORT", b"a,b\n", filename="x.csv")
    status, told = await start(api, path, data=form)
    assert status == 202, told
    assert await given(api) == ({"REPORT": "x.csv"}, b"a,b\n", {"VERSION": "2"})
    status, told = await start(api, path, data=b"which\n")
    assert (status, told["errors"][0]["message"]) == (
        422,
        "the job has several file parameters; send a multipart form with REPORT and OTHER",
    )


async def test_values_alone_are_no_file(api):
    path, _ = await make(api, parameters=[FILE, {"name": "VERSION"}])
    status, _ = await start(api, path, data={"VERSION": "2", "REPORT": ""})
    (run,) = open_runs(api)
    assert (status, run.given, run.environment) == (202, None, {"VERSION": "2"})
    status, told = await start(api, path, data={"VERSOIN": "2"})
    assert status == 403, told


async def test_the_file_of_an_unauthenticated_caller_is_not_read(api):
    path, _ = await make(api, parameters=[FILE])
    status, _ = await start(api, path[:-1], data=b"0" * 1000)
    assert status == 404
