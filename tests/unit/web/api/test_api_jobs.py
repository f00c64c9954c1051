"""Jobs over HTTP: versions, preconditions, scripts as files."""

import aiohttp
import msgspec
import pytest

from croncord.domain.model import SCRIPT_BYTES_MAX

pytestmark = pytest.mark.heavy

JOBS = "/api/v1/jobs"
GOOD = {"name": "night job", "script": "true\n", "schedule": "30 2 * * *"}


async def test_creating_a_job_returns_its_url_and_version(api):
    answer = await api.ask("POST", JOBS, role="operator", json=GOOD)
    assert answer.status == 201
    assert answer.headers["Location"] == f"{JOBS}/night%20job"
    made = await answer.json()
    assert answer.headers["ETag"] == f'"1-{made["id"]}"'
    assert made.pop("schedule_summary") == {"description": "At 02:30 every day (UTC)", "notes": []}
    assert await api.get(answer.headers["Location"], role="viewer") == made
    assert await api.get(f"{JOBS}/{made['id']}") == made


@pytest.mark.parametrize("name", ["{job}", "a}b", "50%", "a;b", "a?b#c", "a+b", "ä €"])
async def test_a_job_is_reached_by_its_name_whatever_it_is(api, name):
    made = await api.ask("POST", JOBS, json={"name": name, "script": "true\n"})
    assert (await api.get(made.headers["Location"]))["name"] == name


async def test_put_creates_then_replaces(api):
    first = await api.ask("PUT", f"{JOBS}/x", json={"script": "true\n"})
    second = await api.ask("PUT", f"{JOBS}/x", json={"script": "false\n"})
    assert (first.status, second.status) == (201, 200)
    assert second.headers["ETag"].startswith('"2-')


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("PUT", "/backup", {"json": {"script": "a\n"}}),
        ("PATCH", "/backup", {"json": {"tags": ["a"]}}),
        ("PUT", "/backup/script", {"data": b"a\n"}),
        ("DELETE", "/backup", {}),
    ],
)
async def test_a_change_to_an_older_version_gets_412(api, method, path, body):
    await api.backend.job()
    changed = await api.ask("PATCH", f"{JOBS}/backup", json={"tags": ["first"]})
    tag = changed.headers["ETag"]
    stale = await api.problem(method, JOBS + path, headers={"If-Match": '"1"'}, **body)
    assert stale[0] == 412
    assert stale[1]["title"] == "Version conflict"
    status, problem = await api.problem(method, JOBS + path, headers={"If-Match": "1"}, **body)
    assert status == 400
    assert "ETag" in problem["hint"]
    fresh = await api.ask(method, JOBS + path, headers={"If-Match": tag}, **body)
    assert fresh.status < 300


async def test_a_job_whose_schedule_never_matches_is_not_saved(api):
    job = {"name": "never", "script": "true", "schedule": "0 0 30 2 *"}
    status, problem = await api.problem("POST", JOBS, json=job)
    assert (status, api.backend.replica.state.job_named("never")) == (422, None)
    assert "30 February does not exist" in problem["detail"]


async def test_if_match_star_changes_only_what_exists(api):
    star = {"If-Match": "*"}
    status, _ = await api.problem("PUT", f"{JOBS}/x", headers=star, json={"script": "a\n"})
    assert status == 412
    await api.backend.job("x")
    answer = await api.ask("PUT", f"{JOBS}/x", headers=star, json={"script": "a\n"})
    assert answer.status == 200


CHANGES = [
    ("PUT", "", {"json": {"script": "a\n"}}),
    ("PATCH", "", {"json": {"tags": ["a"]}}),
    ("PUT", "/script", {"data": b"a\n"}),
    ("POST", "/pause", {}),
    ("POST", "/resume", {}),
    ("POST", "/versions/1/restore", {}),
    ("DELETE", "", {}),
]


