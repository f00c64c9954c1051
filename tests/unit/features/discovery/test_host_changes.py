"""Changes on a host after an adoption, and keeping, updating or pausing the job."""

from contextlib import contextmanager, nullcontext

import pytest
from msgspec.structs import replace

from croncord.domain.model import Misfire
from croncord.errors import Unreachable
from croncord.features.discovery import adopted_jobs
from croncord.features.discovery import operations as ops
from croncord.features.discovery.host import crontabs, files, missed_times, timers
from croncord.features.discovery.host.cron_daemon import CronDaemon
from croncord.features.discovery.host.line_environment import LineEnvironment
from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.timer_jobs import TimerJob
from croncord.features.discovery.hosts import Hosts
from croncord.features.imports.crontab.pam.settings import PamSettings, with_pam
from croncord.features.imports.systemd.service_job import starting_fields
from croncord.operations import ReadInput
from croncord.operations.jobs import JobQuery
from croncord.operations.problems import ProblemsQuery
from croncord.service.jobs.warnings import JobWarnings
from croncord.service.problems.service import ProblemService
from croncord.state.adoptions.table import ADOPTIONS
from tests.support.backend.cron_host import FILE, cron_host
from tests.support.backend.services import ADMIN
from tests.support.system.fake_systemd import FakeSystemd

pytestmark = pytest.mark.heavy

LINE = "0 3 * * * root cd /srv/releases/1 && nice python3 manage.py report >>/var/log/app 2>&1\n"
RELEASED = LINE.replace("releases/1", "releases/2")
WITH_OPTION = LINE.replace("report", "report --days 7")
HEAD = 'MAILTO=""\nA=1\n'
GONE, SIMILAR = "it was removed, disabled or replaced", "cron also runs a new, similar line"
ONE_ALERT = ["adoption_problem", "adoption_recovery"]


@pytest.fixture
async def host():
    async with cron_host() as opened:
        await opened.clock.advance(20)
        yield opened


@pytest.fixture
def pam(monkeypatch):
    """A list whose last item is what PAM gives each line."""
    found, read = [PamSettings()], crontabs.read_lines
    own = {"pam_of": lambda *_: found[-1]}
    monkeypatch.setattr(crontabs, "read_lines", lambda it, **options: read(it, **options | own))
    return found


@contextmanager
def as_an_earlier_release():
    """Draft a line with copies of its host's variables, and a timer with its service translated."""

    def copy_variables(self, spec, _found, item, line):
        return with_pam(replace(spec, environment=self._variables(line)), line, item.pam)

    def translate(host, units, **_):
        return TimerJob(host, units, would_start_timer=True)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(LineEnvironment, "apply", copy_variables)
        patch.setattr(timers, "TimerJob", translate)
        patch.setattr(missed_times, "_IF_HOST_WAS_UP", Misfire())
        patch.setattr(adopted_jobs, "why_not_autonomous", lambda *_: "it is too old")
        yield


async def adopt(host, text=HEAD + LINE, *, is_old=False):
    """Adopt the first entry, and return the file. An old adoption is stored without a baseline."""
    host.write(text)
    with as_an_earlier_release() if is_old else nullcontext():
        [item] = (await host.adopt(ids=((await host.entries())[0].id,))).items
        assert item.result == "started", item.reason
        await host.settle()
    if is_old:
        [stored] = host.adoptions
        entry = replace(stored.entry, baseline=None)
        ADOPTIONS.of(host.backend.state)[stored.key] = replace(stored, entry=entry)
    return host.read()


def job(host):
    [found] = host.backend.state.jobs.values()
    return found


async def edit(host, **fields):
    await host.backend.services.jobs.patch(ADMIN, job(host).name, fields)


async def problem(host):
    """Check the host, and return the text of the open problem."""
    host.restart()
    await host.wait(1)
    found = await host.backend.services.get(ProblemService).list(
        ADMIN, ProblemsQuery(kind=("adoption",))
    )
    assert len(found.items) <= 1
    return "".join(it.detail for it in found.items)


def alerts(host):
    return [it.kind for it in host.backend.notifications(job(host).name) if "adoption" in it.kind]


async def update(host, **body):
    request = ops.UpdateRequest(jobs=() if "all" in body else (job(host).name,), **body)
    [item] = (await host.service.update(ADMIN, ops.JobsUpdate(body=request))).items
    await host.settle()
    return item


