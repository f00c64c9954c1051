"""No route shows a job's recognized credentials to a caller who cannot edit the job."""

import re
from functools import partial
from itertools import product

import pytest

from croncord.domain.jobs.credentials import MASKED
from croncord.domain.model import script_sha256
from croncord.domain.runs.record import Messages
from croncord.errors import Forbidden
from croncord.features.mcp.tools import TOOLS
from croncord.features.web import PROTOCOL_ROUTES
from tests.support.backend.git_source import GitSource
from tests.support.backend.services import ADMIN, OPERATOR
from tests.support.web.api_client import api_client

pytestmark = pytest.mark.heavy

PLANTED = "Hunter2"
"""A part of every password here."""
LINE = f"0 3 * * * root mysqldump -pLine{PLANTED}x shop"
SCRIPT = f"mysqldump -pScript{PLANTED}x shop\ncurl -u ada:Curl{PLANTED}x https://example.com\n"
JOB = {
    "script": SCRIPT,
    "schedule": "@daily",
    "tags": ["a"],
    "description": f"From /etc/cron.d/dump, line 1: {LINE}\nOr use Variable{PLANTED}x.",
    "origin": {"crontab": "/etc/cron.d/dump on n1", "line": LINE},
    "environment": {
        "PGPASSWORD": f"Variable{PLANTED}x",
        "DATABASE_URL": f"postgres://app:Url{PLANTED}x@db/app",
    },
    "parameters": [{"name": "API_TOKEN", "default": f"Default{PLANTED}x"}],
    "warn_on_text": [f"Script{PLANTED}x"],
}
GIVEN = {"API_TOKEN": f"Given{PLANTED}x"}
PRINTED = f"denied: Script{PLANTED}x, Given{PLANTED}x, amqp://u:Other{PLANTED}x@mq"
CALLERS = {
    "viewer": {"role": "viewer"},
    "runner": {"role": "operator", "scopes": ["run"]},
    "planner": {"role": "operator", "scopes": ["plan"]},
    "other team": {
        "grants": [{"role": "viewer"}, {"role": "operator", "tags": ["b"], "run_as": ["*"]}]
    },
}
QUERIES = [
    "/api/v1/jobs?scripts=true",
    "/api/v1/jobs?q=mysqldump",
    "/api/v1/runs?job=dump",
    "/api/v1/audit?format=csv",
    "/find?q=dump",
    "/runs?job=dump",
    "/jobs/dump?tab=settings",
    "/jobs/dump/run?run={run}",
    "/jobs/new?from=dump",
]


async def plant(backend, user=""):
    """Store passwords in every kind of record, and return the values for the parts of paths."""
    jobs = backend.services.jobs
    create = partial(backend.job, user=user)
    await create("dump", **JOB | {"script": f"{SCRIPT}sshpass -p Old{PLANTED}x ssh db\n"})
    await jobs.patch(ADMIN, "dump", {"script": SCRIPT})
    await create("gone", **JOB)
    await jobs.delete(ADMIN, "gone")
    container = {"image": "redis", "command": ["redis-cli", "-a", f"Argument{PLANTED}x"]}
    await create("box", script="", container=container, after=[{"job": "dump", "on": "always"}])
    await create("each", for_each={"items": [f"ftp://u:Item{PLANTED}x@host"]})
    await create("asks", **JOB, approver="operator")
    await create("waits", **JOB, wait_for=[{"file": "/srv/ready"}])
    source = await GitSource(backend).create()
    source.push(report=f'environment = {{PGPASSWORD = "Git{PLANTED}x"}}')
    await source.sync()
    await jobs.patch(ADMIN.overriding("drift"), "report", {"script": SCRIPT, "user": user})
    failed = await backend.run("dump", parameters=GIVEN)
    await backend.launch(failed.id)
    messages = Messages(outputs={"url": PRINTED}, notices=(PRINTED,), warnings=(PRINTED,))
    await backend.finish(failed.id, "failed", excerpt=PRINTED, error=PRINTED, messages=messages)
    item = await backend.run("each")
    await backend.launch(item.id)
    await backend.finish(item.id, "failed")
    runs = [failed.id, item.id, *[(await backend.run(it)).id for it in ("dump", "asks", "waits")]]
    return {
        "job": ["dump", "box", "each", "asks", "waits", "report"],
        "deleted_job": ["gone"],
        "run": runs,
        "flow": runs,
        "version": ["1", "2"],
        "source": ["shop"],
        "name": ["n1"],
    }


async def token_header(backend, caller):
    made = await backend.services.users.create_token(ADMIN, {"name": caller, **CALLERS[caller]})
    return {"Authorization": f"Bearer {made.token}"}


