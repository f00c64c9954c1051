"""Who is notified about an adopted line, and which differences need a confirmation."""

import pwd
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from croncord.domain.notifications.model import DEFAULT_KINDS, Notify, Smtp
from croncord.domain.runs.lifecycle import Reason
from croncord.features.discovery.host.cron_daemon import CronDaemon
from croncord.features.discovery.host.machine import Process
from croncord.features.imports.crontab.dialects import CRONIE
from croncord.features.imports.operations import ImportWish
from croncord.state.notifications.channels import SetNotifySettings
from croncord.text.exit_status.guards import NOTHING_TO_DO
from tests.support.backend.cron_host import FILE, cron_host
from tests.support.backend.services import ADMIN

LINE = "0 3 29 2 * root "
DBA = "dba@example.com"


@pytest.fixture
async def host():
    async with cron_host() as opened:
        yield opened


@pytest.fixture
async def mailing(host):
    host.write("", "/usr/sbin/sendmail")
    state = host.backend.state
    await set_smtp_host(host, "mail.example.com")
    for name, to in {"all": (DBA, "boss@example.com"), "dba": (DBA,)}.items():
        state.channels[name] = replace(state.channels["ops"], name=name, kind="email", to=to)
    return host


async def set_smtp_host(host, name):
    settings = replace(host.backend.state.notify_rule, smtp=Smtp(host=name))
    await host.backend.do(SetNotifySettings(at=host.now(), settings=settings))


async def without_channels(host):
    settings = replace(host.backend.state.notify_rule, channels=())
    await host.backend.do(SetNotifySettings(at=host.now(), settings=settings))


def use_cronie(monkeypatch, options):
    def as_cronie(daemon, machine):
        initialize(daemon, machine)
        daemon.cron, daemon.is_debian = CRONIE, False
        daemon.process = Process(["crond", *options.split(), ""], 0, Path("absent"))

    initialize = CronDaemon.__init__
    monkeypatch.setattr(CronDaemon, "__init__", as_cronie)


async def adopt(host, command, above="", **body):
    host.write(f"{above}\n{LINE}{command}\n")
    [item] = (await host.adopt(**body)).items
    job = host.backend.state.job_named(item.job)
    return item, job and job.spec


async def test_each_kind_of_difference_needs_its_confirmation(host):
    item, spec = await adopt(host, "service croncord start", "#Ansible: up", accept=("managed",))
    assert (item.result, item.kinds, spec) == ("refused", {"managed", "watchdog"}, None)
    assert item.reason.endswith("add --accept watchdog")
    assert not item.warnings
    assert (await host.adopt(accept=("managed", "watchdog"))).items[0].result == "started"


async def test_requests_and_drafts_have_what_release_0_7_needs(host):
    sent, answer = [], host.answer

    async def noted(data, is_change):
        sent.extend([data, reply := await answer(data, is_change)])
        return reply

    host.answer = noted
    host.backend.state.level = 7
    await adopt(host, "report")
    request, reply = map(msgspec.msgpack.decode, sent[:2])
    assert (request["level"], reply["drafts"][0]["differences"]) == (7, [])


@pytest.mark.parametrize("above", [f"MAILTO={DBA.upper()}", ""])
async def test_output_also_goes_to_the_channel_of_the_recipient(mailing, above):
    mailing.write(f"root: admin # a comment\nadmin:\n  {DBA}\n", "/etc/aliases")
    item, spec = await adopt(mailing, "report", above)
    assert spec.notify == Notify(on=(*DEFAULT_KINDS, "output"), channels=("ops", "dba"))
    assert any(it.endswith("sends that to ops, dba") for it in item.notes)


async def test_without_sendmail_no_output_is_sent(host):
    assert (await adopt(host, "report &", f"MAILTO={DBA}"))[1].notify == Notify()


FIND = "find /var/tmp/app -mtime +7 -delete"


async def test_without_sendmail_or_a_channel_nothing_is_lost(host):
    await without_channels(host)
    assert (await adopt(host, FIND))[0].result == "started"


@pytest.mark.parametrize("above", ["", "MAILTO=root", "MAILTO=root@localhost"])
@pytest.mark.parametrize("accept", [(), ("mail",)])
async def test_any_channel_replaces_a_local_mailbox(mailing, above, accept):
    item, spec = await adopt(mailing, FIND, above, accept=accept)
    assert (item.result, item.differences, "output" in spec.notify.on) == ("started", [], True)


async def test_a_local_mailbox_without_a_channel_needs_one_step_or_a_confirmation(mailing):
    await without_channels(mailing)
    item, _ = await adopt(mailing, FIND)
    [difference] = item.differences
    assert difference.text.endswith("`croncord notification set-channel NAME KIND --default`")
    assert (await mailing.adopt(accept=("mail",))).items[0].result == "started"


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("/etc/aliases", "root: ops@example.com"),
        ("/etc/aliases", "root: |/usr/bin/open-ticket"),
        (f"{pwd.getpwuid(0).pw_dir}/.forward", "ops@example.com"),
    ],
)
async def test_forwarded_mail_of_a_local_user_needs_a_confirmation(mailing, name, text):
    mailing.write(f"{text}\n", name)
    assert (await adopt(mailing, FIND))[0].kinds == {"mail"}