async def choose(host, choice, **body):
    given = ops.ChangeResponse(body=ops.ChangedJobs(jobs=(job(host).name,), **body))
    [item] = (await getattr(host.service, choice)(ADMIN, given)).items
    await host.settle()
    return item


async def outdated(host):
    return (await host.service.outdated(ADMIN, ReadInput())).items


CHANGES = {
    "restored": (lambda _: HEAD + LINE, "cron runs the entry in /etc/cron.d/app on n1 again"),
    "new release": (lambda _: HEAD + RELEASED, f"{GONE}; {SIMILAR}"),
    "new option": (lambda text: text + WITH_OPTION, SIMILAR),
    "second schedule": (lambda text: text + LINE.replace("0 3", "0 4"), SIMILAR),
    "disabled": (lambda _: f"{HEAD}#{LINE}", GONE),
    "absent": (lambda _: HEAD, GONE),
    "variable": (lambda text: text.replace("A=1", "A=2"), "A has another value"),
    "new variable": (lambda text: "B=1\n" + text, "B is now set"),
    "removed variable": (lambda text: text.replace("A=1\n", ""), "A is no longer set"),
    "recipient": (lambda text: text.replace('""', "ops"), "MAILTO has another value"),
    "edited command": (lambda text: text.replace(LINE, RELEASED), "its command or user"),
    "edited schedule": (lambda text: text.replace("0 3 *", "0 4 *"), "is now 0 4 * * *"),
}


@pytest.mark.parametrize("is_old", [True, False])
@pytest.mark.parametrize("name", CHANGES)
async def test_a_change_is_one_problem_until_it_is_undone(host, name, is_old):
    text, (change, words) = await adopt(host, is_old=is_old), CHANGES[name]
    assert await problem(host) == ""
    host.write(change(text))
    assert "conflict" in await host.states()
    assert words in await problem(host)
    assert "manage.py" not in await problem(host)
    host.write(text)
    assert (await problem(host), alerts(host)) == ("", ONE_ALERT)


async def test_a_deleted_crontab_is_noticed_within_a_minute(host):
    spool = "/var/spool/cron/crontabs/root"
    host.write("0 3 * * * report\n", spool)
    await adopt(host, "")
    assert await problem(host) == ""
    (host.root / spool[1:]).unlink()
    await host.wait(61)
    assert alerts(host) == ["adoption_problem"]


@pytest.mark.parametrize("is_cron_running", [True, False])
async def test_an_expired_account_is_a_change(host, pam, monkeypatch, is_cron_running):
    await adopt(host)
    monkeypatch.setattr(CronDaemon, "is_running", is_cron_running)
    assert await problem(host) == ""
    pam.append(PamSettings(expiry="the account root expired"))
    assert "the account root expired" in await problem(host)
    assert (await update(host)).result == "refused"


async def test_another_time_zone_is_a_change(host, monkeypatch):
    await adopt(host)
    monkeypatch.setattr(Machine, "zone", "Asia/Kathmandu")
    assert "the time zone" in await problem(host)
    await update(host)
    assert (job(host).spec.timezone, await problem(host)) == ("Asia/Kathmandu", "")


@pytest.mark.parametrize(("schedule", "zone"), [("@reboot", "Asia/Tokyo"), ("0 3 * * *", "UTC")])
async def test_a_time_zone_that_moves_no_run_is_no_change(host, monkeypatch, schedule, zone):
    monkeypatch.setattr(Machine, "zone", "Etc/UTC")
    await adopt(host, f"{HEAD}{schedule} root report\n")
    monkeypatch.setattr(Machine, "zone", zone)
    assert (await problem(host), alerts(host)) == ("", [])


@pytest.mark.parametrize("is_old", [True, False])
async def test_unrelated_edits_raise_nothing(host, pam, is_old):
    pam.append(PamSettings(environment={"SITE": "one", "PATH": "/opt"}))
    text = await adopt(host, HEAD + LINE + WITH_OPTION, is_old=is_old)
    pam.append(PamSettings(environment={"SITE": "two"}))
    marked = text.splitlines(keepends=True)[2]
    for edited in (
        "# a comment\n\n" + text,
        text + LINE.replace("report", "cleanup"),
        text + LINE.replace("manage.py", "other.py"),
        text + LINE.replace("/srv/", "/opt/"),
        text + LINE.replace("root", "backup"),
        text + "A=2\nMAILTO=ops\n",
        'A=1\nMAILTO=""\n' + WITH_OPTION + marked,
        text.replace("--days 7", "--days 9"),
        HEAD + marked,
    ):
        host.write(edited)
        assert await problem(host) == "", edited
    assert alerts(host) == []


