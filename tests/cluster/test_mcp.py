"""The MCP server of real nodes, through the official SDK's client and as raw messages."""

import asyncio
import json
import os
import subprocess
import sys
from contextlib import asynccontextmanager

import aiohttp
import httpx2
import mcp
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from jsonschema import Draft202012Validator
from mcp.client.streamable_http import streamable_http_client

from croncord.features.mcp.protocol import CAPABILITIES_KEY, VERSION_KEY
from tests.support.nodes.fleet import TOKEN, free_ports, wait_for

pytestmark = pytest.mark.cluster

READ = {
    "cluster_status",
    "list_problems",
    "list_failures",
    "list_jobs",
    "get_job",
    "why",
    "list_runs",
    "get_run",
    "read_output",
    "search_output",
    "preview_schedule",
}
RUN = {"run_job", "kill_run", "pause_job", "resume_job"}
BRIDGE = ["-m", "croncord", "mcp"]


@pytest.fixture(scope="module")
def node(fleet):
    return fleet.followers()[0]


@pytest.fixture(scope="module")
def failed(node):
    """A run of team-b that failed twice."""
    node.change(
        "PUT", "/api/v1/secrets/DB_PASSWORD", {"value": "correct-horse", "tags": ["team-b"]}
    )
    script = 'echo "try $CRONCORD_ATTEMPT $DB_PASSWORD"; echo "disk full" >&2; exit 3'
    retries = {"count": 1, "delay_seconds": 1}
    return finished(
        node, "payroll", script, tags=["team-b"], secrets=["DB_PASSWORD"], retries=retries
    )


def finished(node, name, script, **fields):
    node.post("/api/v1/jobs", {"name": name, "script": script, **fields})
    return node.fleet.wait_run(node.post(f"/api/v1/jobs/{name}/run")["id"])


def token(node, name, **fields):
    return node.post("/api/v1/tokens", {"name": name, **fields})["token"]


@asynccontextmanager
async def over_http(url, token=TOKEN, mode="auto"):
    headers = {"Authorization": f"Bearer {token}"}
    async with (
        httpx2.AsyncClient(headers=headers, trust_env=False, timeout=60) as http,
        mcp.Client(streamable_http_client(f"{url}/mcp", http_client=http), mode=mode) as client,
    ):
        yield client


def over_stdio(url, mode="auto"):
    env = {**os.environ, "CRONCORD_URL": url, "CRONCORD_TOKEN": TOKEN}
    return mcp.Client(
        mcp.StdioServerParameters(command=sys.executable, args=BRIDGE, env=env), mode=mode
    )


async def call(client, tool, *, fails=False, **arguments):
    result = await client.call_tool(tool, arguments)
    assert result.is_error == fails, result.content
    return json.loads(result.content[0].text)


def rpc(method, number=1, **params):
    return {"jsonrpc": "2.0", "id": number, "method": method, "params": params}


def bridge(url, *messages, **env):
    env = {**os.environ, "CRONCORD_URL": url, "CRONCORD_TOKEN": TOKEN, **env}
    lines = "\n".join(map(json.dumps, messages))
    done = subprocess.run(
        [sys.executable, *BRIDGE], input=lines, env=env, capture_output=True, text=True, check=False
    )
    answers = map(json.loads, done.stdout.splitlines())
    return done, {"batch" if isinstance(it, list) else it.get("id"): it for it in answers}