@pytest.mark.parametrize(("method", "path", "body"), CHANGES)
@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"If-Match": '"1", "2"'}, 200),
        ({"If-Match": 'W/"7",W/"2" , '}, 200),
        ({"If-Match": '"1", "7"'}, 412),
        ({"If-Match": '"other"'}, 412),
        ({"If-Match": "*", "If-None-Match": '"1"'}, 200),
        ({"If-None-Match": 'W/"2"'}, 412),
        ({"If-None-Match": "*"}, 412),
        ({"If-None-Match": "2"}, 400),
        ({"If-Match": '"2", 3'}, 400),
        ({"If-Match": ""}, 400),
    ],
)
async def test_a_change_is_made_when_its_conditions_hold(api, method, path, body, headers, status):
    await api.backend.job()
    await api.ask("PATCH", f"{JOBS}/backup", json={"tags": ["first"]})
    answer = await api.ask(method, f"{JOBS}/backup{path}", headers=headers, **body)
    assert (200 if answer.status < 300 else answer.status) == status, await answer.text()


@pytest.mark.parametrize(("method", "path", "body"), CHANGES)
async def test_etag_of_a_deleted_job_does_not_match_its_successor(api, method, path, body):
    url = f"{JOBS}/backup"

    async def create():
        return (await api.ask("PUT", url, json={"script": "true\n"})).headers["ETag"]

    async def change(tag, key):
        headers = {"If-Match": tag, "Idempotency-Key": key}
        return (await api.ask(method, url + path, headers=headers, **body)).status

    old = await create()
    await api.ask("DELETE", url)
    assert await change(old, "a") == await change('"1"', "b")
    new = await create()
    assert (await api.ask("GET", url, headers={"If-None-Match": old})).status == 200
    assert await change(old, "c") == 412
    assert await change(new, "d") == await change(new, "d") < 300


async def test_if_none_match_star_only_creates(api):
    star = {"If-None-Match": "*", "Idempotency-Key": "k1"}
    made = await api.ask("PUT", f"{JOBS}/x", headers=star, json={"script": "a\n"})
    again = await api.ask("PUT", f"{JOBS}/x", headers=star, json={"script": "a\n"})
    assert (made.status, again.status) == (201, 201), "the same request is answered as it was"
    star = {"If-None-Match": "*"}
    status, problem = await api.problem("PUT", f"{JOBS}/x", headers=star, json={"script": "b\n"})
    assert (status, problem["detail"]) == (412, "the job already exists")
    assert (await api.get(f"{JOBS}/x"))["script"] == "a\n"


@pytest.mark.parametrize("method", ["GET", "HEAD"])
async def test_a_caller_with_the_current_version_gets_304_and_no_body(api, method):
    tag = f'"1-{(await api.backend.job()).id}"'
    for known in (tag, f"W/{tag}", '"1"', 'W/"1"', '"7", "1"', "*"):
        answer = await api.ask(method, f"{JOBS}/backup", headers={"If-None-Match": known})
        assert (answer.status, await answer.read()) == (304, b""), known
        assert (answer.headers["ETag"], answer.headers["Cache-Control"]) == (tag, "no-store")
        assert "Content-Type" not in answer.headers
    answer = await api.ask(method, f"{JOBS}/backup", headers={"If-None-Match": '"2"'})
    assert answer.status == 200


async def test_a_merge_patch_may_call_itself_one(api):
    await api.backend.job()
    answer = await api.ask(
        "PATCH",
        f"{JOBS}/backup",
        data=b'{"environment": {"A": "1"}}',
        headers={"Content-Type": "application/merge-patch+json"},
    )
    assert (await answer.json())["environment"] == {"A": "1"}


async def test_every_wrong_field_is_in_the_answer(api):
    wrong = {"name": "a/b", "script": "", "schedule": "99 * * * *", "retries": {"count": -1}}
    status, body = await api.problem("POST", JOBS, json=wrong)
    assert status == 422
    told = {error["field"]: error["message"] for error in body["errors"]}
    assert told["schedule"] == "minute: 99 is not between 0 and 59"
    assert set(told) == {"name", "script", "schedule", "retries.count"}


async def test_a_taken_name_is_409(api):
    await api.backend.job()
    status, body = await api.problem("POST", JOBS, json={**GOOD, "name": "backup"})
    assert (status, body["title"]) == (409, "Conflict")


async def test_a_script_is_sent_as_a_file_and_kept_byte_for_byte(api):
    await api.backend.job()
    data = "#!/usr/bin/env python3\nprint('é')\t\n".encode()
    answer = await api.ask("PUT", f"{JOBS}/backup/script", data=data)
    assert (await answer.json())["script"].encode() == data


