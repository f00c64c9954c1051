"""The published interface is that of the code."""

import re

import aiohttp
import msgspec
import pytest

from croncord.features.web import ENDPOINTS
from croncord.web.api.openapi import describe

DOCUMENT = describe(ENDPOINTS)


def refs(value):
    if isinstance(value, dict):
        for key, item in value.items():
            if key == "$ref":
                yield item
            else:
                yield from refs(item)
    elif isinstance(value, list):
        for item in value:
            yield from refs(item)


async def test_it_is_served(api):
    served = await api.get("/api/v1/openapi.json", role="viewer")
    assert served == msgspec.json.decode(msgspec.json.encode(DOCUMENT))


def test_every_endpoint_is_in_it():
    assert {
        (method.upper(), path) for path, methods in DOCUMENT["paths"].items() for method in methods
    } == {(e.method, e.path) for e in ENDPOINTS}


def test_every_reference_leads_somewhere():
    names = {ref.rpartition("/")[2] for ref in refs(DOCUMENT)}
    assert names <= set(DOCUMENT["components"]["schemas"])
    assert {"JobSpec", "JobAnswer", "RunView", "NodeView", "Problem"} <= names


def test_operation_ids_are_unique():
    ids = [o["operationId"] for methods in DOCUMENT["paths"].values() for o in methods.values()]
    assert len(set(ids)) == len(ids)


def test_path_parameters_are_described():
    for path, methods in DOCUMENT["paths"].items():
        for operation in methods.values():
            told = {p["name"] for p in operation["parameters"] if p["in"] == "path"}
            assert told == set(re.findall(r"{(\w+)}", path))


RUN = DOCUMENT["paths"]["/api/v1/jobs/{job}/run"]["post"]
START = DOCUMENT["paths"]["/api/v1/start/{job_id}/{key}"]["post"]


def headers_of(operation):
    return [it["name"] for it in operation["parameters"] if it["in"] == "header"]


def test_writes_describe_the_idempotency_key():
    jobs = DOCUMENT["paths"]["/api/v1/jobs"]
    assert [headers_of(it) for it in (RUN, START, jobs["post"])] == [["Idempotency-Key"]] * 3
    assert headers_of(jobs["get"]) == []


async def test_the_described_bodies_carry_values_and_files(api):
    parameters = [{"name": "VERSION", "default": "1"}, {"name": "REPORT", "kind": "file"}]
    await api.backend.job(parameters=parameters, overlap="allow")
    created = await api.ask("POST", "/api/v1/jobs/backup/addresses", json={"name": "ci"})
    webhook = "/api/" + (await created.json())["url"].partition("/api/")[2]
    encoding = RUN["requestBody"]["content"]["multipart/form-data"]["encoding"]
    ((json_part, about),) = encoding.items()
    for path, name, value, media in (
        (
            "/api/v1/jobs/backup/run",
            json_part,
            '{"parameters": {"VERSION": "2"}}',
            about["contentType"],
        ),
        (webhook, "VERSION", "2", None),
    ):
        form = aiohttp.FormData()
        form.add_field(name, value, content_type=media)
        form.add_field("REPORT", b"a,b\n", filename="report.csv")
        assert (await api.ask("POST", path, data=form)).status == 202
    assert (await api.ask("POST", webhook, data=b"a,b\n")).status == 202
    runs = api.backend.replica.state.open_runs.values()
    assert sorted(run.environment["VERSION"] for run in runs) == ["1", "2", "2"]
    assert all("REPORT" in run.given.names for run in runs)
    assert START["requestBody"]["content"].keys() == {
        "application/json",
        "multipart/form-data",
        "application/x-www-form-urlencoded",
        "application/octet-stream",
    }


def contents():
    for path, methods in DOCUMENT["paths"].items():
        for method, operation in methods.items():
            for told in (operation.get("requestBody", {}), *operation["responses"].values()):
                for media, content in told.get("content", {}).items():
                    yield f"{method} {path}", media, content


def test_every_body_has_a_media_type_and_a_schema():
    """Generated clients leave out the call, or what it answers, otherwise."""
    assert [each for each in contents() if "*" in each[1] or not each[2].get("schema")] == []


def parts_of_patch(schema):
    """Yield the schema and those of its fields, and of theirs; lists are replaced as a whole."""
    yield schema
    for part in (*schema.get("properties", {}).values(), *schema.get("anyOf", ())):
        yield from parts_of_patch(part)


def test_a_generated_client_patches_only_what_it_was_given():
    for path, methods in DOCUMENT["paths"].items():
        if "patch" in methods:
            content = methods["patch"]["requestBody"]["content"]["application/merge-patch+json"]
            name = content["schema"]["$ref"].rpartition("/")[2]
            for part in parts_of_patch(DOCUMENT["components"]["schemas"][name]):
                assert not part.get("required"), (path, part)
                assert not part.get("default"), (path, part)


def test_a_schedule_is_one_expression_or_a_list():
    kinds = DOCUMENT["components"]["schemas"]["JobSpec"]["properties"]["schedule"]["oneOf"]
    assert [kind["type"] for kind in kinds] == ["string", "array"]


@pytest.mark.parametrize("name", ["JobAnswer", "RunWithOutcome", "NodeView"])
async def test_answers_have_exactly_the_fields_that_are_published(api, name):
    await api.backend.job()
    run_id = await api.backend.ran()
    job = await api.get("/api/v1/jobs/backup")
    fields = {
        "RunWithOutcome": await api.get(f"/api/v1/runs/{run_id}"),
        "NodeView": await api.get("/api/v1/nodes/n1"),
        "JobAnswer": job,
    }[name]
    schema = DOCUMENT["components"]["schemas"][name]
    newer = {"after_mode", "origin", "parameters", "approver", "must_end_by", "approve_in_workflow"}
    newer |= {"exit_codes", "business_days", "day_starts_at", "for_each", "rollout"}
    newer |= {"wait_for", "wait_until", "wait_expired", "managed_by", "container", "recovery"}
    newer |= {"pause_note", "paused_until", "mute", "problems"}
    newer |= {"heartbeat", "ping_grace_seconds", "next_ping", "run_like"}
    newer |= {"autonomous", "unconfirmed_nodes", "unreported_runs", "fail_on_text", "warn_on_text"}
    unset = newer | {"warnings", "schedule_summary"} if name == "JobAnswer" else set()
    assert set(fields) == set(schema["properties"]) - unset
    assert unset.isdisjoint(schema["required"])


async def test_sparse_fields_are_returned_only_if_they_are_set(api):
    await api.backend.job()
    job = await api.get("/api/v1/jobs/backup")
    assert "origin" not in job
    assert "on_boot" not in job["target"]
    assert "failures" not in job["retention"]
    await api.backend.job(name="boots", target={"on_boot": True})
    assert (await api.get("/api/v1/jobs/boots"))["target"]["on_boot"] is True