@pytest.mark.parametrize("connect", [over_http, over_stdio])
@pytest.mark.parametrize(("mode", "version"), [("auto", "2026-07-28"), ("legacy", "2025-11-25")])
async def test_client_finds_why_a_script_failed(node, failed, connect, mode, version):
    async with connect(node.url, mode=mode) as client:
        assert client.protocol_version == version
        tools = (await client.list_tools()).tools
        assert {it.name for it in tools} == READ | RUN | {"plan_jobs"}
        for tool in tools:
            Draft202012Validator.check_schema(tool.input_schema)
            assert tool.annotations.read_only_hint == (tool.name not in RUN)
        assert (await call(client, "cluster_status"))["troubled_jobs"][0]["job"] == "payroll"
        assert "exit 3" in (await call(client, "get_job", job="payroll"))["script"]
        assert (await call(client, "why", job="payroll"))["summary"]
        (run,) = (await call(client, "list_runs", state=["failed"], since="2020-01-01T00:00:00Z"))[
            "runs"
        ]
        details = await call(client, "get_run", run=run["id"])
        assert run["untrusted_error"] == details["untrusted_error"] == "disk full"
        assert details["earlier_attempts"][0]["untrusted_error"] == "disk full"
        assert (details["exit_code"], details["attempt"]) == (3, 2)
        assert "correct-horse" not in str(details)
        errors = await call(client, "read_output", run=run["id"], stream="stderr")
        assert errors["untrusted_output"] == "disk full\n"
        first = await call(client, "read_output", run=run["id"], stream="stdout", attempt=1)
        assert first["untrusted_output"] == "try 1 ***\n"
        preview = await call(
            client, "preview_schedule", expr="@daily", after="2027-01-01T12:00:00Z"
        )
        assert preview["times"][0].startswith("2027-01-02T00:00")


@pytest.mark.parametrize(
    ("role", "scope", "more"),
    [
        ("viewer", "read", set()),
        ("admin", "read", set()),
        ("operator", "run", RUN),
        ("operator", "plan", {"plan_jobs"}),
    ],
)
async def test_tools_follow_the_token(node, failed, role, scope, more):
    async with over_http(node.url, token(node, role + scope, role=role, scopes=[scope])) as client:
        assert {it.name for it in (await client.list_tools()).tools} == READ | more
        if scope != "run":
            assert (
                "run scope" in (await call(client, "pause_job", job="payroll", fails=True))["error"]
            )


async def test_team_sees_nothing_of_another(node, failed):
    finished(node, "shop", "echo disk fine", tags=["team-a"])
    grants = [{"role": "operator", "tags": ["team-a"], "run_as": ["*"]}]
    async with over_http(node.url, token(node, "team-a", grants=grants)) as client:
        seen = [await call(client, it) for it in ("cluster_status", "list_jobs", "list_runs")]
        seen.append(await call(client, "search_output", q="disk"))
        seen.append(await call(client, "list_failures"))
        seen.append(await call(client, "list_problems"))
        assert seen[4]["total"] == seen[5]["total"] == 0
        assert (
            seen[0]["jobs"]
            == seen[1]["total"]
            == len(seen[2]["runs"])
            == seen[3]["runs_searched"]
            == 1
        )
        for hidden in ("payroll", "team-b", "disk full", failed["id"], failed["job_id"]):
            assert hidden not in str(seen)

        async def answers(job, run):
            calls = [
                (it, {"job": job})
                for it in ("get_job", "why", "list_runs", "pause_job", "resume_job")
            ]
            calls += [(it, {"run": run}) for it in ("get_run", "read_output", "kill_run")]
            downstream = {
                "name": "x",
                "script": "true",
                "tags": ["team-a"],
                "after": [{"job": job}],
            }
            calls += [
                ("run_job", {"job": job, "key": "k"}),
                ("search_output", {"q": "disk", "job": job}),
                ("search_output", {"q": "disk", "run": run}),
                ("plan_jobs", {"delete": [job]}),
                ("plan_jobs", {"jobs": [downstream]}),
            ]
            texts = [(await client.call_tool(*it)).content[0].text for it in calls]
            return [it.replace(job, "JOB").replace(run, "RUN") for it in texts]

        unknown = failed["id"][:-6] + "000000"
        assert await answers("payroll", failed["id"]) == await answers("payrolx", unknown)
        plan = await call(
            client, "plan_jobs", jobs=[{"name": "payroll", "script": "true", "tags": ["team-a"]}]
        )
        assert not plan["can_apply"]
        assert not any(it in str(plan) for it in ("team-b", "disk full", failed["job_id"]))