async def test_scripts_and_bodies_have_a_largest_size(api):
    await api.backend.job()
    largest = b"#" * (SCRIPT_BYTES_MAX - 1) + b"\n"
    assert (await api.ask("PUT", f"{JOBS}/backup/script", data=largest)).status == 200
    status, body = await api.problem("PUT", f"{JOBS}/backup/script", data=largest + b"#")
    assert status == 413
    assert "1048576 bytes" in body["detail"]
    huge = {**GOOD, "description": "x" * (2 * 1024 * 1024)}
    json = {"Content-Type": "application/json"}
    status, _ = await api.problem("POST", JOBS, data=msgspec.json.encode(huge), headers=json)
    assert status == 413


async def test_a_body_without_a_length_has_a_largest_size_too(api):
    async def endless():
        for _ in range(64):
            yield b" " * 65536

    json = {"Content-Type": "application/json"}
    status, _ = await api.problem("POST", JOBS, data=endless(), headers=json)
    assert status == 413


async def test_the_idempotency_key_may_be_a_header(api):
    await api.backend.job()
    key = {"Idempotency-Key": "deploy-7"}
    first = await api.ask("POST", f"{JOBS}/backup/run", headers=key)
    again = await api.ask("POST", f"{JOBS}/backup/run", headers=key)
    assert first.status == again.status == 202
    run = await first.json()
    assert (await again.json())["id"] == run["id"]
    assert first.headers["Location"] == f"/api/v1/runs/{run['id']}"


async def test_a_run_may_have_its_own_environment_and_node(api):
    await api.backend.job()
    body = {"environment": {"MONTH": "10"}, "node": "n2"}
    answer = await api.ask("POST", f"{JOBS}/backup/run", json=body)
    run = await answer.json()
    assert (run["environment"], run["target"]) == ({"MONTH": "10"}, "n2")
    assert await api.wrong_fields("POST", f"{JOBS}/backup/run", json={"environment": {"A": 1}}) == [
        "environment.A"
    ]


@pytest.mark.parametrize(
    ("at", "starts"),
    [
        ("2198-01-31T22:00", "2198-01-31T21:00:00.000Z"),
        ("2198-01-31 22:00:30", "2198-01-31T21:00:30.000Z"),
        ("2198-01-31T22:00:00Z", "2198-01-31T22:00:00.000Z"),
        ("2198-01-31", "2198-01-30T23:00:00.000Z"),
        ("2020-01-31T22:00", None),
        ("2300-01-01", None),
        ("tonight", None),
    ],
)
@pytest.mark.usefixtures("fixed_date")
async def test_a_run_may_be_requested_for_a_later_time(api, at, starts):
    await api.backend.job(schedule="@manual", timezone="Europe/Berlin")
    body = {"at": at, "environment": {"MONTH": "10"}}
    if starts is None:
        assert await api.wrong_fields("POST", f"{JOBS}/backup/run", json=body) == ["at"]
        return
    answer = await api.ask("POST", f"{JOBS}/backup/run", json=body)
    run = await answer.json()
    assert (answer.status, run["state"], run["is_later"]) == (202, "pending", True)
    assert (run["nominal_time"], run["environment"]) == (starts, {"MONTH": "10"})
    job = await api.get(f"{JOBS}/backup")
    assert (job["next_run"], job["state"], job["running"]) == (starts, "waiting", 0)
    said = (await api.get(f"/api/v1/runs/{run['id']}"))["waits_for"]
    assert f"is queued until {starts[:10]}" in said
    taken_back = await api.ask("POST", f"/api/v1/runs/{run['id']}/kill")
    assert (await taken_back.json())["state"] == "killed"
    assert (await api.get(f"{JOBS}/backup"))["next_run"] is None


async def test_lists_are_paged_by_cursor(api):
    for n in range(5):
        await api.backend.job(f"job {n}")
    first = await api.get(f"{JOBS}?limit=3&sort=-name")
    assert [j["name"] for j in first["items"]] == ["job 4", "job 3", "job 2"]
    rest = await api.get(f"{JOBS}?limit=3&sort=-name&cursor={first['next_cursor']}")
    assert [j["name"] for j in rest["items"]] == ["job 1", "job 0"]
    assert rest["next_cursor"] is None
    assert first["total"] == rest["total"] == 5