def paths_of(app, parts):
    for route in app.router.routes():
        path = route.resource.canonical
        if route.method == "GET" and not path.startswith(("/docs", "/static")):
            names = re.findall(r"{(\w+)}", path)
            for values in product(*(parts.get(name, ["1"]) for name in names)):
                yield path.format(**dict(zip(names, values, strict=True)))
    yield from (it.format(run=parts["run"][0]) for it in QUERIES)


async def leaks(page_client, parts, headers=None):
    """Return each password that a path shows, or digest with which one can be guessed, in context."""
    found = {}
    for path in paths_of(page_client.client.app, parts):
        if headers and not path.startswith(("/api/", "/metrics")):
            continue
        async with await page_client.get(path, headers=headers) as answer:
            assert answer.status < 500, path
            text = "" if answer.content_type == "text/event-stream" else str(await answer.read())
        if leak := re.search(f"{PLANTED}|{script_sha256(SCRIPT)[:12]}", text):
            found[path] = text[max(0, leak.start() - 100) : leak.end()]
    return found


async def test_no_page_shows_a_password_to_a_viewer(backend, page_client):
    parts = await plant(backend)
    await page_client.sign_in("operator")  # first, so that every cache has an editor's view
    shown = await leaks(page_client, parts)
    assert {"/api/v1/jobs/dump", f"/runs/{parts['run'][0]}", "/api/v1/audit"} <= {*shown}
    page_client.client.session.cookie_jar.clear()
    await page_client.sign_in("viewer")
    assert await leaks(page_client, parts) == {}


async def test_no_page_shows_the_password_of_a_root_job_to_an_operator(backend, page_client):
    parts = await plant(backend, user="root")
    await page_client.sign_in("admin")
    assert "/api/v1/jobs/dump" in await leaks(page_client, parts)
    page_client.client.session.cookie_jar.clear()
    await page_client.sign_in("operator")
    assert await leaks(page_client, parts) == {}
    assert (await page_client.get("/jobs/dump/edit")).status == 403


async def test_an_operator_cannot_take_over_a_root_job_that_has_had_a_password(backend):
    jobs = backend.services.jobs
    await backend.job("dump", script=SCRIPT, user="root")
    await jobs.patch(ADMIN, "dump", {"script": "true\n"})
    with pytest.raises(Forbidden, match="one of its versions has a credential"):
        await jobs.patch(OPERATOR, "dump", {"user": "croncord"})
    await backend.job("plain", user="root")
    assert (await jobs.patch(OPERATOR, "plain", {"user": "croncord"})).user == "croncord"


async def test_an_operator_sees_no_password_in_a_job_that_only_admins_change(backend):
    await backend.job("dump", script=SCRIPT, approver="admin")
    assert PLANTED not in (await backend.services.jobs.get(OPERATOR, "dump")).script


async def test_the_run_form_uses_the_real_values_behind_its_masks(backend, page_client):
    await backend.job("dump", **JOB, user="root")
    await page_client.sign_in("operator")
    assert MASKED in await (await page_client.get("/jobs/dump/run")).text()
    await page_client.post("/jobs/dump/run", {"parameters.API_TOKEN": MASKED})
    (run,) = backend.replica.state.open_runs.values()
    assert run.environment == {"API_TOKEN": f"Default{PLANTED}x"}
    await backend.launch(run.id)
    await backend.finish(run.id, "failed")

    failed = await backend.run("dump", parameters=GIVEN)
    await backend.launch(failed.id)
    await backend.finish(failed.id, "failed")
    await page_client.post(
        "/jobs/dump/run", {"parameters.API_TOKEN": MASKED, "continue": failed.id}
    )
    (run,) = backend.replica.state.open_runs.values()
    assert run.environment == GIVEN


@pytest.mark.parametrize("caller", CALLERS)
async def test_no_operation_shows_a_password_to_a_token_that_cannot_edit(
    backend, page_client, caller
):
    parts = await plant(backend)
    headers = await token_header(backend, caller)
    changed = {"name": "dump", "script": "true\n", "tags": ["a"]}
    failed = parts["run"][0]
    posts = [
        ("jobs:validate", changed),
        ("jobs:check", {"save": [changed], "unchanged": ["asks"]}),
        ("jobs:plan", {"jobs": [changed]}),
        ("jobs:plan", {"jobs": [changed | {"name": "report"}], "source": "shop"}),
        ("jobs:edit", {"jobs": [{"job": "dump"}], "changes": {"retries": 1}, "dry_run": True}),
        (
            "jobs:import",
            {
                "text": "0 3 * * * root true",
                "file": "/etc/cron.d/dump",
                "node": "n1",
                "dry_run": True,
            },
        ),
        ("jobs/dump/pause", {}),
        ("jobs/dump/run", {}),
        (f"runs/{failed}/rerun", {}),
        (f"runs/{parts['run'][2]}/kill", {}),
        (f"runs/{parts['run'][3]}/refuse", {}),
        (f"runs/{parts['run'][4]}/release", {}),
        ("failures:acknowledge", {"job": "each"}),
    ]
    found = await leaks(page_client, parts, headers)
    for path, body in posts:
        answer = await page_client.client.post(f"/api/v1/{path}", json=body, headers=headers)
        assert answer.status < 500, path
        assert PLANTED not in await answer.text(), path
    assert found == {}