async def test_plan_of_an_edit_saves_nothing(node, failed):
    async with over_http(node.url) as client:
        job = await call(client, "get_job", job="payroll")
        plan = await call(
            client, "plan_jobs", jobs=[job["definition"] | {"script": job["script"], "nice": 5}]
        )
    assert plan["items"][0]["differences"] == [{"field": "nice", "before": 0, "after": 5}]
    assert node.get("/api/v1/jobs/payroll")["version"] == 1


async def test_long_definition_is_complete_or_refused_by_a_plan(node):
    items = [f"item-{n}" for n in range(150)]
    environment = {f"V{n}": "v" * 4001 for n in range(15)}
    node.post("/api/v1/jobs", {"name": "many", "script": "true", "for_each": items})
    huge = {"for_each": [it * 9 for it in items], "environment": environment}
    node.post("/api/v1/jobs", {"name": "huge", "script": "true", **huge})
    async with over_http(node.url) as client:
        many, huge = [
            (await call(client, "get_job", job=it))["definition"] | {"script": "true"}
            for it in ("many", "huge")
        ]
        assert many["for_each"]["items"] == items
        assert (await call(client, "plan_jobs", jobs=[many]))["items"][0]["change"] == "unchanged"
        error = (await call(client, "plan_jobs", jobs=[huge], fails=True))["error"]
    assert "jobs.for_each: has a note" in error
    assert "jobs.environment: has a note" in error


@pytest.mark.parametrize(
    ("tool", "more"), [("list_runs", {}), ("list_failures", {}), ("search_output", {"q": "zzz"})]
)
async def test_filter_that_selects_no_job_is_an_error(node, failed, tool, more):
    node.change("PUT", "/api/v1/jobs/idle", {"script": "true", "tags": ["quiet"]})
    async with over_http(node.url) as client:
        refusal = await call(client, tool, job="payrol", fails=True, **more)
        assert refusal == {"error": "job 'payrol' not found", "hint": "Did you mean payroll?"}
        assert "team-bb" in (await call(client, tool, tag=["team-bb"], fails=True, **more))["error"]
        assert [] in (await call(client, tool, job="idle", tag=["quiet"], **more)).values()


async def test_runs_of_a_deleted_job_are_listed(node):
    run = finished(node, "gone", "true")
    node.change("DELETE", "/api/v1/jobs/gone")
    async with over_http(node.url) as client:
        assert (await call(client, "list_runs", job="gone"))["runs"][0]["id"] == run["id"]


async def test_arguments_are_read_as_a_model_means_them(node):
    parameters = [{"name": "RATE", "kind": "number"}, {"name": "REGION", "default": "eu"}]
    node.post("/api/v1/jobs", {"name": "rate", "script": "true", "parameters": parameters})
    async with over_http(node.url) as client:
        values = {"RATE": 0.5, "REGION": None}
        run = await call(client, "run_job", job="rate", key="k", parameters=values)
        assert run["environment"] == {"RATE": "0.5", "REGION": "eu"}
        page = await call(client, "list_jobs", q=None, tag=None, cursor=None, limit=1.0)
        assert len(page["jobs"]) == 1
        assert (await call(client, "get_job", job=None, fails=True))["error"] == "job: is required"
        assert (
            "inputSchema" in (await call(client, "list_runs", state="failed", fails=True))["hint"]
        )
        assert (await call(client, "get_run", run="nope", fails=True))["hint"]


async def start(node, secret, key):
    """Return the ID of the run, and whether it is marked as a repetition."""
    async with over_http(node.url, secret) as client:
        run = await call(client, "run_job", job="keyed", key=key)
    return run["id"], "repeated" in run


