"""The response of a webhook: all nodes, whole workflows, and statuses for pipelines."""

import asyncio
from urllib.parse import urlsplit

import pytest
from sample_services import ADMIN
from waiting import eventually

from croncord.domain.runs.outcome import group_outcome
from croncord.features.webhooks.results import Links, webhook_result


async def webhook(door, job=None, headers=None, **options):
    await door.office.job("deploy", **job or {})
    path = "/api/v1/jobs/deploy/addresses"
    answer = await door.ask("POST", path, json={"name": "ci"} | options, headers=headers)
    assert answer.status == 201, await answer.text()
    return urlsplit((await answer.json())["url"]).path


async def call(door, url, method="POST", **options):
    parts = urlsplit(url)
    answer = await door.ask(method, f"{parts.path}?{parts.query}", role=None, **options)
    return answer.status, await answer.json()


def active(door):
    return list(door.office.replica.state.open_runs.values())


async def finish(door, job, state="succeeded", node="n1"):
    (run,) = [it for it in active(door) if it.job == job and it.target in ("", node)]
    await door.office.launch(run.id, node=node)
    await door.office.finish(run.id, state, node=node)


async def test_every_node_job_ends_with_its_last_node_and_reports_the_worst(door):
    path = await webhook(door, {"target": {"every_node": True}})
    _, first = await call(door, path)
    waiting = asyncio.create_task(call(door, first["again"] + "?wait=600", "GET"))
    await finish(door, "deploy")
    status, reply = await call(door, first["again"], "GET")
    assert (status, reply["ended"], reply["state"]) == (202, False, "pending")
    await finish(door, "deploy", "failed", "n2")
    status, reply = await waiting
    assert (status, reply["state"], reply["exit_code"]) == (200, "failed", 1)
    assert (reply["run"], reply["summary"]) == (first["run"], "failed on 1 of 2 nodes")
    nodes = [(run["node"], run["state"], run["exit_code"]) for run in reply["runs"]]
    assert nodes == [("n1", "succeeded", 0), ("n2", "failed", 1)]


async def test_missing_record_of_a_node_is_no_success(door):
    _, reply = await call(door, await webhook(door, {"target": {"every_node": True}}))
    await finish(door, "deploy")
    state = door.office.replica.state
    group = group_outcome([state.run(reply["run"])])
    result = webhook_result(state, ADMIN, reply["run"], Links("", ""), group=group, workflow=None)
    assert (result.state, result.ended) == ("incomplete", True)


@pytest.mark.parametrize(("state", "expected"), [("succeeded", 200), ("failed", 424)])
async def test_require_success_gives_2xx_only_after_a_success(door, state, expected):
    path = await webhook(door)
    status, reply = await call(door, f"{path}?require_success=true")
    assert (status, reply["ended"]) == (504, False)
    await finish(door, "deploy", state)
    status, reply = await call(door, reply["again"], "GET")
    assert (status, reply["state"]) == (expected, state)


@pytest.mark.parametrize("state", ["succeeded", "failed"])
async def test_workflow_option_waits_for_downstream_jobs(door, state):
    path = await webhook(door)
    await door.office.job("smoke", after=[{"job": "deploy"}])
    await door.office.job("undo", after=[{"job": "deploy", "on": "failure"}])
    waiting = asyncio.create_task(call(door, f"{path}?workflow=true&wait=600"))
    await eventually(lambda: active(door))
    await finish(door, "deploy")
    await finish(door, "smoke", state)
    status, reply = await waiting
    assert (status, reply["state"], reply["ended"]) == (200, state, True)
    steps = {step["job"]: step["state"] for step in reply["steps"]}
    assert steps == {"deploy": "succeeded", "smoke": state, "undo": "not_needed"}
    assert (await call(door, reply["again"], "GET"))[1] == reply


async def test_workflow_with_a_skipped_step_is_no_success(door):
    path = await webhook(door)
    await door.office.job("smoke", after=[{"job": "deploy"}], paused=True)
    _, reply = await call(door, f"{path}?workflow=true&require_success=true")
    await finish(door, "deploy")
    status, reply = await call(door, reply["again"], "GET")
    assert (status, reply["state"]) == (424, "incomplete")


async def test_hidden_steps_count_but_are_not_named(door):
    fields = {"name": "web", "role": "viewer", "grants": [{"role": "operator", "tags": ["web"]}]}
    token = (await door.office.services.users.create_token(ADMIN, fields)).token
    path = await webhook(door, {"tags": ["web"]}, {"Authorization": f"Bearer {token}"})
    await door.office.job("payroll", after=[{"job": "deploy"}], tags=["hr"])
    await door.office.job("announce", after=[{"job": "payroll"}], tags=["web"])
    _, first = await call(door, f"{path}?workflow=true")
    await finish(door, "deploy")
    status, during = await call(door, first["again"], "GET")
    assert (status, during["state"]) == (202, "running")
    await finish(door, "payroll", "failed")
    _, last = await call(door, first["again"], "GET")
    assert last["state"] == "failed"
    assert [step["job"] for step in last["steps"]] == ["deploy", "announce"]
    assert "payroll" not in str([first, during, last])


@pytest.mark.parametrize(("options", "status"), [({}, 202), ({"respect_pauses": True}, 409)])
async def test_pause_stops_only_a_webhook_that_respects_it(door, options, status):
    path = await webhook(door, {"paused": True}, **options)
    assert (await call(door, path))[0] == status


async def test_request_that_a_pause_rejected_can_be_repeated_with_its_key(door):
    path = await webhook(door, {"paused": True}, respect_pauses=True)
    key = {"Idempotency-Key": "k" * 128}
    assert (await call(door, path, headers=key))[0] == 409
    await door.office.services.jobs.resume(ADMIN, "deploy")
    status, first = await call(door, path, headers=key)
    assert status == 202
    await door.office.services.jobs.pause(ADMIN, "deploy")
    assert (await call(door, path, headers=key))[1]["run"] == first["run"]


async def test_skipped_run_has_a_reason_and_a_summary(door):
    path = await webhook(door, respect_pauses=True)
    _, reply = await call(door, path)
    await door.office.services.jobs.pause(ADMIN, "deploy")
    status, reply = await call(door, reply["again"] + "?require_success=true", "GET")
    assert (status, reply["state"], reply["reason"]) == (424, "skipped", "paused")
    assert reply["summary"] == "skipped: the job was paused"