async def test_only_a_gap_in_its_own_file_suspends_the_check(host, monkeypatch):
    def read(path, real=files.read):
        if path.name == unreadable:
            raise PermissionError(13, "Permission denied")
        return real(path)

    await adopt(host)
    host.write("")
    host.write("", FILE + "le")
    monkeypatch.setattr(files, "read", read)
    unreadable = "app"
    assert (await problem(host), (await choose(host, "keep")).result) == ("", "refused")
    unreadable = "apple"
    assert GONE in await problem(host)
    unreadable = "app"
    assert GONE in await problem(host)


async def test_keep_accepts_only_the_state_that_was_seen(host):
    text = await adopt(host)
    host.write(text.replace("A=1", "A=2"))
    seen = await choose(host, "keep", dry_run=True)
    assert await problem(host)
    await choose(host, "keep", versions={seen.id: seen.version})
    assert (await problem(host), alerts(host)) == ("", ONE_ALERT)

    host.write(text.replace("A=1", "A=3"))
    assert (await choose(host, "keep", versions={seen.id: seen.version})).result == "refused"
    assert "A has another value" in await problem(host)
    host.write(text)
    assert (await problem(host), job(host).spec.environment["A"]) == ("", "1")


async def test_a_kept_job_without_a_line_detects_a_new_one(host):
    await adopt(host)
    host.write(HEAD)
    await choose(host, "keep")
    assert await problem(host) == ""
    host.write(HEAD + RELEASED)
    assert SIMILAR in await problem(host)


async def test_an_update_leaves_a_kept_line_to_cron(host):
    host.write(await adopt(host) + WITH_OPTION)
    await choose(host, "keep")
    host.write(host.read().replace("A=1", "A=2"))
    await update(host)
    assert (await host.states(), await problem(host)) == (["adopted", "unmanaged"], "")


async def test_a_pause_ends_the_problem_until_the_job_is_resumed(host):
    await adopt(host)
    host.write(HEAD)
    assert await problem(host)
    await choose(host, "pause")
    assert (job(host).spec.paused, await problem(host)) == (True, "")
    await edit(host, paused=False)
    assert GONE in await problem(host)


async def test_a_restored_line_cannot_be_kept_and_a_pause_leaves_it_to_cron(host):
    await adopt(host)
    host.write(HEAD + LINE)
    assert "twice" in (await choose(host, "keep")).reason
    await choose(host, "pause")
    assert (job(host).spec.paused, await host.states()) == (True, ["unmanaged"])


@pytest.mark.parametrize("name", [it for it in CHANGES if CHANGES[it][1] != GONE])
async def test_an_update_ends_the_problem_and_a_release_restores_one_line(host, name):
    changed = CHANGES[name][0](await adopt(host))
    await edit(host, timeout_seconds=50)
    host.write(changed)
    assert await problem(host)
    assert (await update(host, dry_run=True, accept=("mail",))).host_changes
    assert host.read() == changed

    assert (await update(host, all=True, accept=("mail", "replace"))).result == "started"
    spec = job(host).spec
    assert changed.endswith(f"{spec.origin.line}\n")
    assert spec.origin.line.partition("root ")[2].partition(" && ")[0] in spec.script
    assert (await problem(host), alerts(host), spec.timeout_seconds) == ("", ONE_ALERT, 50)
    assert (await host.states(), (await update(host)).result) == (["adopted"], "unchanged")
    await host.release()
    await host.settle()
    assert await host.states() == ["unmanaged"]


@pytest.mark.parametrize(("second", "expected"), [(30, ["job", "job"]), (55, ["cron", "job"])])
async def test_each_minute_of_a_replacing_line_runs_once(host, second, expected):
    await adopt(host, "* * * * * root report\n")
    host.write("* * * * * root nice report\n")
    await host.wait_for_second(second)
    await update(host)
    await host.wait(125)
    assert host.owners("report", job(host).name)[:2] == expected


