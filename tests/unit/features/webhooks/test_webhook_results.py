"""The response of a webhook: all nodes, whole workflows, and statuses for pipelines."""

import asyncio
from urllib.parse import urlsplit

import pytest

from croncord.domain.runs.outcome import group_outcome
from croncord.features.webhooks.results import Links, webhook_result
from tests.support.backend.services import ADMIN
from tests.support.waiting import eventually


async def webhook(api, job=None, headers=None, **options):
    await api.backend.job("deploy", **job or {})
    path = "/api/v1/jobs/deploy/addresses"
    answer = await api.ask("POST", path, json={"name": "ci"} | options, headers=headers)
    assert answer.status == 201, await answer.text()
    return urlsplit((await answer.json())["url"]).path


async def call(api, url, method="POST", **options):
    parts = urlsplit(url)
    answer = await api.ask(method, f"{parts.path}?{parts.query}", role=None, **options)
    return answer.status, await answer.json()


def active(api):
    return list(api.backend.replica.state.open_runs.values())


async def finish(api, job, state="succeeded", node="n1"):
    (run,) = [it for it in active(api) if it.job == job and it.target in ("", node)]
    await api.backend.launch(run.id, node=node)
    await api.backend.finish(run.id, state, node=node)


async def test_every_node_job_ends_with_its_last_node_and_reports_the_worst(api):
    path = await webhook(api, {"target": {"every_node": True}})
    _, first = await call(api, path)
    waiting = asyncio.create_task(call(api, first["again"] + "?wait=600", "GET"))
    await finish(api, "deploy")
    status, reply = await call(api, first["again"], "GET")
    assert (status, reply["ended"], reply["state"]) == (202, False, "pending")
    await finish(api, "deploy", "failed", "n2")
    status, reply = await waiting
    assert (status, reply["state"], reply["exit_code"]) == (200, "failed", 1)
    assert (reply["run"], reply["summary"]) == (first["run"], "failed on 1 of 2 nodes")
    nodes = [(run["node"], run["state"], run["exit_code"]) for run in reply["runs"]]
    assert nodes == [("n1", "succeeded", 0), ("n2", "failed", 1)]


async def test_missing_record_of_a_node_is_no_success(api):
    _, reply = await call(api, await webhook(api, {"target": {"every_node": True}}))
    await finish(api, "deploy")
    state = api.backend.replica.state
    group = group_outcome([state.run(reply["run"])])
    result = webhook_result(state, ADMIN, reply["run"], Links("", ""), group=group, workflow=None)
    assert (result.state, result.ended) == ("incomplete", True)


@pytest.mark.parametrize(("state", "expected"), [("succeeded", 200), ("failed", 424)])
async def test_require_success_gives_2xx_only_after_a_success(api, state, expected):
    path = await webhook(api)
    status, reply = await call(api, f"{path}?require_success=true")
    assert (status, reply["ended"]) == (504, False)
    await finish(api, "deploy", state)
    status, reply = await call(api, reply["again"], "GET")
    assert (status, reply["state"]) == (expected, state)


@pytest.mark.parametrize("state", ["succeeded", "failed"])
async def test_workflow_option_waits_for_downstream_jobs(api, state):
    path = await webhook(api)
    await api.backend.job("smoke", after=[{"job": "deploy"}])
    await api.backend.job("undo", after=[{"job": "deploy", "on": "failure"}])
    waiting = asyncio.create_task(call(api, f"{path}?workflow=true&wait=600"))
    await eventually(lambda: active(api))
    await finish(api, "deploy")
    await finish(api, "smoke", state)
    status, reply = await waiting
    assert (status, reply["state"], reply["ended"]) == (200, state, True)
    steps = {step["job"]: step["state"] for step in reply["steps"]}
    assert steps == {"deploy": "succeeded", "smoke": state, "undo": "not_needed"}
    assert (await call(api, reply["again"], "GET"))[1] == reply


async def test_workflow_with_a_skipped_step_is_no_success(api):
    path = await webhook(api)
    await api.backend.job("smoke", after=[{"job": "deploy"}], paused=True)
    _, reply = await call(api, f"{path}?workflow=true&require_success=true")
    await finish(api, "deploy")
    status, reply = await call(api, reply["again"], "GET")
    assert (status, reply["state"]) == (424, "incomplete")


async def test_hidden_steps_count_but_are_not_named(api):
    fields = {"name": "web", "role": "viewer", "grants": [{"role": "operator", "tags": ["web"]}]}
    token = (await api.backend.services.users.create_token(ADMIN, fields)).token
    path = await webhook(api, {"tags": ["web"]}, {"Authorization": f"Bearer {token}"})
    await api.backend.job("payroll", after=[{"job": "deploy"}], tags=["hr"])
    await api.backend.job("announce", after=[{"job": "payroll"}], tags=["web"])
    _, first = await call(api, f"{path}?workflow=true")
    await finish(api, "deploy")
    status, during = await call(api, first["again"], "GET")
    assert (status, during["state"]) == (202, "running")
    await finish(api, "payroll", "failed")
    _, last = await call(api, first["again"], "GET")
    assert last["state"] == "failed"
    assert [step["job"] for step in last["steps"]] == ["deploy", "announce"]
    assert "payroll" not in str([first, during, last])


@pytest.mark.parametrize(("options", "status"), [({}, 202), ({"respect_pauses": True}, 409)])
async def test_pause_stops_only_a_webhook_that_respects_it(api, options, status):
    path = await webhook(api, {"paused": True}, **options)
    assert (await call(api, path))[0] == status


async def test_request_that_a_pause_rejected_can_be_repeated_with_its_key(api):
    path = await webhook(api, {"paused": True}, respect_pauses=True)
    key = {"Idempotency-Key": "k" * 128}
    assert (await call(api, path, headers=key))[0] == 409
    await api.backend.services.jobs.resume(ADMIN, "deploy")
    status, first = await call(api, path, headers=key)
    assert status == 202
    await api.backend.services.jobs.pause(ADMIN, "deploy")
    assert (await call(api, path, headers=key))[1]["run"] == first["run"]


async def test_held_and_dropped_runs_have_a_reason_and_a_summary(api):
    path = await webhook(api, respect_pauses=True)
    _, first = await call(api, path)
    await api.backend.services.jobs.pause(ADMIN, "deploy")
    _, reply = await call(api, first["again"], "GET")
    assert (reply["state"], reply["summary"]) == ("pending", "held: the job was paused")
    await api.backend.services.jobs.patch(ADMIN, "deploy", {"target": {"nodes": ["n1"]}})
    status, reply = await call(api, first["again"] + "?require_success=true", "GET")
    assert (status, reply["state"], reply["reason"]) == (424, "missed", "paused")
    assert reply["summary"] == "missed: the job was paused"
