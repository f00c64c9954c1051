"""Import of systemd timers with the CLI, the API and the import page."""

import json
import os
from datetime import timedelta

import pytest
from aiohttp import FormData
from msgspec.structs import replace

from croncord.domain.auth.credentials import Grant
from croncord.features.imports.operations import ImportWish, JobImport
from croncord.features.imports.systemd import host
from croncord.service.auth.rbac import Caller
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import check_html

pytestmark = pytest.mark.heavy

TIMER = "[Timer]\nOnCalendar=*-01-01 02:30\n[Install]\nWantedBy=timers.target\n"
SERVICE = "[Service]\nType=oneshot\nExecStart=/opt/backup %i\nNice=5\n"
LISTING = f"""$ systemctl cat backup.timer backup.service
# /lib/systemd/system/backup.timer
# /etc/systemd/system/old-name.timer
{TIMER}
# /lib/systemd/system/backup.service
{SERVICE}
# /etc/systemd/system/backup.service.d/override.conf
[Service]
Nice=7
"""


@pytest.fixture
def root(tmp_path, monkeypatch):
    """A host on which backup.timer and dump@main.timer are enabled, and idle.timer is not."""
    monkeypatch.setattr(host, "SEARCH_PATH", (tmp_path / "etc", tmp_path / "lib"))
    monkeypatch.setattr(host, "BOOTED_MARKER", tmp_path / "absent")
    monkeypatch.setattr(host, "STAMPS", tmp_path)
    (tmp_path / "etc/timers.target.wants").mkdir(parents=True)
    (tmp_path / "lib").mkdir()
    for name in ("backup", "dump@", "idle"):
        (tmp_path / f"lib/{name}.timer").write_text(TIMER)
        (tmp_path / f"lib/{name}.service").write_text(SERVICE)
    (tmp_path / "etc/alias.timer").symlink_to("../lib/backup.timer")
    (tmp_path / "etc/timers.target.wants/backup.timer").symlink_to("../../lib/backup.timer")
    (tmp_path / "etc/timers.target.wants/dump@main.timer").symlink_to("../../lib/dump@.timer")
    return tmp_path


@pytest.fixture
def run(croncord, root):
    return lambda *more: croncord("import", "systemd", "--node", "n1", "--tz", "Asia/Tokyo", *more)


def paused(node):
    return {job.name: job.spec.paused for job in node.state.jobs.values()}


def test_dry_run_shows_next_times_and_changes_nothing(run, node):
    status, out, _ = run("backup", "missing.timer", "--dry-run")
    assert status == 1
    assert out.count("-12-31 17:30:00Z") == 3
    assert "missing.timer was not found" in out
    assert "1 job, 1 to create; 1 rejected." in out
    assert paused(node) == {}


def test_switch_over_resumes_only_jobs_whose_timers_were_active(run, node, root):
    assert "systemctl disable --now backup.timer dump@main.timer\n" in run("--all", "--paused")[1]
    (root / "etc/backup.timer").symlink_to("/dev/null")
    (root / "etc/timers.target.wants/dump@main.timer").unlink()
    assert "3 unchanged" in run("--all", "--paused")[1]
    assert all(paused(node).values())
    assert "systemctl" not in run("--all")[1]
    assert "3 unchanged" in run("--all")[1]
    assert paused(node) == {"backup": False, "dump@main": False, "idle": True}
    assert node.job("dump@main").script == "#!/bin/bash\nexec /opt/backup main\n"


def test_import_says_that_a_paused_job_does_not_replace_its_timer(run, croncord, node):
    assert "stays paused" not in run("backup")[1]
    croncord("job", "pause", "backup")
    assert "nothing runs it after you stop the timer" in run("backup")[1]
    assert paused(node) == {"backup": True}


def imported_days_ago(state, days):
    job = state.job_named("backup")
    state.jobs[job.id] = replace(job, created_at=job.created_at - timedelta(days=days))


@pytest.mark.parametrize(
    ("lines", "days", "stamp", "expected"),
    [
        ("Persistent=yes", 800, None, "if systemd did not run it, run `croncord job run backup`"),
        ("Persistent=yes", 800, 0, "systemd did not run it, so run `croncord job run backup`"),
        ("Persistent=yes", 800, 2**32, ""),
        ("Persistent=no", 800, None, ""),
        ("Persistent=yes\nOnCalendar=\nOnCalendar=2099-01-01", 800, None, ""),
        ("Persistent=yes\nOnCalendar=hourly\nRandomizedDelaySec=2h", 0, 0, "so run"),
    ],
)
@pytest.mark.usefixtures("fixed_date")
def test_activation_reports_a_persistent_timer_that_fell_due(
    run, node, root, lines, days, stamp, expected
):
    (root / "lib/backup.timer").write_text(f"{TIMER}[Timer]\n{lines}")
    run("backup", "--paused")
    imported_days_ago(node.state, days)
    if stamp is not None:
        (root / "stamp-backup.timer").touch()
        os.utime(root / "stamp-backup.timer", (stamp, stamp))
    assert "was due" not in run("backup", "--paused")[1]
    out = run("backup")[1]
    assert ("backup.timer was due at" in out, expected in out) == (bool(expected), True)
    assert "was due" not in run("backup")[1]