async def test_a_second_job_for_a_similar_line_needs_a_confirmation(host):
    host.write(await adopt(host) + WITH_OPTION)
    [item] = (await host.adopt()).items
    assert (item.result, item.kinds) == ("refused", {"duplicate"})
    await choose(host, "keep")
    assert (await host.adopt()).items[0].result == "started"


async def test_a_user_chooses_among_equally_similar_lines(host):
    await adopt(host)
    host.write(HEAD + RELEASED + RELEASED.replace("/2", "/3"))
    assert "several lines" in (await update(host)).reason
    await update(host, entry=(await host.entries(q="releases/3"))[0].id)
    assert "releases/3" in job(host).spec.script


async def test_an_update_refuses_another_line_than_that_of_its_preview(host):
    await adopt(host)
    host.write(HEAD + RELEASED)
    seen = await update(host, dry_run=True)
    host.write(HEAD + WITH_OPTION)
    assert "since the preview" in (await update(host, versions={seen.id: seen.version})).reason


async def test_an_edit_that_hides_the_change_needs_a_confirmation(host):
    await adopt(host)
    await edit(host, script="mine\n")
    host.write(HEAD + RELEASED)
    item = await update(host)
    assert (item.result, item.kinds) == ("refused", {"edits"})
    await update(host, accept=("edits",))
    assert (job(host).spec.script, await problem(host)) == ("mine\n", "")


@pytest.mark.parametrize("name", ["new release", "variable", "new variable", "edited schedule"])
@pytest.mark.parametrize("variables", [{}, {"MINE": "x"}])
@pytest.mark.parametrize("guard", ["secrets", "nodes"])
async def test_a_host_cannot_change_a_job_with_more_rights(host, name, guard, variables):
    text = await adopt(host)
    await edit(
        host, environment=variables, target={"nodes": ["n1", "n2"][: 1 + (guard == "nodes")]}
    )
    spec = replace(job(host).spec, secrets=("KEY",) if guard == "secrets" else ())
    host.backend.state.put_job(replace(job(host), spec=spec))
    host.write(CHANGES[name][0](text))
    assert ((await update(host)).result, job(host).spec) == ("refused", spec)


async def test_a_job_whose_line_is_gone_can_be_released(host):
    await adopt(host)
    host.write("")
    assert await problem(host)
    [item] = (await host.release()).items
    assert item.notes[0].endswith(LINE.strip())
    assert (job(host).spec.paused, await problem(host), await host.states()) == (True, "", [])


@pytest.mark.parametrize("name", ["variable", "new variable", "removed variable", "new release"])
async def test_a_change_from_before_the_upgrade_is_noticed(host, name):
    change, words = CHANGES[name]
    host.write(change(await adopt(host, is_old=True)))
    assert words in await problem(host)


@pytest.mark.parametrize("edits", [{}, {"MINE": "x"}, {"A": "mine"}, {"SITE": "mine"}], ids=str)
async def test_an_update_drops_the_copied_variables_and_keeps_edits(host, pam, edits):
    pam.append(PamSettings(environment={"SITE": "one"}, open_files=99, nice=5))
    await adopt(host, is_old=True)
    pam.pop()
    await edit(host, environment=edits)
    before = job(host).spec
    assert (await problem(host), await outdated(host), job(host).spec) == (
        "",
        [before.name],
        before,
    )

    await update(host, all=True)
    spec = job(host).spec
    assert spec.environment == {"SHELL": "/bin/sh", "PATH": "/usr/bin:/bin", "A": "1"} | edits
    assert (spec.nice, spec.limits.open_files, spec.misfire.if_host_was_up) == (0, None, True)
    assert (await problem(host), await outdated(host)) == ("", [])


async def test_an_update_merges_changed_and_edited_variables(host):
    text = await adopt(host, "B=1\n" + HEAD + LINE)
    await edit(host, environment={"MINE": "x"})
    host.write(text.replace("A=1", "A=2").replace("B=1", "C=1"))
    await update(host)
    assert [*map(job(host).spec.environment.get, ["A", "B", "C", "MINE"])] == ["2", None, "1", "x"]


@pytest.fixture
def systemd(host, monkeypatch):
    fake = FakeSystemd(host.root, monkeypatch)
    fake.now = host.now()
    fake.add(timer="OnCalendar=daily", service="User=backup")
    return fake