async def test_each_token_has_its_own_keys(fleet, node):
    node.post("/api/v1/jobs", {"name": "keyed", "script": "true", "overlap": "allow"})
    tokens = [token(node, name, role="operator") for name in ("first", "second")]
    started = [await start(node, it, "run-1") for it in tokens]
    through_api = node.post("/api/v1/jobs/keyed/run", {"idempotency_key": "run-1"})
    assert len({through_api["id"], *(run for run, _ in started)}) == 3
    assert [is_repeated for _, is_repeated in started] == [False, False]
    repeated = [await start(fleet.leader(), it, "run-1") for it in tokens]
    assert repeated == [(run, True) for run, _ in started]


async def test_run_starts_once_and_waits_for_approval(fleet, node):
    parameters = [{"name": "REGION"}, {"name": "PIN", "kind": "secret"}]
    node.post(
        "/api/v1/jobs",
        {"name": "deploy", "script": "true", "approver": "operator", "parameters": parameters},
    )
    secret = token(node, "assistant", role="operator", scopes=["run"])
    async with (
        over_http(node.url, secret) as client,
        over_http(fleet.leader().url, secret) as other,
    ):
        assert "key" in (await call(client, "run_job", job="deploy", fails=True))["error"]
        start = {"job": "deploy", "key": "k"}
        for field, name in (("environment", "A"), ("parameters", "PATH"), ("parameters", "PIN")):
            refusal = await call(
                client, "run_job", fails=True, **start, **{field: {name: "12345678"}}
            )
            assert refusal["error"].startswith(field)
        runs = await asyncio.gather(
            *(call(it, "run_job", **start, parameters={"REGION": "eu"}) for it in (client, other))
        )
        (run,) = node.get("/api/v1/runs?job=deploy")["items"]
        assert [it["id"] for it in runs] == [run["id"]] * 2
        assert (run["state"], run["approval"]["by"], run["environment"]["REGION"]) == (
            "pending",
            "",
            "eu",
        )
        await call(client, "kill_run", run=run["id"])
        assert (await call(client, "get_run", run=run["id"], wait=15))["state"] == "skipped"
        assert (await call(client, "pause_job", job="deploy"))["paused"]
        assert not (await call(client, "resume_job", job="deploy"))["paused"]
    wait_for(
        lambda: sum(it["by"] == "token:assistant" for it in node.get("/api/v1/audit")["items"]) >= 4
    )


async def test_long_output_and_scripts_are_paged(node):
    script = "seq -f '€€€€%g' 30000\n#" + "x" * 9000 + "\n"
    environment = {f"V{n}": "v" * 4500 for n in range(3)}
    run = finished(node, "long", script, environment=environment)["id"]
    expected = "".join(f"€€€€{n}\n" for n in range(1, 30001))
    async with over_http(node.url) as client:
        tail = await call(client, "read_output", run=run)
        assert 16381 <= len(tail["untrusted_output"].encode()) <= 16384
        before = await call(client, "read_output", run=run, offset=tail["previous_offset"])
        assert expected.endswith(before["untrusted_output"] + tail["untrusted_output"])
        text, page = "", {"next_offset": 0}
        while "next_offset" in page:
            page = await call(client, "read_output", run=run, offset=page["next_offset"])
            text += page["untrusted_output"]
        assert text == expected
        (match,) = (await call(client, "search_output", q="€25000"))["matches"]
        page = await call(client, "read_output", run=run, offset=match["offset"], limit=18)
        assert page["untrusted_output"] == "€€€€25000\n"
        job = await call(client, "get_job", job="long")
        rest = await call(client, "get_job", job="long", script_offset=job["next_script_offset"])
        assert job["script"] + rest["script"] == script
        assert job["definition"]["environment"] == environment


