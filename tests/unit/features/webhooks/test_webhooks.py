"""Secret addresses that start a job: what who has one can do, and what not."""

import asyncio
import logging
from urllib.parse import urlsplit

import aiohttp
import pytest
from sample_services import ADMIN
from waiting import eventually

from croncord.operations.auth import UserRef, UserUpdate
from croncord.service.auth.throttle import SHARED_FREE_FAILURES
from croncord.state.snapshot import encode_state

ADDRESSES = "/api/v1/jobs/deploy/addresses"


async def make(door, name="ci", role="operator", **job):
    """Make a job with an address; returns the path of the address and what was answered."""
    if door.office.replica.state.job_named("deploy") is None:
        await door.office.job("deploy", **{"environment": {"VERSION": "0"}} | job)
    answer = await door.ask("POST", ADDRESSES, role=role, json={"name": name})
    assert answer.status == 201, await answer.text()
    made = await answer.json()
    return urlsplit(made["url"]).path, made


async def start(door, path, **options):
    answer = await door.ask("POST", path, role=None, **options)
    return answer.status, await answer.json()


def open_runs(door):
    return list(door.office.replica.state.open_runs.values())


@pytest.mark.parametrize(
    "body",
    [
        {"json": {"environment": {"VERSION": "1.2"}}},
        {"data": {"VERSION": "1.2"}},
        {"data": b"VERSION=1.2", "headers": {"Content-Type": "application/x-www-form-urlencoded"}},
    ],
)
async def test_a_post_starts_the_job_with_values(door, body):
    path, made = await make(door)
    status, told = await start(door, path, **body)
    (run,) = open_runs(door)
    assert (status, told["run"], told["ended"]) == (202, run.id, False)
    assert (run.environment, run.by) == ({"VERSION": "1.2"}, "address:ci")
    (known,) = (await door.get(ADDRESSES))["items"]
    assert known["used_at"] is not None
    assert "url" not in known
    assert known["id"] == made["id"]


async def test_a_pipeline_gets_the_result_in_the_same_call(door):
    path, _ = await make(door)
    asked = asyncio.create_task(start(door, path, params={"wait": "600"}))
    await eventually(lambda: open_runs(door))
    run = open_runs(door)[0].id
    await door.office.launch(run)
    await door.office.finish(run, "failed")
    status, told = await asked
    assert (status, told["state"], told["exit_code"], told["ended"]) == (200, "failed", 1, True)


async def test_the_address_to_look_again_tells_of_one_run_and_starts_nothing(door):
    path, made = await make(door)
    _, told = await start(door, path)
    again = urlsplit(told["again"]).path
    assert path.rpartition("/")[2] not in str(told)
    answer = await door.ask("GET", again, role=None)
    assert (answer.status, (await answer.json())["run"]) == (202, told["run"])
    assert (await door.ask("POST", again, role=None)).status == 405
    await door.office.run("deploy")
    other = next(run.id for run in open_runs(door) if run.id != told["run"])
    assert (await door.ask("GET", again.replace(told["run"], other), role=None)).status == 404
    await door.ask("DELETE", f"{ADDRESSES}/{made['id']}")
    assert (await door.ask("GET", again, role=None)).status == 404


async def test_only_variables_that_the_job_names_can_be_set(door):
    path, _ = await make(door, role="admin")
    status, told = await start(door, path, data={"BASH_ENV": "/tmp/x"})  # noqa: S108  # a value
    assert status == 403
    assert "BASH_ENV" in told["detail"]
    assert not open_runs(door)


@pytest.mark.parametrize(
    "body", [{"json": {"parameters": {"DRY": True}}}, {"data": {"DRY": "yes"}}]
)
async def test_it_answers_what_the_job_asks_for(door, body):
    asked = [{"name": "DRY", "kind": "boolean"}, {"name": "SHOP", "default": "eu"}]
    path, _ = await make(door, parameters=asked)
    assert (await start(door, path, **body))[0] == 202
    (run,) = open_runs(door)
    assert (run.environment["DRY"], run.environment["SHOP"]) == ("true", "eu")


async def test_a_repeated_call_with_its_key_starts_one_run(door):
    path, _ = await make(door)
    other, _ = await make(door, "other")
    key = {"Idempotency-Key": "build 7"}
    first, again, others = [await start(door, p, headers=key) for p in (path, path, other)]
    assert first[1]["run"] == again[1]["run"] != others[1]["run"]


@pytest.mark.parametrize("end", ["withdrawn", "job deleted", "job made anew"])
async def test_an_address_ends(door, end):
    path, made = await make(door)
    if end == "withdrawn":
        assert (await door.ask("DELETE", f"{ADDRESSES}/{made['id']}")).status == 204
    else:
        await door.ask("DELETE", "/api/v1/jobs/deploy")
        if end == "job made anew":
            await door.office.job("deploy")
    status, told = await start(door, path)
    assert (status, told["detail"]) == (404, "unknown webhook or ping URL")
    assert not door.office.replica.state.addresses