async def test_with_an_empty_mailto_no_output_is_sent(mailing):
    assert (await adopt(mailing, "report &", 'MAILTO=""'))[1].notify == Notify()


async def test_a_channel_without_an_smtp_server_is_no_replacement(mailing):
    await set_smtp_host(mailing, "")
    assert "--smtp-host" in (await adopt(mailing, "report", f"MAILTO={DBA}"))[0].reason


@pytest.mark.parametrize(
    ("command", "differences"),
    [
        ("report >/dev/null 2>&1", 0),
        ("cd /srv && [ -f a ] && { one; two; } >>log 2>>errors", 0),
        ("pgrep a >/dev/null || report 2>&1 | logger -t report", 0),
        ("exec >log 2>&1; report &", 0),
        ("/bin/bash -l -c 'cd /srv && rake &>>log'", 0),
        ("report >/dev/null", 1),
        ("report 2>&1 >/dev/null", 1),
        ("one; two >/dev/null 2>&1", 1),
        ("dump | gzip >a 2>/dev/null", 1),
        ("one & two & wait", 1),
        ("report &", 2),
        ("(sleep 5; report) &", 2),
    ],
)
async def test_only_output_that_is_lost_needs_a_confirmation(
    mailing, monkeypatch, command, differences
):
    use_cronie(monkeypatch, "-n")
    item, _ = await adopt(mailing, command, "MAILTO=other@example.com")
    assert [it.kind for it in item.differences] == ["mail"] * differences


@pytest.mark.parametrize(
    ("options", "command", "has_output", "has_channel"),
    [
        ("-n", "report", True, True),
        ("-n", "-n report", False, True),
        ("-ns", "report", False, False),
        ("-m off", "report", False, False),
        ("-mmsmtp", "report", True, True),
    ],
)
async def test_the_options_of_cronie_are_followed(
    mailing, monkeypatch, options, command, has_output, has_channel
):
    use_cronie(monkeypatch, options)
    notify = (await adopt(mailing, command, f"MAILTO={DBA}"))[1].notify
    assert ("output" in notify.on, "dba" in notify.channels) == (has_output, has_channel)


async def test_an_adopted_job_has_the_script_of_an_imported_one(host):
    text = "@daily root flock -n lock report | logger%input\n"
    wish = ImportWish(text=text, kind="system-crontab", file=FILE, node="n1", paused=True)
    await host.backend.imports.run(ADMIN, wish)
    [imported] = host.backend.state.jobs.values()
    item, spec = await adopt(host, "flock -n lock report | logger%input")
    assert (item.job, spec.script) == (imported.name, imported.spec.script)
    assert spec.script.endswith("\nflock -n lock report | logger\n")


@pytest.mark.parametrize(
    ("line", "warning"),
    [
        ("@reboot root daemon 2>&1", "drain"),
        ("@reboot root daemon 2>&1 &", None),
        ("@daily root sh -c 'test -f a && work'", None),
        ("@daily root run-one report", "`run-one report`"),
        ("@daily root work && test -s out && ping", "`test -s out`"),
        ("@daily root df | grep -q full", "`df | grep -q full`"),
        ("@daily root df | grep full", None),
        ("@daily root flock -n lock work | logger", None),
        ("@daily root flock -n lock work || true", None),
        ("@daily root pgrep a && flock -n lock work", None),
    ],
)
async def test_a_possible_false_alert_needs_a_confirmation_and_a_daemon_a_warning(
    host, line, warning
):
    host.write(f"{line}\n")
    [item] = (await host.adopt(dry_run=True)).items
    assert item.result == ("ready" if warning in (None, "drain") else "refused")
    texts = [*item.warnings, *(it.text for it in item.differences)]
    if line.startswith("@reboot"):
        assert "after a boot needs the cluster" in texts.pop()
    assert [warning in it for it in texts] == ([True] if warning else [])


async def test_only_work_repairs_the_failure_of_an_adopted_job(host):
    item, _ = await adopt(host, "test -f input && report")
    await host.settle()
    backend, seen = host.backend, []
    for code in (1, NOTHING_TO_DO, 1, NOTHING_TO_DO, 0):
        await backend.start(item.job)
        reason = Reason.NOTHING_TO_DO if code == NOTHING_TO_DO else None
        state = "failed" if code == 1 else "succeeded"
        await backend.end(item.job, state, exit_code=code, reason=reason)
        seen.append((len(backend.state.failures), backend.state.job_named(item.job).failures))

    assert seen == [(1, 1), (1, 1), (1, 2), (1, 2), (0, 0)]
    assert [it.kind for it in backend.notifications(item.job)] == ["failure", "failure", "recovery"]
