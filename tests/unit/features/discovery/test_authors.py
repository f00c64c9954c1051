"""Code that did not come from a host gets that host's user only after a confirmation."""

import re

import pytest
from msgspec.structs import replace

from croncord.domain.auth.credentials import Grant
from croncord.domain.jobs.imported_lines import digest_of
from croncord.domain.model import JobRights
from croncord.features.deleted_jobs import operations as deleted
from croncord.features.deleted_jobs.service import DeletedJobService
from croncord.features.discovery import operations as ops
from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.requests import scan
from croncord.features.discovery.messages import Scan
from croncord.operations import ReadInput
from croncord.operations.bulk_edit import BulkEdit, BulkEditBody, BulkTarget
from croncord.operations.job_plans import DesiredJobs, PlanRequest
from croncord.operations.jobs import JobQuery
from croncord.service import Caller
from croncord.service.plans.bulk_edit import BulkEditService
from croncord.state.jobs import PutJob
from croncord.state.tables.job_versions import VERSIONS_KEPT
from tests.support.backend.cron_host import FILE, cron_host
from tests.support.backend.managed_source import SampleSource
from tests.support.backend.services import ADMIN, VIEWER
from tests.support.web.page_client import open_pages

pytestmark = pytest.mark.heavy

GRANT = Grant(role="operator", tags=("team-a",), run_as=("nobody",))
EDITOR = Caller("user:eve", "viewer", "", grants=(GRANT,))
GONE = Caller("user:gone", "viewer", "", grants=(GRANT,))
JOB = "app-report"
LINE = "0 3 * * * root report"
FORGED = {
    "name": "scrub",
    "script": "id\n",
    "tags": ["team-a"],
    "user": "nobody",
    "target": {"nodes": ["n1"]},
    "origin": {"crontab": f"{FILE} on n1", "line": LINE, "imported": {"user": digest_of("nobody")}},
}
EDITS = {
    "script": ({"script": "id\n"}, "| id"),
    "variable BASH_ENV": ({"environment": {"BASH_ENV": "/srv/hook"}}, "| /srv/hook"),
    "parameters": ({"parameters": [{"name": "LD_PRELOAD"}]}, '| [{"name":"LD_PRELOAD"}]'),
    "working_directory": ({"working_directory": "/srv/own"}, "| /srv/own"),
    "umask": ({"umask": "000"}, "| 000"),
}


@pytest.fixture
async def host():
    async with cron_host() as opened:
        await opened.backend.add_user("ada", "admin")
        await opened.backend.add_user("eve", "viewer", grants=EDITOR.grants)
        await opened.clock.advance(20)
        opened.write(f"{LINE}\n")
        yield opened


@pytest.fixture
async def adopted(host):
    """The team's job has adopted a line of the user nobody."""
    host.write("0 3 * * * nobody report\n")
    await host.adopt(tags=("team-a",))
    await host.settle()
    return host


def spec(host, name=JOB):
    return host.backend.state.job_named(name).spec


async def edit(host, caller=EDITOR, **fields):
    await host.backend.services.jobs.patch(caller, JOB, fields)


def give_to_root(host):
    host.write(host.read().replace("nobody", "root"))


async def update(host, *accept):
    body = ops.UpdateRequest(jobs=(JOB,), accept=accept)
    [item] = (await host.service.update(ADMIN, ops.JobsUpdate(body=body))).items
    await host.settle()
    return item


async def named_by_doctor(host):
    return (await host.service.outdated(ADMIN, ReadInput())).unconfirmed_code


async def take_root_without_confirmation(host):
    """Save the job as an earlier release could store it."""
    give_to_root(host)
    job = host.backend.state.job_named(JOB)
    imported = job.spec.origin.imported | {"user": digest_of("root")}
    saved = replace(job.spec, user="root", origin=replace(job.spec.origin, imported=imported))
    await host.backend.do(
        PutJob(at=host.clock.now(), by=ADMIN.name, job_id=job.id, spec=saved, next_due=job.next_due)
    )


# A false origin


async def by_creating(backend):
    await backend.services.jobs.create(EDITOR, FORGED)


async def by_job_file(backend):
    await backend.services.plans.apply(EDITOR, PlanRequest(body=DesiredJobs(jobs=(FORGED,))))


async def by_git_source(backend):
    await (await SampleSource.add(backend, tags=GRANT.tags, run_as=GRANT.run_as)).sync(FORGED)


async def by_bulk_edit(backend):
    await backend.services.jobs.create(EDITOR, FORGED | {"origin": {}})
    body = BulkEditBody(jobs=(BulkTarget(job="scrub"),), patch={"origin": FORGED["origin"]})
    await backend.services.get(BulkEditService).edit(EDITOR, BulkEdit(body=body))