async def test_no_mcp_tool_shows_a_password_to_a_viewer(backend):
    parts = await plant(backend)
    known = {"job": "dump", "run": parts["run"][0], "q": "dump", "expr": "@daily"}
    async with api_client(backend, extra_routes=PROTOCOL_ROUTES) as api:
        for name in (name for name, it in TOOLS.items() if it.scope == "read"):
            fields = TOOLS[name].arguments.__struct_fields__
            params = {"name": name, "arguments": {it: known[it] for it in fields if it in known}}
            call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
            answer = await (await api.ask("POST", "/mcp", json=call, role="viewer")).json()
            assert not answer["result"].get("isError"), answer
            assert PLANTED not in str(answer), name


async def test_a_viewer_sees_all_but_the_credentials(backend, page_client):
    await plant(backend)
    answer = await page_client.get(
        "/api/v1/jobs/dump", headers=await token_header(backend, "viewer")
    )
    job = await answer.json()
    assert job["script"] == f"mysqldump -p{MASKED} shop\ncurl -u ada:{MASKED} https://example.com\n"
    assert job["environment"]["DATABASE_URL"] == f"postgres://app:{MASKED}@db/app"


@pytest.mark.parametrize("path", ["/api/v1/jobs", "/api/v1/deleted-jobs"])
async def test_search_finds_no_masked_text(backend, page_client, path):
    await plant(backend)
    viewer = await token_header(backend, "viewer")
    editor = {"Authorization": f"Bearer {await backend.add_token('operator')}"}

    async def finds(headers, text):
        answer = await page_client.get(path, params={"q": text}, headers=headers)
        return bool((await answer.json())["items"])

    assert await finds(editor, "-pScriptH")
    assert not await finds(viewer, "-pScriptH")
    assert await finds(viewer, "mysqldump")


async def test_a_masked_definition_is_refused(backend, page_client):
    await backend.job("dump", **JOB)
    answer = await page_client.get(
        "/api/v1/jobs/dump", headers=await token_header(backend, "viewer")
    )
    masked = {name: it for name, it in (await answer.json()).items() if name in {*JOB, "name"}}
    editor = {"Authorization": f"Bearer {await backend.add_token('operator')}"}
    before = backend.replica.state.jobs.digest
    for method, path, body in [
        ("POST", "jobs", masked | {"name": "copy"}),
        ("PUT", "jobs/dump", masked),
        ("PATCH", "jobs/dump", {"environment": masked["environment"]}),
        ("POST", "jobs:try", masked),
        ("POST", "jobs:plan", {"jobs": [masked]}),
        ("POST", "jobs:apply", {"jobs": [masked]}),
        ("POST", "jobs:import", {"text": f"0 3 * * * mysqldump -p{MASKED}"}),
        ("POST", "jobs/dump/run", {"parameters": {"API_TOKEN": MASKED}}),
    ]:
        answer = await page_client.client.request(
            method, f"/api/v1/{path}", json=body, headers=editor
        )
        assert "cannot edit the job; put the real value" in await answer.text(), path
    assert backend.replica.state.jobs.digest == before


async def test_a_source_does_not_apply_a_masked_definition(backend):
    source = await GitSource(backend).create()
    source.push(report=f'environment = {{PGPASSWORD = "{MASKED}"}}')
    assert "in place of a credential" in str(await source.poll())
    assert not backend.replica.state.jobs


async def test_a_rerun_without_the_right_to_edit_gets_the_real_values(backend, page_client):
    failed = (await plant(backend))["run"][0]
    headers = await token_header(backend, "runner")
    answer = await page_client.client.post(f"/api/v1/runs/{failed}/rerun", json={}, headers=headers)
    shown = await answer.json()
    assert shown["environment"] == {"API_TOKEN": MASKED}
    assert backend.replica.state.run(shown["id"]).environment == GIVEN


def test_job_apply_refuses_a_masked_export(croncord, node, tmp_path):
    (tmp_path / "jobs.toml").write_text(f'name = "dump"\nscript = "mysqldump -p{MASKED}"\n')
    code, out, err = croncord("job", "apply", "-f", str(tmp_path / "jobs.toml"))
    assert code != 0
    assert "in place of a credential" in out + err