@pytest.mark.parametrize("loss", ["removed", "viewer", "another person of that name"])
async def test_it_is_worth_nothing_once_who_made_it_may_not_run_the_job(door, loss):
    headers, csrf = await door.cookie()
    await door.office.job("deploy")
    answer = await door.ask(
        "POST",
        ADDRESSES,
        role=None,
        json={"name": "ci"},
        headers={**headers, "X-CSRF-Token": csrf},
    )
    path = urlsplit((await answer.json())["url"]).path
    assert (await start(door, path))[0] == 202
    users, name = door.office.services.users, "the operator"
    if loss == "viewer":
        await users.change_user(ADMIN, UserUpdate(name=name, body={"role": "viewer"}))
    else:
        await users.remove_user(ADMIN, UserRef(name=name))
    if loss == "another person of that name":
        await door.office.add_user(name)
    status, told = await start(door, path)
    assert status == 403
    assert f"user:{name}" in told["detail"]
    assert len(open_runs(door)) == 1
    assert (await door.get(ADDRESSES))["items"][0]["problem"] == told["detail"]


async def test_who_guesses_has_to_wait_like_at_sign_in(door):
    path, _ = await make(door)
    wrong = path[:-1] + ("a" if path[-1] != "a" else "b")
    for _ in range(SHARED_FREE_FAILURES):
        assert (await start(door, wrong))[0] == 404
    assert (await start(door, wrong))[0] == 429
    assert not open_runs(door)


async def test_the_secret_is_in_no_log_and_not_in_the_state(door, caplog):
    caplog.set_level(logging.DEBUG)
    path, _ = await make(door)
    key = path.rpartition("/")[2]
    for sent in (path, f"{path}x", f"/cron{path}", f"{path}/more"):
        await start(door, sent)
    _, told = await start(door, path)
    await door.ask("GET", path, role=None)
    await door.ask("GET", urlsplit(told["again"]).path, role=None)
    assert "/api/v1/start/…" in caplog.text
    assert key not in caplog.text
    assert told["again"].rpartition("/")[2] not in caplog.text
    assert key.encode() not in encode_state(door.office.replica.state)


async def test_the_audit_trail_has_it(door):
    path, made = await make(door)
    await start(door, path)
    await door.ask("DELETE", f"{ADDRESSES}/{made['id']}")
    entries = (await door.get("/api/v1/audit"))["items"]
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
async def test_what_makes_no_sense_starts_nothing(door, options, field):
    path, _ = await make(door)
    assert await door.wrong_fields("POST", path, role=None, **options) == [field]
    assert not open_runs(door)


FILE = {"name": "REPORT", "kind": "file"}


async def given(door):
    """Return the files and values of the run that is open."""
    (run,) = open_runs(door)
    stored, _ = await door.office.services.runs.files(ADMIN, run.id, attempt=0)
    (found,) = (await stored.listing()).places()
    return run.given.names, b"".join([it async for it in stored.contents(*found)]), run.environment


@pytest.mark.parametrize("kind", ["application/x-www-form-urlencoded", "text/csv", ""])
@pytest.mark.parametrize("data", [b"a=b\nc=d\n", b"\0\xff" * 100_000, b"a;b"])
async def test_the_body_can_be_the_file_that_the_job_asks_for(door, kind, data):
    path, _ = await make(door, parameters=[FILE])
    headers = {"Content-Type": kind} if kind else {}
    status, told = await start(door, path, data=data, headers=headers)
    assert status == 202, told
    assert await given(door) == ({"REPORT": "file"}, data, {})


async def test_a_form_brings_files_and_values(door):
    path, _ = await make(
        door,
        environment={},
        parameters=[FILE, {"name": "OTHER", "kind": "file"}, {"name": "VERSION"}],
    )
    form = aiohttp.FormData({"VERSION": "2"})
    form.add_field("REPORT", b"a,b\n", filename="x.csv")
    status, told = await start(door, path, data=form)
    assert status == 202, told
    assert await given(door) == ({"REPORT": "x.csv"}, b"a,b\n", {"VERSION": "2"})
    status, told = await start(door, path, data=b"which\n")
    assert (status, told["errors"][0]["message"]) == (
        422,
        "the job has several file parameters; send a multipart form with REPORT and OTHER",
    )


async def test_values_alone_are_no_file(door):
    path, _ = await make(door, environment={}, parameters=[FILE, {"name": "VERSION"}])
    status, _ = await start(door, path, data={"VERSION": "2", "REPORT": ""})
    (run,) = open_runs(door)
    assert (status, run.given, run.environment) == (202, None, {"VERSION": "2"})
    status, told = await start(door, path, data={"VERSOIN": "2"})
    assert status == 403, told


async def test_a_stranger_s_file_is_not_read(door):
    path, _ = await make(door, parameters=[FILE])
    status, _ = await start(door, path[:-1], data=b"0" * 1000)
    assert status == 404