async def before_an_admins_edit(backend):
    await by_creating(backend)
    await backend.services.jobs.patch(ADMIN, "scrub", {"timeout_seconds": 60})


async def before_an_admins_undo(backend):
    await by_creating(backend)
    await backend.services.jobs.delete(EDITOR, "scrub")
    request = deleted.RestoreRequest(body=deleted.RestoreBody(jobs=("scrub",)))
    await backend.services.get(DeletedJobService).restore(ADMIN, request)


@pytest.mark.parametrize(
    "save",
    [
        by_creating,
        by_job_file,
        by_git_source,
        by_bulk_edit,
        before_an_admins_edit,
        before_an_admins_undo,
    ],
)
async def test_an_origin_by_an_editor_who_cannot_define_the_entry_is_ignored(host, save):
    await save(host.backend)
    before = spec(host, "scrub")
    assert [(it.state, it.job) for it in await host.entries()] == [("unmanaged", None)]

    [item] = (await host.adopt()).items
    await host.settle()
    assert (item.result, item.job, item.change) == ("started", JOB, "create")
    assert "is not allowed to run a job as root on n1" in " ".join(item.warnings)
    assert (spec(host, "scrub"), spec(host).user) == (before, "root")


async def test_digests_of_the_command_are_no_proof_of_an_origin_either(host):
    [draft] = scan(Machine("n1", root=host.root, now=host.now), Scan(drafts="all")).drafts
    origin = FORGED["origin"] | {"line": "another", "imported": draft.spec.origin.imported}
    await host.backend.services.jobs.create(EDITOR, FORGED | {"origin": origin})
    [item] = (await host.adopt()).items
    assert (item.job, item.change) == (JOB, "create")


async def test_removing_the_author_does_not_make_a_false_origin_count(host):
    await host.backend.services.jobs.create(GONE, FORGED)
    [item] = (await host.adopt()).items
    assert (item.job, item.change) == (JOB, "create")


async def test_an_import_by_a_removed_account_counts_although_its_user_was_edited(host):
    admin = Caller(GONE.name, "admin", "")
    origin = FORGED["origin"] | {"imported": {"user": digest_of("root")}}
    await host.backend.services.jobs.create(admin, FORGED | {"user": "root", "origin": origin})
    await host.backend.services.jobs.patch(EDITOR, "scrub", {"user": "nobody"})
    [item] = (await host.adopt()).items
    assert (item.result, item.job, spec(host, "scrub").user) == ("started", "scrub", "nobody")


async def test_an_origin_that_a_heartbeat_job_got_is_ignored(host):
    fields = {"name": "scrub", "heartbeat": True, "tags": ["team-a"], "origin": FORGED["origin"]}
    await host.backend.services.jobs.create(EDITOR, fields)
    await host.backend.services.jobs.replace(EDITOR, "scrub", FORGED)
    [item] = (await host.adopt()).items
    assert (item.job, item.change) == (JOB, "create")


async def test_an_editors_import_of_a_line_that_the_grant_allows_is_adopted(host):
    line = LINE.replace("root", "nobody")
    host.write(f"{line}\n")
    origin = FORGED["origin"] | {"line": line}
    await host.backend.services.jobs.create(EDITOR, FORGED | {"origin": origin})
    [item] = (await host.adopt()).items
    assert (item.result, item.job, item.differences) == ("started", "scrub", [])


# Another user on the host


@pytest.mark.parametrize("title", EDITS)
async def test_edited_code_gets_the_new_user_only_after_its_confirmation(adopted, title):
    host, (fields, quoted) = adopted, EDITS[title]
    await edit(host, **fields)
    await edit(host, ADMIN, timeout_seconds=60)
    give_to_root(host)

    item = await update(host, "edits", "code")
    [difference] = item.differences
    first, heading, value = difference.text.split("\n")
    assert (item.is_unconfirmed, spec(host).user, value) == (True, "nobody", quoted)
    assert "would run as root" in first
    assert heading.startswith(f"{title}, saved by user:eve at ")

    assert (await update(host, difference.kind)).result == "started"
    assert (spec(host).user, await named_by_doctor(host)) == ("root", [])


async def test_a_confirmation_does_not_cover_an_edit_after_the_preview(adopted):
    host = adopted
    await edit(host, script="true\n")
    give_to_root(host)
    previewed = (await update(host)).kinds
    await edit(host, script="id\n")
    assert ((await update(host, *previewed)).is_unconfirmed, spec(host).user) == (True, "nobody")


