"""Every route saves a script that cannot work, and warns about it."""

import json

import pytest

from croncord.client import Client
from croncord.features.imports.operations import ImportWish, JobImport
from croncord.features.web import PROTOCOL_ROUTES
from croncord.node.process.syntax_check import check_syntax
from tests.support.backend.services import ADMIN
from tests.support.web.api_client import api_client

BROKEN = "if true; then\n"
WARNING = "Script, line 1: syntax error: unexpected end of file"
PATH = "The variable PATH contains $PATH"


@pytest.fixture
def backend(backend):
    backend.check_syntax = check_syntax
    return backend


@pytest.fixture
def node(node):
    node.backend.check_syntax = check_syntax
    return node


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("POST", "", {"json": {"name": "new", "script": BROKEN}}),
        ("PUT", "/backup", {"json": {"script": BROKEN}}),
        ("PATCH", "/backup", {"json": {"script": BROKEN}}),
        ("PUT", "/backup/script", {"data": BROKEN.encode()}),
    ],
)
async def test_response_to_a_save_has_the_warning(api, method, path, body):
    await api.backend.job()
    job = await (await api.ask(method, f"/api/v1/jobs{path}", **body)).json()
    assert (job["script"], WARNING in job["warnings"][0]) == (BROKEN, True)
    fixed = await api.ask("PUT", f"/api/v1/jobs/{job['name']}", json=job | {"script": "true"})
    assert (fixed.status, "warnings" in await fixed.json()) == (200, False)


@pytest.mark.parametrize("dry_run", [True, False])
async def test_bulk_edit_warns(api, dry_run):
    await api.backend.job()
    patch = {"script": BROKEN, "environment": {"PATH": "$PATH:/opt/bin"}}
    body = {"jobs": [{"job": "backup"}], "patch": patch, "dry_run": dry_run}
    report = await (await api.ask("POST", "/api/v1/jobs:edit", json=body)).json()
    script, variable = report["items"][0]["warnings"]
    assert script.startswith(WARNING)
    assert variable.startswith(PATH)


async def test_saved_form_leads_to_a_page_with_the_warning(page_client):
    await page_client.sign_in()
    saved = await page_client.post("/jobs/new", name="a", script=BROKEN, schedule="@manual")
    assert WARNING in await page_client.text(saved.headers["Location"])


async def test_import_page_warns(backend):
    wish = ImportWish(text="PATH=$PATH:/opt/bin\n0 3 * * * echo 'a\n", kind="crontab")
    [item] = [
        it
        for it in (await backend.imports.import_jobs(ADMIN, JobImport(body=wish))).items
        if it.job
    ]
    assert (item.done, "Script, line" in str(item.notes), PATH in str(item.notes)) == (True,) * 3


async def test_mcp_tools_warn(backend):
    await backend.job(script=BROKEN)
    jobs = [{"name": "a", "script": BROKEN}]
    async with api_client(backend, extra_routes=PROTOCOL_ROUTES) as api:
        for name, arguments in (("get_job", {"job": "backup"}), ("plan_jobs", {"jobs": jobs})):
            params = {"name": name, "arguments": arguments}
            call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
            assert WARNING in await (await api.ask("POST", "/mcp", json=call)).text()


@pytest.mark.heavy
def test_commands_warn(croncord, node, tmp_path):
    script, jobs, crontab = (tmp_path / it for it in ("a.sh", "jobs.json", "crontab"))
    script.write_text(BROKEN)
    jobs.write_text(json.dumps({"jobs": [{"name": "b", "script": BROKEN}]}))
    crontab.write_text("0 3 * * * echo 'a\n")
    for command in (
        f"create a --script {script}",
        "edit a --owner ops",
        "show a",
        f"plan -f {jobs}",
        f"apply -f {jobs}",
    ):
        status, _, err = croncord("job", *command.split())
        assert (status, WARNING in err) == (0, True), command
    assert "Script, line" in croncord("import", "cron", str(crontab), "--any-node")[2]


def test_dry_run_with_a_read_only_token_warns(croncord, node, tmp_path, monkeypatch):
    monkeypatch.setenv("CRONCORD_TOKEN", node.do(node.backend.add_token("viewer")))
    jobs = tmp_path / "jobs.json"
    jobs.write_text(json.dumps({"jobs": [{"name": "b", "script": BROKEN}]}))
    assert WARNING in croncord("job", "apply", "--dry-run", "-f", str(jobs))[2]


def test_python_client_returns_and_logs_the_warning(node, caplog):
    job = Client().jobs.put({"name": "a", "script": BROKEN})
    Client().jobs.apply([{"name": "b", "script": BROKEN}])
    logged = [it.getMessage() for it in caplog.records if it.name == "croncord.client"]
    assert WARNING in job.warnings[0]
    assert logged == [f"job {name}: {job.warnings[0]}" for name in "ab"]
