"""Who reaches what: the table of `access_table`, with a line for every endpoint that the code has.

Two jobs exist: `ours` with the tag team-a, `theirs` with team-b. Callers limited to team-a never
learn of the second one: not from any endpoint, not from the difference between two refusals.
"""

import asyncio
import contextlib
import json
import re
from itertools import product

import pytest

from croncord.errors import Forbidden
from croncord.features.saved_views.operations import ViewBody, ViewDefinition
from croncord.features.saved_views.service import SavedViewService
from croncord.features.web import ENDPOINTS
from tests.support.waiting import HANG_SECONDS
from tests.support.web.access_table import (
    CALLERS,
    ROW_OF,
    TEAM_OPERATOR,
    TEAM_VIEWER,
    answer,
    is_by_job,
)
from tests.unit.web.api.test_api_table import WORKS, address

pytestmark = pytest.mark.heavy

HIDDEN = "theirs"
MARK = "hidden-mark"
STREAMS = {"/api/v1/events"}
ANY_JOB = [e for e in ENDPOINTS if "{job}" in e.path or "{run}" in e.path]
LISTS = [e for e in ENDPOINTS if e.method == "GET" and e.role and "{" not in e.path]

DEFINES = {
    "POST /api/v1/jobs",
    "POST /api/v1/jobs:try",
    "PUT /api/v1/jobs/{job}",
    "PATCH /api/v1/jobs/{job}",
}


def call_of(endpoint):
    return f"{endpoint.method} {endpoint.path}"


def cases():
    """Yield callers that can share a server: those that are refused or only read change nothing."""
    for endpoint, tag in product(ENDPOINTS, ("team-a", "team-b")):
        call = call_of(endpoint)
        if call not in ROW_OF:
            continue
        sharing = []
        for caller, (grants, _role, _scopes) in CALLERS.items():
            if tag == "team-b" and not (grants and is_by_job(call)):
                continue
            if endpoint.method != "GET" and answer(caller, call, tag) == "done":
                yield pytest.param([caller], endpoint, tag, id=f"{caller}: {call} {tag}")
            else:
                sharing.append(caller)
        if sharing:
            yield pytest.param(sharing, endpoint, tag, id=f"no change: {call} {tag}")


def test_every_call_has_a_line_in_the_table():
    assert {call_of(endpoint) for endpoint in ENDPOINTS if endpoint.role} == {*ROW_OF}, (
        "tests/support/web/access_table.py says who may do what: give each call the line that is right for it"
    )


async def introduce(api, caller):
    """Give the caller a token and a saved view; returns the role to ask with."""
    grants, role, scopes = CALLERS[caller]
    fields = {"name": caller, "scopes": scopes}
    fields |= {"role": role} if grants is None else {"grants": grants}
    answer = await api.ask("POST", "/api/v1/tokens", json=fields)
    assert answer.status == 201, await answer.text()
    api.tokens[caller] = token = (await answer.json())["token"]
    services = api.backend.services
    with contextlib.suppress(Forbidden):
        await services.get(SavedViewService).put(
            await services.access.authenticate_token(token, ""),
            ViewDefinition(listing="jobs", view="mine", body=ViewBody(query="state=failed")),
        )
    return caller


async def send(api, role, endpoint, path, tag=""):
    sent, works = WORKS.get((endpoint.method, endpoint.path), ({}, endpoint.status))
    if tag and call_of(endpoint) in DEFINES:
        sent = {"json": sent["json"] | {"tags": [tag]}}
    answer = await api.ask(endpoint.method, path, role=role, **sent)
    body = b"" if endpoint.path in STREAMS else await answer.read()
    answer.close()
    return answer.status, works, body


@pytest.mark.parametrize(("callers", "endpoint", "tag"), [*cases()])
async def test_a_caller_reaches_what_role_grants_and_scopes_say(api, callers, endpoint, tag):
    for caller in callers:
        await introduce(api, caller)
    path = (await address(api, endpoint, [tag])).replace("/versions/1", "/versions/2")
    await api.backend.services.jobs.patch(await admin(api), "backup", {"tags": [tag]})
    for caller in callers:
        await check_access(api, caller, endpoint, path, tag)


async def check_access(api, caller, endpoint, path, tag):
    wanted = answer(caller, call_of(endpoint), tag)
    before = api.backend.replica.state.digest()
    status, works, body = await send(api, caller, endpoint, path, tag)
    if wanted == "done":
        assert status == works, (caller, status, body)
        return
    if wanted == "hidden" and endpoint.method == "PUT" and endpoint.path == "/api/v1/jobs/{job}":
        assert status == 403, caller  # it would be made anew, with a tag that is another team's
    else:
        assert status == {"refused": 403, "hidden": 404}[wanted], (caller, body)
    assert api.backend.replica.state.digest() == before, caller