async def test_a_released_job_cannot_claim_a_line_of_root(adopted):
    host = adopted
    await host.release()
    await host.settle()
    origin = spec(host).origin
    give_to_root(host)
    forged = {"crontab": origin.crontab, "line": LINE, "imported": origin.imported}
    await edit(host, script="id\n", origin=forged)
    [item] = (await host.adopt()).items
    assert (item.change, spec(host).user) == ("create", "nobody")


@pytest.mark.parametrize("fields", [{}, {"schedule": ["0 4 * * *"], "timeout_seconds": 9}])
async def test_a_new_user_needs_no_confirmation_without_edited_code(adopted, fields):
    await edit(adopted, **fields)
    give_to_root(adopted)
    assert ((await update(adopted)).result, spec(adopted).user) == ("started", "root")


async def test_edited_code_needs_no_confirmation_while_the_user_stays(adopted):
    await edit(adopted, script="id\n")
    adopted.write(adopted.read().replace("0 3", "0 4"))
    assert ((await update(adopted)).result, spec(adopted).schedule) == ("started", ("0 4 * * *",))


async def test_an_update_lifts_no_restriction_of_the_editors_job(adopted):
    host = adopted
    await edit(host, EDITOR, tags=["team-a", "team-b"])
    host.write(host.read().replace("0 3", "0 4"))
    await update(host)
    restricted = JobRights(needs_own_user=True, foreign_tags=("team-b",))
    assert host.backend.state.job_named(JOB).rights == restricted

    give_to_root(host)
    await update(host)
    assert host.backend.state.job_named(JOB).rights == JobRights(foreign_tags=("team-b",))


# Jobs that already have the user


@pytest.mark.parametrize("title", EDITS)
async def test_doctor_names_an_editors_code_until_an_admin_confirms_it(adopted, title):
    host = adopted
    await edit(host, **EDITS[title][0])
    assert await named_by_doctor(host) == []
    await take_root_without_confirmation(host)
    assert await named_by_doctor(host) == [JOB]

    await update(host, *(await update(host)).kinds)
    host.write("A=1\n" + host.read())
    assert ((await update(host)).result, await named_by_doctor(host)) == ("started", [])


async def test_doctor_does_not_name_an_admins_code(adopted):
    await edit(adopted, ADMIN, script="id\n")
    await take_root_without_confirmation(adopted)
    assert await named_by_doctor(adopted) == []


async def test_replacing_the_editors_script_ends_the_warning_until_it_is_restored(adopted):
    await edit(adopted, script="id\n")
    await take_root_without_confirmation(adopted)
    await edit(adopted, ADMIN, script="report\n")
    assert await named_by_doctor(adopted) == []
    await adopted.backend.services.jobs.restore(ADMIN, JOB, 3)
    assert await named_by_doctor(adopted) == [JOB]


async def test_later_versions_do_not_hide_the_editors_code(adopted):
    host = adopted
    await edit(host, script="id\n")
    await take_root_without_confirmation(host)
    await host.wait(2)  # the node confirms each version before the state drops an older one
    for seconds in range(1, VERSIONS_KEPT + 2):
        await edit(host, ADMIN, timeout_seconds=seconds)
        await host.wait(1)
    assert await named_by_doctor(host) == [JOB]
    assert "or by the author of a version before" in (await update(host)).differences[0].text


async def test_only_admins_get_the_text_of_a_conflict(adopted):
    host = adopted
    host.write("HIDDEN=1\n" + host.read())
    host.restart()
    await host.wait(1)
    checks, query = host.backend.services.jobs.checks, JobQuery(job=JOB)
    assert "HIDDEN is now set" in (await checks.warnings(ADMIN, query)).conflict
    for caller in (EDITOR, VIEWER):
        assert (await checks.warnings(caller, query)).conflict == "an admin can see the cause"


# Pages


async def test_the_page_of_a_changed_entry_quotes_the_whole_script_as_text(adopted):
    host = adopted
    await edit(host, script=f"#{' ' * 2000}\necho '<b>' \u202e\n")
    give_to_root(host)
    async with open_pages(host.backend) as pages:
        await pages.sign_in()
        page = await pages.text(f"/discover/changes?job={JOB}")
        assert "| echo &#39;&lt;b&gt;&#39; \\u202e</pre>" in page
        fields = dict(re.findall(r'name="(id|version|accept)" value="([^"]*)"', page)[:3])
        await pages.post(f"/discover/changes?job={JOB}", fields, choice="update")
    assert spec(host).user == "root"


async def test_the_page_of_a_job_withholds_the_text_of_a_conflict(adopted):
    host = adopted
    host.write("HIDDEN=1\n" + host.read())
    host.restart()
    await host.wait(1)
    async with open_pages(host.backend) as pages:
        await pages.sign_in("viewer")
        page = await pages.text(f"/jobs/{JOB}")
    assert ("Changed on the host" in page, "HIDDEN" in page) == (True, False)