def rewrite(systemd, name, old, new):
    path = systemd.units / name
    path.write_text(path.read_text().replace(old, new))
    systemd.reload()


@pytest.mark.parametrize("is_old", [True, False])
async def test_a_changed_service_matters_only_to_a_translated_script(host, systemd, is_old):
    await adopt(host, "", is_old=is_old)
    assert await problem(host) == ""
    rewrite(systemd, "a.service", "/bin/true", "/bin/false")
    assert ("its service was changed" in await problem(host)) == is_old
    item = await update(host)
    assert item.result == ("started" if is_old else "unchanged"), item.reason
    assert ("a.service" in job(host).spec.script, await problem(host)) == (True, "")


@pytest.mark.parametrize(
    ("new", "words"),
    [("weekly", "now OnCalendar=weekly"), ("daily\nPersistent=true", "Persistent")],
)
async def test_the_settings_of_a_timer_are_watched(host, systemd, new, words):
    await adopt(host, "")
    before = job(host).spec
    rewrite(systemd, "a.timer", "daily", new)
    assert words in await problem(host)
    await update(host)
    assert (job(host).spec != before, await problem(host)) == (True, "")


async def test_an_edited_translation_never_becomes_a_script_of_root(host, systemd):
    await adopt(host, "", is_old=True)
    await edit(host, script="mine\n")
    assert (await update(host)).result == "started"
    assert (job(host).spec.script, job(host).spec.user) == ("mine\n", "backup")
    rewrite(systemd, "a.service", "/bin/true", "/bin/false")
    assert "its service was changed" in await problem(host)
    assert (await update(host)).result == "refused"


async def test_a_line_added_beside_the_entry_does_not_silently_replace_it(host):
    host.write(await adopt(host) + WITH_OPTION.replace("0 3 * * *", "0 4 * * 0"))
    assert SIMILAR in await problem(host)
    item = await update(host, all=True)
    assert (item.result, item.kinds) == ("refused", {"replace"})
    assert job(host).spec.schedule == ("0 3 * * *",)


async def test_an_old_difference_does_not_hold_back_an_update(host):
    await adopt(host, "MAILTO=dba@example.com\n0 3 * * * root report\n", is_old=True)
    host.write("", "/usr/sbin/sendmail")
    item = await update(host, all=True)
    assert any("cron emails any output to dba@example.com" in it for it in item.warnings)
    assert (item.result, await outdated(host)) == ("started", [])


async def test_a_job_warns_of_its_conflict_and_of_settings_that_miss_its_service(host):
    await adopt(host)
    host.write(HEAD)
    await problem(host)
    await edit(host, script=starting_fields("a.service")["script"], user="app")
    await host.node.follow()  # the warnings wait for the node to confirm the edit
    found = await host.backend.services.jobs.checks.warnings(ADMIN, JobQuery(job=job(host).name))
    assert GONE in found.conflict
    for words in ("Only root can start", "gets none of its variables"):
        assert words in " ".join(found.warnings)


async def test_a_definition_that_drops_run_like_gets_a_warning(host):
    await adopt(host)
    await edit(host, run_like="cron")
    warner = JobWarnings(host.backend.state, ADMIN, host.now(), ())
    for value, count in (("cron", 0), ("", 1)):
        found = await warner.of(replace(job(host).spec, run_like=value), job(host))
        assert sum("Without run_like" in it for it in found) == count


async def test_a_full_disk_does_not_suspend_the_check(host, monkeypatch):
    def fail(*_):
        raise OSError(28, "No space left on device")

    await adopt(host)
    monkeypatch.setattr("croncord.features.discovery.host.requests.store_retargeted_jobs", fail)
    host.write(HEAD)
    assert GONE in await problem(host)


async def test_update_names_a_scan_that_failed_once(host, monkeypatch):
    host.write((await adopt(host)).replace("A=1", "A=2"))
    hosts = host.backend.services.get(Hosts)
    working = hosts._ask_nearby

    async def fail_once(*_, **__):
        monkeypatch.setattr(hosts, "_ask_nearby", working)
        raise Unreachable("the host did not finish within 8 s")

    monkeypatch.setattr(hosts, "_ask_nearby", fail_once)
    item = await update(host)
    assert item.result == "refused"
    assert "the host did not finish within 8 s" in item.reason
    assert (await update(host)).result == "started"