async def test_api_reports_a_persistent_timer_that_fell_due(backend):
    text = f"{LISTING}# backup.timer.d/late.conf\n[Timer]\nPersistent=yes"
    await backend.imports.import_jobs(ADMIN, JobImport(body=ImportWish(text=text, paused=True)))
    imported_days_ago(backend.replica.state, 800)
    [item] = (await backend.imports.import_jobs(ADMIN, JobImport(body=ImportWish(text=text)))).items
    assert "backup.timer was due at" in item.notes[0]


def test_repeated_import_applies_unit_changes_and_keeps_edits(run, croncord, node, root):
    run("backup")
    (root / "script").write_text("edited")
    edit = ("--name", "nightly", "--timeout", "1h", "--script", str(root / "script"))
    assert croncord("job", "edit", "backup", *edit)[0] == 0
    (root / "etc/backup.service").write_text("[Service]\nExecStart=/opt/new\nUser=ada")
    assert "`croncord job edit nightly --user ada`" in run("backup")[1]
    assert croncord("job", "edit", "nightly", "--user", "ada")[0] == 0
    [item] = json.loads(run("backup", "--json")[1])
    assert (item["change"], item["kept"]) == ("update", ["script", "timeout_seconds"])
    job = node.job("nightly")
    assert (job.nice, job.user, job.timeout_seconds, job.script) == (0, "ada", 3600, "edited")


def test_dry_run_explains_a_schedule_without_fixed_times(run, root):
    (root / "etc/backup.timer").write_text("[Timer]\nOnBootSec=0\nOnUnitInactiveSec=10s")
    status, out, _ = run("backup", "--dry-run")
    assert status == 0
    assert "at once, then 10 s after each run ends" in out


def test_masked_service_is_rejected(run, root):
    (root / "etc/backup.service").symlink_to("/dev/null")
    assert "backup.service is masked" in run("backup")[1]


def test_user_units_never_become_jobs_of_root(run, node, root):
    folder = root / "systemd/user"
    folder.mkdir(parents=True)
    (folder / "mail.timer").write_text(TIMER)
    (folder / "mail.service").write_text(SERVICE)
    assert "specify its owner" in run(str(folder))[1]
    out = run(*map(str, folder.iterdir()), "--user", "ada")[1]
    assert "systemctl --user disable --now mail.timer" in out
    assert (node.job("mail").user, node.job("mail").working_directory) == ("ada", "")


async def test_same_timer_of_another_host_is_another_job(backend):
    changes = []
    for node in ("", "n1", "n1"):
        request = JobImport(body=ImportWish(text=LISTING, node=node))
        [item] = (await backend.imports.import_jobs(ADMIN, request)).items
        changes.append((item.job, item.change))
    assert changes == [("backup", "create"), ("backup-n1", "create"), ("backup-n1", "unchanged")]
    assert backend.replica.state.job_named("backup").spec.nice == 7


async def test_page_imports_uploaded_units_without_the_named_directives(page_client):
    async def upload(**fields):
        form = FormData({"csrf_token": page_client.csrf, "timezone": "UTC", **fields})
        form.add_field("upload", TIMER.encode("utf-16"), filename="backup.timer")
        form.add_field("upload", f"{SERVICE}PrivateTmp=1".encode(), filename="backup.service")
        page = await (await page_client.client.post("/jobs/import", data=form)).text()
        check_html(page)
        return page

    await page_client.sign_in("admin")
    assert "cannot keep PrivateTmp" in await upload()
    page = await upload(without="sandboxing", then="make", job="backup", versions="{}")
    assert "1 job was imported" in page
    assert "systemctl disable --now backup.timer" in page


async def test_limited_account_cannot_import_a_command_that_runs_as_root(backend):
    grant = Grant(role="operator", tags=("web",), run_as=("ada",))
    caller = Caller(name="user:eve", role="viewer", address="", grants=(grant,))
    for lines, is_allowed in (("User=ada\nExecStart=+/bin/id", False), ("User=ada", True)):
        request = JobImport(body=ImportWish(text=LISTING + lines, tags=("web",)))
        [item] = (await backend.imports.import_jobs(caller, request)).items
        assert item.done == is_allowed, item.refused
