"""Imports leave out rejected entries, and apply the others as one change or not at all."""

import html
import json
import re

import pytest
from msgspec.structs import replace

from croncord.features.imports.cli_plan import ImportPlan
from croncord.features.imports.operations import ImportWish, JobImport
from croncord.state.cluster.nodes import PutNode
from tests.support.backend.managed_source import SampleSource, job
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import open_pages

KINDS = ["crontab", "systemd", "cronicle", "dkron"]


def text_of(kind, names, hour):
    """Return the input that defines the daily jobs `x-NAME`."""
    if kind == "crontab":
        return "".join(f"0 {hour} * * * /opt/{it}.sh\n" for it in names)
    if kind == "systemd":
        return "".join(
            f"# /etc/systemd/system/x-{it}.timer\n[Timer]\nOnCalendar={hour}:00\n\n"
            f"# /etc/systemd/system/x-{it}.service\n[Service]\nExecStart=/opt/{it}.sh\n\n"
            for it in names
        )
    if kind == "cronicle":
        event = {"enabled": 1, "plugin": "shellplug", "params": {"script": "#!/bin/sh\ntrue"}}
        event["timing"] = {"hours": [hour], "minutes": [0]}
        return json.dumps({"rows": [event | {"id": it, "title": f"x-{it}"} for it in names]})
    if kind == "dkron":
        shell = {"executor": "shell", "executor_config": {"command": "true"}}
        return json.dumps(
            [shell | {"name": f"x-{it}", "schedule": f"0 0 {hour} * * *"} for it in names]
        )
    return json.dumps([job(f"x-{it}", schedule=f"0 {hour} * * *") for it in names])


@pytest.fixture
def run_import(croncord, tmp_path):
    def run(kind, names, hour, *options):
        (tmp_path / "x").write_text(text_of(kind, names, hour))
        command = ("import", "cron") if kind == "crontab" else ("import", kind)
        return croncord(*command, str(tmp_path / "x"), "--tz", "UTC", *options)

    return run


async def imported(backend, text, **options):
    request = JobImport(body=ImportWish(text=text, file="x", **options))
    return {
        it.job or it.source: it for it in (await backend.imports.import_jobs(ADMIN, request)).items
    }


def versions(backend):
    return {it.name: it.version for it in backend.replica.state.jobs.values()}


def with_docker_run(kind, hour):
    command = "/usr/bin/docker run --rm registry.example.com/a"
    return re.sub(r"/opt/a\.sh|true", command, text_of(kind, "a", hour))


def edit(backend, name):
    return backend.services.jobs.patch(ADMIN, name, {"tags": ["edited"]})


@pytest.mark.heavy
@pytest.mark.parametrize("before", ["make", "apply"])
@pytest.mark.parametrize("kind", KINDS)
def test_concurrent_edit_stops_the_whole_command(run_import, node, monkeypatch, kind, before):
    run_import(kind, "ab", 1)
    step = getattr(ImportPlan, before)

    async def after_edit(*args, **options):
        node.do(edit(node.backend, "x-b"))
        return await step(*args, **options)

    with monkeypatch.context() as patch:
        patch.setattr(ImportPlan, before, after_edit)
        status, out, _ = run_import(kind, "abc", 2, "--paused")
    assert (status, versions(node.backend)) == (1, {"x-a": 1, "x-b": 2})
    assert out.count("nothing was imported") == 3
    assert not re.search("systemctl|The jobs are paused", out)
    assert run_import(kind, "abc", 2)[0] == 0
    assert versions(node.backend) == {"x-a": 2, "x-b": 3, "x-c": 1}


@pytest.mark.parametrize("kind", [*KINDS, "json"])
async def test_concurrent_edit_stops_the_whole_request(backend, monkeypatch, kind):
    await imported(backend, text_of(kind, "ab", 1))
    apply = backend.services.plans.apply

    async def after_edit(*args):
        await edit(backend, "x-b")
        return await apply(*args)

    monkeypatch.setattr(backend.services.plans, "apply", after_edit)
    items = (await imported(backend, text_of(kind, "abc", 2))).values()
    assert versions(backend) == {"x-a": 1, "x-b": 2}
    assert [(it.done, "nothing was imported" in it.refused) for it in items] == [(False, True)] * 3
    assert not any("systemctl" in note for it in items for note in it.notes)


async def test_edit_after_the_preview_page_changes_nothing(backend):
    await imported(backend, text_of("json", "ab", 1))
    async with open_pages(backend) as page_client:
        await page_client.sign_in("operator")

        async def preview():
            page = await page_client.post(
                "/jobs/import", {"text": text_of("json", "abc", 2), "timezone": "UTC"}
            )
            fields = re.findall(
                r'name="(text|timezone|versions|job)" value="([^"]*)"', await page.text()
            )
            return [*((name, html.unescape(it)) for name, it in fields), ("then", "make")]

        form = await preview()
        await edit(backend, "x-b")
        answer = await page_client.post("/jobs/import", form)
        assert (answer.status, versions(backend)) == (412, {"x-a": 1, "x-b": 2})
        assert "changed after the preview" in await answer.text()
        form = await preview()
        for _ in range(2):
            assert (await page_client.post("/jobs/import", form)).status == 200
            assert versions(backend) == {"x-a": 2, "x-b": 3, "x-c": 1}