async def test_pages_show_terminal_output_and_cut_no_escape_sequence(node):
    script = r"printf '\r%d%%' $(seq 100); echo; printf '\033[38;5;9m€%d\033[0m\n' 1 2 3; false"
    run = finished(node, "colors", script)["id"]
    async with over_http(node.url) as client:
        whole = await call(client, "read_output", run=run)
        assert whole["untrusted_output"] == "100%\n€1\n€2\n€3\n"
        assert "€1\n€2\n€3" in (await call(client, "get_run", run=run))["untrusted_excerpt"]
        (match,) = (await call(client, "search_output", q="€1", run=run))["matches"]
        assert match["untrusted_text"] == "€1"
        text, page = "", {"next_offset": match["offset"] + 2}
        while "next_offset" in page:
            page = await call(client, "read_output", run=run, offset=page["next_offset"], limit=5)
            text += page["untrusted_output"]
        assert text == "€1\n€2\n€3\n"


async def test_binary_output_fits_in_a_result(node):
    run = finished(node, "binary", "head -c 50000 /dev/zero")["id"]
    async with over_http(node.url) as client:
        assert (await call(client, "read_output", run=run))["untrusted_output"] == "\ufffd" * 16384


def test_bad_messages_get_json_rpc_errors(node):
    meta = {VERSION_KEY: "2026-07-28", CAPABILITIES_KEY: {}}

    def error(body, method=None):
        headers = {"Content-Type": "application/json"}
        if method:
            headers |= {
                "MCP-Protocol-Version": "2026-07-28",
                "Mcp-Method": method,
                "Mcp-Name": "why",
            }
        answer = node.call("POST", "/mcp", body, **headers)
        return answer.status, json.loads(answer.body)["error"]["code"]

    for body in (b"{", b'"\xff"', b"[" * 100_000):
        assert error(body) == (400, -32700)
    for body in ([], [rpc("ping")] * 51, {"id": 1}, rpc("ping", None), rpc("ping", True)):
        assert error(body) == (400, -32600)
    assert error(rpc("nope")) == (200, -32601)
    assert error(rpc("nope", _meta=meta), "nope") == (404, -32601)
    assert error(rpc("tools/call", name="nope")) == (200, -32602)
    assert error(rpc("tools/call", name="why", arguments=[])) == (200, -32602)
    assert error(rpc("tools/list"), "tools/list") == (400, -32602)
    assert error(rpc("tools/list", _meta=meta), "ping") == (400, -32020)
    assert error(rpc("tools/call", name="run_job", _meta=meta), "tools/call") == (400, -32020)
    assert error(rpc("tools/list", _meta=meta | {VERSION_KEY: "2099-01-01"})) == (400, -32022)


def test_unknown_revision_gets_the_supported_ones(node):
    for body in (rpc("tools/list"), [rpc("tools/list")]):
        answer = node.call("POST", "/mcp", body, MCP_Protocol_Version="2024-11-05")
        error = answer.json()["error"]
        assert (answer.status, error["code"]) == (400, -32022)
        assert error["data"] == {
            "supported": ["2026-07-28", "2025-11-25", "2025-06-18", "2025-03-26"],
            "requested": "2024-11-05",
        }


def test_error_for_an_unreadable_message_has_no_id(node):
    answer = node.call("POST", "/mcp", b"{", Content_Type="application/json")
    assert answer.json().keys() == {"jsonrpc", "error"}


NOTIFICATION = {"jsonrpc": "2.0", "method": "notifications/initialized", "params": None}


@pytest.mark.parametrize("transport", ["http", "stdio"])
def test_batch_gets_a_response_for_each_request(node, transport):
    batch = [rpc("ping", 1) | {"params": None}, NOTIFICATION, rpc("nope", 2), 7]
    batch += [rpc("initialize", 3), rpc("tools/call", 4, name="list_jobs")]
    if transport == "http":
        responses = node.post("/mcp", batch)
        assert node.post("/mcp", [NOTIFICATION], expect=[202]) is None
    else:
        done, answers = bridge(node.url, batch, [NOTIFICATION])
        assert (done.stdout.count("\n"), done.stderr) == (1, "")
        responses = answers["batch"]
    codes = {it.get("id"): it.get("error", {}).get("code") for it in responses}
    assert codes == {1: None, 2: -32601, None: -32600, 3: -32600, 4: None}


