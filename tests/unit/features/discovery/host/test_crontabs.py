"""The list of a host's crontab entries, on sample files."""

import os
import tempfile
from datetime import timedelta
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from croncord.features.discovery.host.crontabs import USER_ENTRIES_MAX
from croncord.features.discovery.messages import ENTRIES_MAX
from tests.support.system.sample_host import APP, SPOOL, START, SampleHost

LINE = "*/5 * * * * root /opt/sync --all\n"
EVE, ZOE = f"{SPOOL}/eve", f"{SPOOL}/zoe"


@pytest.fixture
def host(tmp_path):
    return SampleHost(tmp_path)


def test_entries_of_all_places_are_listed(host):
    host.write("/etc/crontab", "# comment\nMAILTO=ops\n" + LINE)
    host.write(APP, "@reboot www-data /opt/warm\n")
    host.write(ZOE, "0 3 * * *\tbackup  now\n")
    host.write("/etc/cron.daily/rotate", "").chmod(0o700)
    for ignored in (
        f"{APP}.dpkg-old",
        EVE.replace("eve", "tmp.a1b2c3"),
        "/etc/cron.daily/not-executable",
    ):
        host.write(ignored, LINE)
    host.write("/usr/sbin/sendmail", "")
    inventory = host.scan(drafts="all")
    assert [(it.file, it.line, it.user, it.schedule, it.command) for it in inventory.entries] == [
        ("/etc/crontab", 3, "root", "*/5 * * * *", "/opt/sync --all"),
        (APP, 1, "www-data", "@reboot", "/opt/warm"),
        (ZOE, 1, "zoe", "0 3 * * *", "backup  now"),
        ("/etc/cron.daily/rotate", 0, "root", "@daily", "/etc/cron.daily/rotate"),
    ]
    assert inventory.entries[0].next_runs[0] == START + timedelta(minutes=3, seconds=40)
    assert [it.mail_to for it in inventory.drafts] == ["ops", "www-data", "zoe"]
    assert inventory.gaps == ()


@pytest.mark.parametrize("has_adoption", [False, True])
def test_looking_changes_nothing(host, tmp_path, has_adoption):
    host.write(APP, LINE)
    if has_adoption:
        host.adopt(APP)
    host.write("/etc/cron.d/.croncord_0123456789", "left by a crash")

    def snapshot():
        paths = [tmp_path, *tmp_path.rglob("*")]
        return {it: (it.stat().st_mtime_ns, it.stat().st_ctime_ns) for it in paths}

    before = snapshot()
    host.scan(drafts="all")
    assert snapshot() == before


def test_id_depends_on_the_line_and_its_file_but_not_on_its_position(host):
    host.write(APP, LINE * 2)
    host.write(f"{APP}2", LINE)
    ids = [it.id for it in host.scan().entries]
    assert len(set(ids)) == 3
    host.write(APP, f"# new\n@daily root other\n\n  {LINE}A=b\n{LINE}")
    assert [it.id for it in host.scan().entries][1:] == ids


def test_line_without_an_equivalent_job_is_active_but_cannot_be_adopted(host):
    host.write(
        APP, b"0 0 30 2 * root a\n@daily root caf\xe9\n@daily root a\r\nA-B=c\n@daily root a\n"
    )
    inventory = host.scan(drafts="all")
    assert [it.line for it in inventory.entries] == [1, 2, 3, 5]
    assert all(it.is_active and it.obstacle for it in inventory.entries)
    assert inventory.drafts == ()


def test_marked_setting_is_only_a_comment(host):
    host.write(APP, f"# CronCord runs this since 2026-01-01T00:00:00Z (job a): A=b\n{LINE}")
    [draft] = host.scan(drafts="all").drafts
    assert "A" not in draft.spec.environment


def test_preview_warns_of_configuration_management(host):
    host.write(APP, f"#Ansible: sync\n{LINE}")
    assert "Ansible will write" in host.scan(drafts="all").drafts[0].differences[0].text