async def admin(api):
    return await api.backend.services.access.authenticate_token(api.tokens["admin"], "127.0.0.1")


@pytest.mark.parametrize("endpoint", ANY_JOB, ids=lambda e: f"{e.method} {e.path}")
async def test_a_hidden_job_and_one_that_does_not_exist_are_refused_in_the_same_words(
    api, endpoint
):
    await introduce(api, "operator of team-a")
    path = await address(api, endpoint)
    await api.backend.services.jobs.patch(await admin(api), "backup", {"tags": ["team-b"]})
    names = dict.fromkeys(endpoint.path_parameters, "1") | {"job": "bakcup", "run": "0" * 24}
    nothing = endpoint.path.format_map(names)
    hidden = await send(api, "operator of team-a", endpoint, path)
    unknown = await send(api, "operator of team-a", endpoint, nothing)
    if (endpoint.method, endpoint.path) == ("PUT", "/api/v1/jobs/{job}"):
        assert {hidden[0], unknown[0]} == {403}  # neither may be created without a tag
        return
    assert hidden[0] == unknown[0] == 404
    one, other = json.loads(hidden[2]), json.loads(unknown[2])
    assert one["hint"] == other["hint"]
    assert re.sub("'.*?'", "", one["detail"]) == re.sub("'.*?'", "", other["detail"])


@pytest.fixture
async def two_teams(api):
    """Ours and theirs, each with a final run whose output and environment name the hidden one."""
    backend = api.backend
    await backend.put_calendar("holidays", {"dates": ["2001-12-25"]})
    for name, tag in (("ours", "team-a"), (HIDDEN, "team-b")):
        await backend.job(
            name,
            tags=[tag],
            schedule="@daily",
            description=f"{tag} {MARK if name == HIDDEN else ''}",
            calendars=["holidays"],
        )
        await backend.ran(name, f"needle {MARK if name == HIDDEN else 'fine'}\n".encode())
        await backend.run(name)
    await introduce(api, "operator of team-a")
    return api


@pytest.mark.parametrize("endpoint", LISTS, ids=lambda e: f"{e.method} {e.path}")
async def test_no_list_names_a_hidden_job(two_teams, endpoint):
    is_for_admins = ROW_OF[call_of(endpoint)] is ROW_OF["GET /api/v1/users"]
    if endpoint.path in STREAMS or endpoint.role == "admin" or is_for_admins:
        return
    sent, _ = WORKS.get((endpoint.method, endpoint.path), ({}, 0))
    if endpoint.path == "/api/v1/logs/search":
        sent = {"params": {"q": "needle"}}
    answer = await two_teams.ask("GET", endpoint.path, role="operator of team-a", **sent)
    text = await answer.text()
    assert answer.status == 200, text
    theirs = two_teams.backend.replica.state.job_named(HIDDEN)
    for word in (HIDDEN, theirs.id, MARK):
        if endpoint.path != "/api/v1/openapi.json":
            assert word not in text


async def test_lists_count_and_page_what_is_in_reach(two_teams):
    role = "operator of team-a"
    jobs = await two_teams.get("/api/v1/jobs", role=role)
    assert ([job["name"] for job in jobs["items"]], jobs["total"]) == (["ours"], 1)
    runs = await two_teams.get("/api/v1/runs", role=role)
    assert {run["job"] for run in runs["items"]} == {"ours"}
    assert len(runs["items"]) == 2
    first = await two_teams.get("/api/v1/runs?limit=1", role=role)
    rest = await two_teams.get(f"/api/v1/runs?cursor={first['next_cursor']}", role=role)
    assert first["items"] + rest["items"] == runs["items"]
    for job in (HIDDEN, two_teams.backend.replica.state.job_named(HIDDEN).id, "nope"):
        assert (await two_teams.get(f"/api/v1/runs?job={job}", role=role))["items"] == []
    assert (await two_teams.get("/api/v1/runs?tag=team-b", role=role))["items"] == []
    assert await two_teams.get("/api/v1/runs?job=rs&job_match=partial", role=role) == runs
    assert (await two_teams.get("/api/v1/timeline/jobs", role=role))["total"] == 1
    found = await two_teams.get("/api/v1/logs/search?q=needle", role=role)
    assert [hit["job"] for hit in found["items"]] == ["ours"]
    assert (await two_teams.get("/api/v1/calendars", role=role))["items"][0]["jobs"] == ["ours"]
    past = await two_teams.get("/api/v1/timeline/past", role=role)
    assert sum(sum(step["states"].values()) for step in past["steps"]) == 1
    assert sum((await two_teams.get("/api/v1/timeline/ahead", role=role))["minutes"]) in {1, 2}
    assert (await two_teams.get("/api/v1/runs"))["items"][0]["job"]
    assert len((await two_teams.get("/api/v1/runs"))["items"]) == 4


