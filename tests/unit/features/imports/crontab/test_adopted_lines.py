"""A crontab that is imported after some of its lines were adopted or released."""

from types import SimpleNamespace

import pytest

from croncord.features.imports.crontab import CRONS, jobs
from croncord.features.imports.crontab.conversion import read_lines
from croncord.features.imports.crontab.origin import Crontab, ImportOrigin
from croncord.features.imports.crontab.sync import compare
from croncord.features.imports.operations import ImportWish
from croncord.features.imports.service import ExistingJobs
from tests.support.backend.cron_host import FILE, cron_host
from tests.support.backend.services import ADMIN

pytestmark = pytest.mark.heavy

MORNING, EVENING = "0 6 * * * /opt/sync.sh\n", "0 18 * * * /opt/sync.sh\n"


def marked(line, job_id):
    return f"# CronCord runs this since 2026-03-04T05:06:20Z (job {job_id}): {line}"


@pytest.fixture
async def host():
    async with cron_host() as opened:
        yield opened


async def imported(host, text=None, **fields):
    wish = ImportWish(
        text=text or host.read(), kind="system-crontab", file=FILE, node="n1", **fields
    )
    answer = (await host.backend.imports.run(ADMIN, wish)).answer
    return {it.job: it.change for it in answer.items}


async def test_api_keeps_an_adopted_job_even_if_it_is_selected(host):
    host.write("* * * * * root report\n@daily root other\n")
    await host.adopt(ids=((await host.entries(q="report"))[0].id,))
    await host.settle()
    [job] = host.backend.state.jobs.values()

    assert await imported(host, dry_run=True) == {job.name: "unchanged", "app-other": "create"}
    await imported(host, jobs=(job.name,))
    assert host.backend.state.job_named(job.name).version == job.version


async def test_api_does_not_give_an_adopted_job_the_schedule_of_a_similar_line(host):
    await host.adopt()
    await host.settle()
    [job] = host.backend.state.jobs.values()

    changes = await imported(host, host.read() + "@daily root report\n")
    assert (changes.pop(job.name), list(changes.values())) == ("unchanged", ["create"])
    assert host.backend.state.job_named(job.name).spec == job.spec


async def test_importing_the_original_file_does_not_revert_an_adopted_job(host):
    original = host.read()
    await host.adopt()
    await host.settle()
    [job] = host.backend.state.jobs.values()

    assert await imported(host, original, jobs=(job.name,)) == {job.name: "unchanged"}
    assert host.backend.state.jobs[job.id].spec == job.spec


async def import_as_0_7(host, monkeypatch):
    host.write("@daily root [ -x report ] && report\n")
    stored = SimpleNamespace(script="#!/bin/sh\n[ -x report ] || exit 0\nreport\n")
    with monkeypatch.context() as patch:
        patch.setattr(jobs, "CrontabLine", lambda *_: stored)
        await imported(host)
    [job] = host.backend.state.jobs.values()
    return job


async def test_an_import_replaces_an_earlier_script_with_the_line(host, monkeypatch):
    job = await import_as_0_7(host, monkeypatch)
    assert await imported(host, jobs=(job.name,)) == {job.name: "update"}
    assert host.backend.state.jobs[job.id].spec.script == "#!/bin/sh\n[ -x report ] && report\n"


async def test_adoption_finds_an_earlier_import_with_another_schedule(host, monkeypatch):
    job = await import_as_0_7(host, monkeypatch)
    host.write("@hourly root [ -x report ] && report\n")
    [item] = (await host.adopt(dry_run=True)).items
    assert (item.job, item.change) == (job.name, "update")


@pytest.mark.parametrize("earlier", [None, {}, {"paused": True}], ids=str)
async def test_import_does_not_resume_a_released_job(host, earlier):
    if earlier is not None:
        await imported(host, **earlier)
    await host.adopt()
    await host.settle()
    await host.release()
    await host.settle()

    # Unlike the API, the command resumes a job that an import has paused.
    crontab, home = Crontab(FILE, host.read(), True, "", CRONS["debian"], FILE), ImportOrigin("n1")
    [line] = read_lines([crontab], home=home, timezone="UTC", node="n1")
    compare([crontab], [line], home, await ExistingJobs.read(host.backend.state, ADMIN))
    assert (line.spec.paused, line.kept) == (True, ["paused"])

    await imported(host)
    [job] = host.backend.state.jobs.values()
    assert job.spec.paused


@pytest.mark.parametrize("is_own_id", [True, False])
def test_command_keeps_the_job_of_a_marked_line(croncord, node, tmp_path, is_own_id):
    path = tmp_path / "app"
    command = ("import", "cron", str(path), "--tz", "UTC", "--yes")
    path.write_text(MORNING + EVENING)
    croncord(*command)
    before = {it.name: it.spec for it in node.state.jobs.values()}
    job_id = node.state.job_named("app-sync").id if is_own_id else "of-another-cluster"

    path.write_text(marked(MORNING, job_id) + EVENING)
    status, out, _ = croncord(*command)
    assert (status, "kept          app-sync: the job's line was adopted" in out) == (0, True)
    assert {it.name: it.spec for it in node.state.jobs.values()} == before