@pytest.mark.parametrize(
    "line",
    [
        "@daily root mysqldump -phunter2 app",
        "0 0 30 2 * root mysqldump -phunter2 app",
        "* * * * * PGPASSWORD=hunter2 psql",
        "mysqldump -u root --quick -phunter2 app",
        'DB="a"hunter2',
        'DB = "hunter2',
        'A-B="a" hunter2\n@daily root a',
        "@daily root sshpass -p hunter2 true",
        "@daily root mysql -phunter2 caf\udce9",
    ],
)
def test_credential_is_in_no_entry_name_or_note(host, line):
    host.write(APP, f"{line}\n".encode(errors="surrogateescape"))
    inventory = host.scan(drafts="all")
    texts = [(it.spec.name, it.notes, it.warnings) for it in inventory.drafts]
    assert inventory.entries
    assert "hunter2" not in repr((inventory.entries, inventory.gaps, texts))


def test_file_name_that_is_not_utf8_is_listed(host):
    host.write(f"{SPOOL}/caf\udce9", "@daily a\n")
    [entry] = host.scan(drafts="all").entries
    assert (entry.user, bool(entry.obstacle)) == ("caf\ufffd", True)


def test_pipe_is_named_and_hides_nothing(host):
    host.write(ZOE, "@daily a\n")
    os.mkfifo(host.machine.path(EVE))
    inventory = host.scan()
    assert inventory.gaps == (f"cannot read {EVE}: not a regular file",)
    assert [it.file for it in inventory.entries] == [ZOE]


HUGE = {
    "too large": b"#" * (2 * 2**20 + 1),
    "many entries": b"".join(b"* * * * * job %d\n" % it for it in range(9000)),
    "many blank lines": b"\n" * 2_000_000 + b"@daily a\n",
    "many errors": b"a\n" * 1_000_000,
    "long invalid lines": (b"* * * * * " + b"\xff" * 990 + b"\n") * 2000,
    "one long line": b"1," * 1_000_000 + b"1 * * * * a\n",
    "many settings": b"".join(b"A%d=%s\n" % (it, b"b" * 900) for it in range(100))
    + b"@daily a\n" * 500,
}


@pytest.mark.full
@pytest.mark.heavy
@pytest.mark.parametrize("case", HUGE)
def test_huge_crontab_of_one_user_hides_no_other_entry(host, case):
    host.write(EVE, HUGE[case])
    host.write(ZOE, "@daily a\n")
    host.write("/etc/cron.daily/rotate", "").chmod(0o755)
    inventory = host.scan(drafts="all")
    assert {it.user for it in inventory.entries} >= {"zoe", "root"}
    assert len(inventory.entries) <= USER_ENTRIES_MAX + 2
    assert [EVE in it for it in inventory.gaps] == [True]
    assert host.move(host.adoptions(ZOE)[0]).outcome == "done"


@pytest.mark.full
@pytest.mark.heavy
@pytest.mark.parametrize("command", ["a", "a" * 990], ids=["count", "size"])
def test_reply_of_a_host_with_too_many_entries_names_the_rest(host, command):
    host.write(APP, f"@daily root {command}\n" * (ENTRIES_MAX + 1))
    inventory = host.scan(is_brief=True)
    last = inventory.entries[-1].line
    assert inventory.gaps == (f"{APP} is listed only up to line {last:,}, because of size limits",)


WORDS = st.sampled_from(
    [
        *(b"* * * * * ", b"@daily ", b"CRON_TZ=", b"SHELL=", b"HOME=", b"MAILTO=", b"CRONCORD_A="),
        *(b"# CronCord runs this since 0001-01-01T00:00:00Z (job a): ", b"\n", b"\n", b" ", b"\t"),
        *(b"9" * 5000, b"*/", b"-", b"=", b"%", b"\\", b'"', b"'", b"\0", b"\r", b"\x0c", b"\xff"),
        *(b"a", b"/", b"$(", b"{{", b"&&", b"\x1b[2J", "\u202e\u0663\xa0".encode(), b"docker run "),
    ]
)


@pytest.mark.full
@pytest.mark.heavy
@settings(max_examples=40)
@given(st.lists(st.lists(WORDS, max_size=12).map(b"".join), min_size=10, max_size=10))
def test_any_text_gives_a_valid_reply(texts):
    with tempfile.TemporaryDirectory() as root:
        host = SampleHost(Path(root))
        for number, text in enumerate(texts):
            host.write(f"{SPOOL}/user{number}", text + b" * * * * a\n")
            host.write(f"{APP}{number}", b"@daily root " + text + b"\n")
        assert host.scan(drafts="all").gaps == ()