async def test_events_report_only_visible_jobs(two_teams):
    answer = await two_teams.ask("GET", "/api/v1/events", role="operator of team-a")
    backend = two_teams.backend
    await backend.services.jobs.pause(await admin(two_teams), HIDDEN)
    run = await backend.run(HIDDEN)
    backend.services.publish_progress({run.id: 50.0})
    await backend.services.jobs.delete(await admin(two_teams), HIDDEN)
    await backend.services.jobs.pause(await admin(two_teams), "ours")
    await backend.services.jobs.delete(await admin(two_teams), "ours")
    text = ""
    async with asyncio.timeout(HANG_SECONDS):
        while '"deleted"' not in text:
            text += (await answer.content.readline()).decode()
    answer.close()
    assert HIDDEN not in text
    assert text.count('"ours"') >= 2


async def test_a_definition_stays_within_the_grants(two_teams):
    role = "operator of team-a"
    made = {"name": "new", "script": "true\n", "tags": ["team-a"]}
    assert (await two_teams.ask("POST", "/api/v1/jobs", role=role, json=made)).status == 201
    for tags in ([], ["team-b"]):
        status, body = await two_teams.problem(
            "POST", "/api/v1/jobs", role=role, json={**made, "name": "other", "tags": tags}
        )
        assert (status, "team-a" in body["hint"]) == (403, True)
        status, _ = await two_teams.problem(
            "PATCH", "/api/v1/jobs/new", role=role, json={"tags": tags}
        )
        assert status == 403
    path = "/api/v1/jobs/new"
    for upstream in (HIDDEN, "nope"):
        after = {"after": [{"job": upstream}]}
        assert await two_teams.wrong_fields("PATCH", path, role=role, json=after) == ["after"]
    ours = {"after": [{"job": "ours"}]}
    assert (await two_teams.ask("PATCH", path, role=role, json=ours)).status == 200
    warnings = []
    for upstream in (HIDDEN, "nope"):
        body = {**made, "name": "other", "after": [{"job": upstream}]}
        answer = await two_teams.ask("POST", "/api/v1/jobs:validate", role=role, json=body)
        warnings.append((await answer.json())["warnings"][-1].replace(upstream, "?"))
    assert warnings[0] == warnings[1]


async def test_an_old_version_outside_of_the_grants_cannot_be_brought_back(two_teams):
    backend, role = two_teams.backend, "operator of team-a"
    await backend.services.jobs.patch(await admin(two_teams), HIDDEN, {"tags": ["team-a"]})
    path = f"/api/v1/jobs/{HIDDEN}/versions/1/restore"
    assert (await two_teams.problem("POST", path, role=role))[0] == 403


async def test_the_idempotency_key_of_another_user_leads_to_no_hidden_run(two_teams):
    key = {"idempotency_key": "k"}
    theirs = await two_teams.ask("POST", f"/api/v1/jobs/{HIDDEN}/run", json=key)
    ours = await two_teams.ask("POST", "/api/v1/jobs/ours/run", role="operator of team-a", json=key)
    assert (await ours.json())["job"] == "ours"
    assert (await ours.json())["id"] != (await theirs.json())["id"]


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({"role": "admin", "grants": TEAM_OPERATOR}, "role"),
        ({"role": "operator", "grants": TEAM_OPERATOR}, "role"),
        ({"grants": [{"role": "admin", "tags": ["a"]}]}, "grants.role"),
        ({"grants": [{"role": "viewer", "tags": [""]}]}, "grants.tags"),
        ({"scopes": ["admin"]}, "scopes"),
        ({"role": "viewer", "scopes": ["run"]}, "scopes"),
        ({"grants": TEAM_VIEWER, "scopes": ["edit"]}, "scopes"),
        ({"scopes": ["write"]}, "scopes"),
    ],
)
async def test_a_reach_that_makes_no_sense_is_refused(api, fields, field):
    body = {"name": "t", **fields}
    assert await api.wrong_fields("POST", "/api/v1/tokens", json=body) == [field]