async def test_a_schedule_is_previewed(api):
    path = "/api/v1/schedule/preview"
    told = await api.get(
        path,
        params={
            "expr": "30 2 * * *",
            "tz": "Europe/Berlin",
            "n": "2",
            "after": "2027-03-27T12:00:00Z",
        },
    )
    assert told["times"] == ["2027-03-28T01:00:00.000Z", "2027-03-29T00:30:00.000Z"]
    assert told["description"] == "At 02:30 every day (Europe/Berlin)"
    for params, field in (
        ({"expr": "99 * * * *"}, "schedule"),
        ({}, "expr"),
        ({"expr": "@daily", "tz": "Nowhere"}, "timezone"),
        ({"expr": "@daily", "n": "0"}, "n"),
        ({"expr": "@daily", "n": "many"}, "n"),
        ({"expr": "@daily", "dst": "maybe"}, "dst"),
        ({"expr": "@daily", "after": "noon"}, "after"),
    ):
        assert await api.wrong_fields("GET", path, params=params) == [field]


async def test_a_plus_that_was_not_escaped_in_a_time_is_understood(api):
    told = await api.get("/api/v1/schedule/preview?expr=@daily&n=1&after=2027-03-27T12:00:00+01:00")
    assert told["times"] == ["2027-03-28T00:00:00.000Z"]


async def test_a_change_repeated_under_its_key_happens_once_and_gets_the_first_answer(api):
    headers = {"Idempotency-Key": "k1"}
    body = {"name": "once", "script": "true\n"}
    first = await api.ask("POST", "/api/v1/jobs", json=body, headers=headers)
    again = await api.ask("POST", "/api/v1/jobs", json=body, headers=headers)
    assert (first.status, again.status) == (201, 201)
    assert (await first.json())["id"] == (await again.json())["id"]
    assert (await api.ask("POST", "/api/v1/jobs", json=body)).status == 409
    status, _ = await api.problem(
        "POST", "/api/v1/jobs", json=body, headers={"Idempotency-Key": "k" * 129}
    )
    assert status == 400


@pytest.mark.parametrize(
    ("sent", "stored"),
    [
        ("#!/bin/bash\recho a", "#!/bin/bash\necho a"),
        ("\ufeff# note\recho a\r\n", "# note\necho a\n"),
        ("echo a\recho b\r", "echo a\necho b\n"),
    ],
)
async def test_cr_line_endings_are_converted(api, sent, stored):
    form = aiohttp.FormData()
    form.add_field("script", sent.encode(), filename="a.sh")
    ways = [("", {"json": {"script": sent}}), ("", {"data": form}), ("/script", {"data": sent})]
    for path, body in ways:
        answer = await api.ask("PUT", f"{JOBS}/x{path}", **body)
        assert (await answer.json())["script"] == stored


async def test_cr_inside_a_string_is_kept_without_a_warning(api):
    script = "tr -d '\r' <in >out\n"
    job = await (await api.ask("PUT", f"{JOBS}/x", json={"script": script})).json()
    assert job["script"] == script
    assert not job.get("warnings")


@pytest.mark.parametrize("path", ["/api/v1/jobs/quiet/pause", "/api/v1/cluster/pause"])
@pytest.mark.parametrize(
    ("body", "status"),
    [
        ({}, 200),
        ({"json": {"reason": "deploy until noon"}}, 422),
        ({"json": {"for": "2h"}}, 422),
        ({"json": {"forSeconds": 60}}, 422),
        ({"json": {"untill": "2030-01-01"}}, 422),
        ({"json": {"note": "deploy", "for": "2h"}}, 422),
        ({"data": "for_seconds=60"}, 415),
    ],
)
async def test_a_pause_rejects_a_body_that_is_not_meant_for_it(api, path, body, status):
    await api.ask("POST", "/api/v1/jobs", json={"name": "quiet", "script": "true"})
    assert (await api.ask("POST", path, **body)).status == status
