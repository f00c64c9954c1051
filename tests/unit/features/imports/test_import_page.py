"""Crontabs, exports and job files taken over in the browser, and through the call behind it."""

import html
import io
import json
import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from croncord.domain.auth.credentials import Grant
from croncord.errors import Invalid
from croncord.features.imports.operations import ImportWish, JobImport
from croncord.features.imports.service import JOBS_MAX
from croncord.operations import ReadInput
from croncord.protocol.unix_users import UnixUsers
from croncord.protocol.vitals import NodeReport
from croncord.service.auth.rbac import Caller
from croncord.service.cluster.job_checks import JobChecksService
from tests.support.backend.services import ADMIN
from tests.support.builders import vitals
from tests.support.web.page_client import check_html, open_pages, refused

pytestmark = pytest.mark.heavy

CRONICLE = Path(__file__).parents[3] / "data" / "import" / "cronicle.txt"
CRONTAB = """\
MAILTO=ops@example.com
30 2 * * * /opt/app/backup.sh --full
@reboot /opt/app/warm.sh
61 * * * * /opt/app/never.sh
"""
DKRON = json.dumps(
    [
        {
            "name": "sweep",
            "schedule": "0 30 2 * * *",
            "executor": "shell",
            "executor_config": {"command": "/opt/sweep", "shell": "true"},
            "disabled": True,
        },
        {"name": "call", "schedule": "@daily", "executor": "grpc", "executor_config": {}},
    ]
)
TOML = """\
[[jobs]]
name = "report"
schedule = "0 6 * * 1-5"
script = "true"

[[jobs]]
name = "beside"
script_file = "beside.sh"
"""


@pytest.fixture
async def page_client(backend):
    async with open_pages(backend) as page_client:
        await page_client.sign_in("admin")  # who can choose the jobs' users
        yield page_client


async def took(backend, text, caller=ADMIN, **wish):
    answer = await backend.imports.import_jobs(
        caller, JobImport(body=ImportWish(text=text, **wish))
    )
    return {it.job or it.source: it for it in answer.items}


def names(backend):
    return {job.name for job in backend.replica.state.jobs.values()}


async def test_a_pasted_crontab_is_looked_at_chosen_from_and_made(page_client):
    check_html(await page_client.text("/jobs/import"))
    typed = {"text": CRONTAB.replace("\n", "\r\n"), "user": "ada", "timezone": "Europe/Berlin"}
    page = await (await page_client.post("/jobs/import", typed)).text()
    check_html(page)
    assert "Crontab of ada, parsed with the rules of Debian&#39;s cron." in page
    assert "At 02:30" in page
    assert re.search(r"02:30 CES?T", page)
    assert "is not between" in page
    assert names(page_client.backend) == set()
    hidden = re.findall(r'type="hidden" name="(?!csrf)(\w+)" value="([^"]*)"', page)
    kept = [(name, html.unescape(value)) for name, value in hidden]
    ticked = re.findall(r'name="job" value="([^"]+)"', page)
    assert ticked == ["crontab-backup"]
    answer = await page_client.post("/jobs/import", [*kept, ("job", ticked[0]), ("then", "make")])
    assert "1 job was imported" in await answer.text()
    [job] = page_client.backend.replica.state.jobs.values()
    assert (job.spec.user, job.spec.schedule) == ("ada", ("30 2 * * *",))
    back = await (await page_client.post("/jobs/import", [*kept, ("then", "back")])).text()
    assert "/opt/app/backup.sh --full" in back


@pytest.mark.parametrize(
    ("fields", "is_open"),
    [
        ({"then": "back"}, False),
        ({"then": "back", "prefix": "old-"}, True),
        ({"labels": "not a pair"}, True),
    ],
)
async def test_rare_options_are_unfolded_when_used_or_rejected(page_client, fields, is_open):
    typed = {"text": CRONTAB, "user": "ada", "timezone": "UTC"} | fields
    page = await (await page_client.post("/jobs/import", typed)).text()
    check_html(page)
    assert ('<details class="fold" open>' in page) == is_open


async def test_an_edited_crontab_changes_its_jobs_and_deletes_only_what_is_chosen(backend):
    await took(backend, "0 6 * * * /opt/a.sh\n0 7 * * * /opt/b.sh\n", user="ada")
    edited = "0 8 * * * /opt/a.sh"
    found = await took(backend, edited, user="ada", dry_run=True)
    assert {name: it.change for name, it in found.items()} == {
        "crontab-a": "update",
        "crontab-b": "delete",
    }
    assert [it.field for it in found["crontab-a"].differences] == ["schedule", "description"]
    await took(backend, edited, user="ada")
    assert names(backend) == {"crontab-a", "crontab-b"}
    await took(backend, edited, user="ada", jobs=("crontab-b",))
    assert names(backend) == {"crontab-a"}


async def test_jobs_stay_on_the_machine_that_their_crontab_is_from(backend):
    text = "@reboot root /opt/warm.sh\n5 4 * * * ada /opt/a.sh\n"
    found = await took(backend, text, dry_run=True)
    assert "specify the node that the crontab comes from" in found["line 1"].refused
    found = await took(backend, text, node="n1")
    assert [(it.user, it.where) for it in found.values()] == [("root", "n1"), ("ada", "n1")]
    assert found["crontab-warm"].when == "When its host boots"
    again = await took(backend, "5 5 * * * ada /opt/b.sh\n", node="n1", kind="system-crontab")
    assert again["crontab-a"].change == "unchanged"  # it may be from another crontab without a name
    with pytest.raises(Invalid, match="node 'n9' not found"):
        await took(backend, text, node="n9")