@pytest.mark.parametrize("version", ["2025-06-18", "2026-07-28"])
def test_later_revisions_have_no_batches(node, version):
    answer = node.call("POST", "/mcp", [rpc("ping")], MCP_Protocol_Version=version)
    assert (answer.status, answer.json()["error"]["code"]) == (400, -32600)


def test_cancelled_request_is_left_out_of_its_batch(node):
    cancel = NOTIFICATION | {"method": "notifications/cancelled", "params": {"requestId": 1}}
    _, answers = bridge(node.url, [rpc("ping", 1), rpc("ping", 2), cancel])
    assert [it["id"] for it in answers["batch"]] == [2]


async def test_only_same_origin_posts_with_a_token_are_served(node):
    assert node.call("GET", "/mcp").status == 405
    assert node.call("POST", "/mcp", rpc("ping"), Origin="http://localhost:1").status == 403
    user = {"name": "ada", "password": "long enough"}
    node.post("/api/v1/users", user)
    async with aiohttp.ClientSession(node.url, cookie_jar=aiohttp.CookieJar(unsafe=True)) as http:
        assert (await http.post("/mcp", json=rpc("ping"))).status == 401
        page = await (await http.post("/login", data=user)).text()
        csrf = page.split('name="csrf_token" value="')[1].split('"')[0]
        answer = await http.post("/mcp", json=rpc("ping"), headers={"X-CSRF-Token": csrf})
        assert (answer.status, (await answer.json())["detail"]) == (
            401,
            "MCP requires an API token",
        )


def test_bridge_fails_over_with_concurrent_and_large_messages(node):
    calls = [rpc("tools/call", n, name="list_jobs") for n in range(40)]
    large = [rpc("ping", "large", pad="x" * 2**20), rpc("ping", "huge", pad="x" * 2**21)]
    done, answers = bridge(f"http://127.0.0.1:{free_ports(1)[0]},{node.url}", [], *large, *calls)
    assert (done.returncode, done.stderr) == (0, "")
    assert not any(answers[n]["result"]["isError"] for n in range(40))
    assert answers["large"]["result"] == {}
    assert answers["huge"]["error"]["code"] == answers[None]["error"]["code"] == -32600


async def test_bridge_skips_nodes_without_mcp(node):
    async with TestServer(web.Application()) as server:
        old = str(server.make_url(""))
        _, alone = await asyncio.to_thread(bridge, old, rpc("ping"))
        _, mixed = await asyncio.to_thread(bridge, f"{old},{node.url}", rpc("ping"))
    assert "Upgrade the cluster" in alone[1]["error"]["message"]
    assert mixed[1]["result"] == {}


def test_bridge_answers_when_the_cluster_is_down():
    _, answers = bridge(
        f"http://127.0.0.1:{free_ports(1)[0]}", rpc("tools/list"), rpc("tools/call", 2, name="why")
    )
    assert "cannot reach any node" in answers[1]["error"]["message"]
    assert answers[2]["result"]["isError"]


def test_bridge_never_uses_the_admin_token(node, tmp_path):
    (tmp_path / "admin.token").write_text(TOKEN)
    done, _ = bridge(node.url, rpc("ping"), CRONCORD_TOKEN="", CRONCORD_DATA_DIR=str(tmp_path))
    assert (done.returncode, done.stdout) == (2, "")
    assert "requires an API token" in done.stderr


async def test_a_failing_job_is_an_open_problem(node, failed):
    async with over_http(node.url) as client:
        (problem,) = (await call(client, "list_problems", job="payroll"))["problems"]
    assert (problem["kind"], problem["name"]) == ("failure", "payroll")