async def test_rejected_jobs_are_left_out_with_their_downstream_jobs(backend):
    jobs = [job(name, after=[{"job": upstream}]) for name, upstream in ("cb", "ba", "ed", "gf")]
    jobs += [job("a", secrets=["MISSING"]), job("d"), job("f", schedule="bad"), job("unselected")]
    items = await imported(backend, json.dumps(jobs), jobs=tuple("abcdeg"))
    assert {name for name, it in items.items() if it.refused} == set("abcfg")
    assert {name for name, it in items.items() if it.done} == set(versions(backend)) == set("de")


async def test_pasted_file_renames_a_job(backend):
    await imported(backend, json.dumps(job("old")))
    [job_id] = backend.replica.state.jobs
    text = json.dumps([job("new", renamed_from="old"), job("other")])
    item = (await imported(backend, text))["new"]
    assert (item.change, item.done, bool(item.refused)) == ("update", True, False)
    assert not any(it.done for it in (await imported(backend, text)).values())
    assert backend.replica.state.jobs[job_id].name == "new"
    assert set(versions(backend)) == {"new", "other"}


@pytest.mark.parametrize("kind", [*KINDS, "json"])
def test_managed_job_is_rejected_with_its_source_and_file(run_import, node, kind):
    node.do(node.do(SampleSource.add(node.backend)).sync(job("x-a")))
    message = "job 'x-a' is managed by source shop, in file jobs/shop.toml"
    items = node.do(imported(node.backend, text_of(kind, "ab", 1))).values()
    assert [message in it.refused for it in items] == [True, False]
    if kind != "json":
        status, out, _ = run_import(kind, "a", 1)
        assert (status, message in out) == (1, True)
    assert versions(node.backend) == {"x-a": 1, "x-b": 1}


def test_rejected_deletion_is_reported_and_left_out(run_import, node):
    run_import("crontab", "abc", 1)
    node.do(node.backend.job("next", after=[{"job": "x-b"}]))
    status, out, _ = run_import("crontab", "a", 2, "--yes", "--json")
    rows = [(it["change"], bool(it["refused"])) for it in json.loads(out)]
    assert (status, rows) == (6, [("update", False), ("unchanged", True), ("delete", False)])
    assert versions(node.backend) == {"x-a": 2, "x-b": 1, "next": 1}


def test_missing_permission_exits_with_4(run_import, node, monkeypatch):
    fields = {"name": "team", "grants": [{"role": "operator", "tags": ["team"]}]}
    monkeypatch.setenv(
        "CRONCORD_TOKEN", node.do(node.backend.services.users.create_token(ADMIN, fields)).token
    )
    assert [run_import("dkron", "a", 1, *it)[0] for it in (["--dry-run"], [])] == [1, 4]
    assert versions(node.backend) == {}


@pytest.mark.heavy
@pytest.mark.parametrize(("script", "command"), [("report\n", []), ("", ["report"])])
@pytest.mark.parametrize("kind", KINDS)
def test_a_job_that_was_moved_into_a_container_stays_there(
    croncord, node, tmp_path, kind, script, command
):
    for each in list(node.state.nodes.values()):
        capable = replace(each, capabilities=("containers",))
        node.do(node.backend.do(PutNode(at=node.backend.clock.now(), node=capable)))

    def by_command(hour):
        (tmp_path / "x").write_text(with_docker_run(kind, hour))
        verb = ("import", "cron") if kind == "crontab" else ("import", kind)
        status, out, err = croncord(*verb, str(tmp_path / "x"), "--tz", "UTC")
        assert status == 0, out + err
        return out

    def by_request(hour):
        return str(node.do(imported(node.backend, with_docker_run(kind, hour))))

    for run in (by_command, by_request):
        assert "container.image" in run(1)
        (name,) = versions(node.backend)
        assert not node.state.job_named(name).spec.container.image
        container = {"image": "registry.example.com/a", "command": command}
        node.do(
            node.backend.services.jobs.patch(
                ADMIN, name, {"script": script, "container": container}
            )
        )
        before = node.state.job_named(name).spec
        for _ in range(2):
            assert "container.image" not in run(2)
            after = node.state.job_named(name).spec
            assert (after.script, after.container) == (script, before.container)
            assert after.schedule != before.schedule
            assert versions(node.backend) == {name: 3}
        node.do(node.backend.services.jobs.delete(ADMIN, name))