async def test_events_of_cronicle_come_with_the_times_of_both(backend):
    found = await took(backend, CRONICLE.read_text(), timezone="Europe/Berlin", paused=True)
    assert any(it.done and it.paused and it.next == it.old_next != [] for it in found.values())
    assert any(it.refused for it in found.values())


async def test_preview_says_that_pam_settings_were_not_considered(page_client):
    for text, is_noted in ((CRONTAB, True), (DKRON, False)):
        page = await (
            await page_client.post("/jobs/import", {"text": text, "timezone": "UTC"})
        ).text()
        assert ("expired accounts were not considered" in page) == is_noted


@pytest.mark.parametrize(
    "text", [CRONTAB, DKRON, CRONICLE.read_text()], ids=["cron", "dkron", "cronicle"]
)
async def test_each_job_without_a_matching_node_gets_a_warning(backend, text):
    found = await took(backend, text, labels={"zone": "none"}, dry_run=True)
    notes = [" ".join(it.notes) for it in found.values() if it.job]
    assert notes
    assert all("zone=none" in it and "can run this job" in it for it in notes)


async def test_job_with_a_matching_node_gets_no_warning(backend):
    assert (await took(backend, "@daily a", node="n1", dry_run=True))["crontab-a"].notes == []


async def test_dkron_and_job_files_are_known_by_what_they_hold(backend):
    found = await took(backend, DKRON)
    assert (found["sweep"].change, found["sweep"].paused, found["sweep"].done) == (
        "create",
        True,
        True,
    )
    assert found["sweep"].next == found["sweep"].old_next
    assert "the job uses the executor grpc" in found["call"].refused
    found = await took(backend, TOML)
    assert found["report"].done
    assert "script_file: beside.sh cannot be read here" in found["beside"].refused
    assert names(backend) == {"sweep", "report"}


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (" \n", "is empty"),
        ("5 4 * * * true\n" * (JOBS_MAX + 1), f"the input has {JOBS_MAX + 1:,} lines; the limit"),
        ("jobs:\n  - name: a\n", "YAML job files are supported only by the CLI"),
        ('{"jobs": [', "is not valid JSON"),
        ("[" * 100_000, "nested too deeply"),
        ("[[jobs]]\nname = 'a'\nname = 'b'\n", "is not valid TOML"),
        ('{"rows": 5}', "defines no jobs"),
    ],
)
async def test_what_cannot_be_read_is_refused_with_its_reason(backend, text, words):
    with pytest.raises(Invalid, match=re.escape(words)):
        await took(backend, text)


async def test_a_limited_user_imports_within_their_limits(backend):
    grant = Grant(role="operator", tags=("web",), run_as=("www-data",), run_on=("zone=eu",))
    caller = Caller(name="user:eve", role="viewer", address="", grants=(grant,))
    may = {"tags": ("web",), "labels": {"zone": "eu"}, "user": "www-data"}
    line = "5 4 * * * /opt/a.sh"
    for wrong in ({"tags": ()}, {"labels": {}}, {"user": "root"}):
        for dry_run in (True, False):
            found = await took(backend, line, caller, **may | wrong, dry_run=dry_run)
            assert found["crontab-a"].refused
    assert names(backend) == set()
    assert (await took(backend, line, caller, **may))["crontab-a"].done


async def test_a_file_that_is_no_text_is_refused_beside_its_field(page_client):
    file = io.BytesIO(b"5 4 * * * echo caf\xe9\n")
    form = {"csrf_token": page_client.csrf, "timezone": "UTC", "upload": file}
    page = await refused(await page_client.client.post("/jobs/import", data=form))
    assert "the file as UTF-8" in page


TIMER = (
    "# /etc/systemd/system/a.timer\n[Timer]\nOnCalendar=daily\n\n"
    "# /etc/systemd/system/a.service\n[Service]\nExecStart=/bin/true\n"
)


@pytest.fixture
def unprivileged(backend):
    """All nodes run as `croncord`."""
    users = UnixUsers(own="croncord")
    own = (replace(vitals(it, backend.clock.now()), users=users) for it in ("n1", "n2"))
    backend.node_reports = [NodeReport(vitals=it, age_seconds=0, clock_offset_ms=0) for it in own]


@pytest.mark.usefixtures("unprivileged")
@pytest.mark.parametrize(
    "text",
    [
        "5 4 * * * root /opt/a.sh",
        TIMER,
        DKRON.replace('"shell": "true"', '"su": "root"'),
        'name = "a"\nscript = "id"\nuser = "root"',
    ],
    ids=["cron", "systemd", "dkron", "toml"],
)
async def test_job_whose_user_no_node_can_use_gets_the_remedy_and_no_stop_advice(page_client, text):
    (item,) = (
        it for it in (await took(page_client.backend, text, dry_run=True)).values() if it.job
    )
    assert "cannot run as root on n1, n2" in item.cannot_run[0]
    form = {"text": text, "timezone": "UTC", "paused": "true", "job": item.job, "then": "make"}
    form["versions"] = "{}"
    page = await (await page_client.post("/jobs/import", form)).text()
    assert "1 job cannot run</h1>" in page
    assert page.count("--run-as root") == 1
    assert not re.search("stop the old scheduler|--now", page)


@pytest.mark.usefixtures("unprivileged")
async def test_doctor_names_a_paused_import_that_cannot_run(backend):
    await took(backend, "@daily a", user="root", paused=True)
    await took(backend, "@daily b", user="croncord", paused=True)
    (check,) = (await backend.services.get(JobChecksService).checks(ADMIN, ReadInput())).items
    assert check.message.startswith("crontab-a: cannot run as root")
