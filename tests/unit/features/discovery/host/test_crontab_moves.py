"""Adoption and release of crontab lines, on sample files."""

import os
import struct
import tempfile
from datetime import timedelta
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from croncord.features.discovery.host import files
from tests.support.system.sample_host import APP, SPOOL, START, SampleHost

LINE = "* * * * * root /opt/sync\n"
OTHER = "0 3 * * * root /opt/report\n"
ADA, EVE = f"{SPOOL}/ada", f"{SPOOL}/eve"


@pytest.fixture
def host(tmp_path):
    host = SampleHost(tmp_path)
    host.write(APP, LINE + OTHER)
    return host


def marker(order, at="2026-03-04T05:06:20Z"):
    return f"# CronCord runs this since {at} (job {order.job_id}): "


def test_adoption_comments_out_one_line_and_release_restores_it(host):
    order = host.adopt(APP)
    assert host.read(APP).decode() == marker(order) + LINE + OTHER
    assert [(it.marker, it.is_active) for it in host.entries(APP)] == [
        (order.job_id, False),
        (None, True),
    ]
    host.wait(60)
    assert host.move(order, "prepare_release").outcome == "ready"
    assert host.read(APP).decode() == marker(order) + LINE + OTHER
    result = host.move(order, "release")
    assert (result.outcome, result.at) == ("done", host.now)
    assert host.read(APP).decode() == LINE + OTHER
    assert host.scan().released == (order.job_id,)


COMMANDS = st.sampled_from(
    [b"a", b"a  ", b"date +\\%F", b"cat%one%two", b"echo '#'", "é ☃".encode(), b"x" * 990]
)
ENTRIES = st.tuples(
    st.sampled_from([b"", b" ", b"\t \t"]),
    st.sampled_from([b"* * * * * root ", b"1\t2  3 4 *\troot\t", b"@reboot root "]),
    COMMANDS,
).map(b"".join)
COMMENTS = st.binary(max_size=20).map(lambda it: b"#" + it.replace(b"\n", b""))
OTHERS = COMMENTS | st.sampled_from(
    [
        *(b"", b" \t", b"A = 'b'", b"A=b\r", b"#\xef\xbb\xbf\0\x0c\x0b\x1c\x85\xff\r"),
        *("#\u2028".encode(), b"#" * 70_000, b"* * * * * root caf\xe9", b"* * * * * root a\r"),
        *(b"* * * * * root a\x0cb", b"* * * * * root a\0"),
    ]
)


@pytest.mark.full
@pytest.mark.heavy
@settings(max_examples=40)
@given(st.lists(ENTRIES | OTHERS, max_size=12), ENTRIES, st.just(b"") | COMMENTS, st.randoms())
def test_release_restores_every_byte_and_ids_stay(lines, entry, end, random):
    original = b"\n".join([entry, *lines, entry, end])
    with tempfile.TemporaryDirectory() as root:
        host = SampleHost(Path(root))
        host.write(APP, original)
        ids = [it.id for it in host.entries(APP)]
        orders = host.adoptions(APP)
        assert len(orders) >= 2
        for action in ("adopt", "release"):
            random.shuffle(orders)
            cut = random.randrange(len(orders))
            for part in (orders[:cut], orders[cut:]):
                assert all(it.outcome == "done" for it in host.move_all(part, action))
                assert [it.id for it in host.entries(APP)] == ids
            if action == "adopt":
                assert host.read(APP).count(b"# CronCord runs") == len(orders)
        assert host.read(APP) == original


@pytest.mark.parametrize(
    "content",
    [b"\xef\xbb\xbf" + LINE.encode(), LINE.encode()[:-1], b"* * * * * root /opt/sync\r\n"],
    ids=["BOM", "no final newline", "CRLF"],
)
def test_line_that_cron_does_not_run_as_written_is_not_adopted(host, content):
    order = host.adoptions(APP)[0]
    host.write(APP, content)
    assert host.move(order).outcome == "refused"
    assert host.read(APP) == content


def test_owner_mode_and_attributes_survive(host):
    path = host.machine.path(APP)
    if os.geteuid() == 0:
        os.chown(path, 1234, 4321)
    entries = ((1, 6, -1), (2, 4, 77), (4, 4, -1), (16, 4, -1), (32, 0, -1))
    acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *it) for it in entries)
    os.setxattr(path, "system.posix_acl_access", acl)
    os.setxattr(path, "user.note", b"\0\xff")
    path.chmod(0o440)

    def attributes():
        status = path.stat()
        values = {it: os.getxattr(path, it) for it in os.listxattr(path)}
        return status.st_uid, status.st_gid, status.st_mode, values

    before = attributes()
    order = host.adopt(APP)
    assert attributes() == before
    host.move(order, "release")
    assert attributes() == before
    os.removexattr(path, "system.posix_acl_access")
    os.setxattr(path.parent, "system.posix_acl_default", acl)
    before = attributes()
    host.adopt(APP)
    assert attributes() == before


def test_each_change_has_a_modification_time_in_another_second(host):
    path = host.machine.path(APP)
    times = [int(path.stat().st_mtime)]
    host.adopt(APP)
    assert int(path.stat().st_mtime) not in times


@pytest.mark.parametrize(("second", "retry"), [(0, 10), (9, 1), (50, 20), (59, 11)])
def test_nothing_changes_near_the_minute_boundary(host, second, retry):
    adopted, new = host.adopt(APP), host.adoptions(APP)[0]
    before, host.now = host.read(APP), START.replace(second=second)
    results = (host.move(new), host.move(adopted, "prepare_release"), host.move(adopted, "release"))
    assert [it.outcome for it in results] == ["wait", "wait", "ready"]
    assert {it.retry_seconds for it in results} == {retry}
    assert host.read(APP) == before


def test_release_waits_until_the_clock_passes_the_last_scheduled_time(host):
    order = host.adopt(APP)
    assert host.move(order, "release", after=START + timedelta(seconds=40)).outcome == "ready"
    assert host.entries(APP)[0].marker == order.job_id


@pytest.mark.parametrize(
    "content", [OTHER, LINE.replace("sync", "sync2"), "PATH=/opt\n" + LINE], ids=str.strip
)
def test_entry_that_changed_after_the_preview_is_refused(host, content):
    order = host.adoptions(APP)[0]
    host.write(APP, content)
    result = host.move(order)
    assert (result.outcome, "after the preview" in result.reason) == ("refused", True)
    assert host.read(APP).decode() == content


def test_entry_that_only_moved_is_adopted(host):
    order = host.adoptions(APP)[0]
    host.write(APP, "# new\n" + OTHER + LINE)
    assert host.move(order).outcome == "done"
    assert host.read(APP).decode() == "# new\n" + OTHER + marker(order) + LINE


def test_cancel_finishes_only_an_adoption_that_has_begun(host):
    order = host.adoptions(APP)[0]
    assert host.move(order, "cancel").outcome == "refused"
    first = host.move(order)
    host.wait(100)
    assert host.move(order, "cancel") == first


def test_only_one_job_adopts_an_entry(host):
    order = host.adoptions(APP)[0]
    rival = type(order)(action="adopt", job_id="rival", entry=order.entry)
    assert [it.outcome for it in host.move_all([order, rival])] == ["done", "refused"]
    assert host.move(rival).reason == "another job has adopted the entry"


def test_entry_that_came_back_is_adopted_again_and_released_once(host):
    order = host.adopt(APP)
    host.write(APP, host.read(APP) + LINE.encode())
    host.wait(60)
    again = host.move(order, entry=host.adoptions(APP)[1].entry, after=START)
    assert (again.outcome, again.at) == ("done", host.now)
    assert host.move(order, "release").outcome == "done"
    assert host.read(APP).decode() == OTHER + LINE


def test_release_of_an_entry_that_came_back_removes_the_disabled_copy(host):
    order = host.adopt(APP)
    host.write(APP, host.read(APP) + LINE.encode())
    for _ in range(2):
        result = host.move(order, "release")
        assert (result.outcome, result.at) == ("done", None)
    assert host.read(APP).decode() == OTHER + LINE


def test_release_keeps_an_edited_copy_of_the_marked_line(host):
    order = host.adopt(APP)
    copy = marker(order, "2027-01-01T00:00:00Z") + "1 1 * * * root /opt/new\n"
    host.write(APP, host.read(APP) + copy.encode())
    assert host.move(order, "release").outcome == "done"
    assert host.read(APP).decode() == LINE + OTHER + copy


def test_release_follows_a_renamed_system_crontab(host):
    order = host.adopt(APP)
    host.machine.path(APP).rename(host.machine.path(f"{APP}2"))
    first = host.move(order, "release")
    assert (first.outcome, host.read(f"{APP}2").decode()) == ("done", LINE + OTHER)
    host.wait(60)
    assert host.move(order, "release") == first


def test_release_of_a_deleted_line_is_refused(host):
    order = host.adopt(APP)
    host.write(APP, OTHER)
    assert host.move(order, "release").outcome == "refused"


def test_repeated_release_is_done_even_if_cron_ignores_the_file_now(host):
    order = host.adopt(APP)
    first = host.move(order, "release")
    host.write(APP, host.read(APP) + b"nonsense\n")
    assert host.move(order, "release") == first


def test_line_is_not_restored_if_cron_would_then_ignore_the_file(host):
    order = host.adopt(APP, 1)
    host.write(APP, content := host.read(APP).rstrip())
    assert host.entries(APP)[0].is_active
    assert "nothing would run the entry" in host.move(order, "release").reason
    assert host.read(APP) == content
    host.machine.is_local = True
    assert host.move(order, "release").outcome == "done"


@pytest.mark.parametrize("mode", ["read", "off", "no-jobs"])
def test_node_that_may_not_edit_still_reports_an_earlier_adoption(host, mode):
    adopted, new = host.adopt(APP), host.adoptions(APP)[0]
    before, host.machine.mode = host.read(APP), mode
    results = (host.move(adopted), host.move(new), host.move(adopted, "release"))
    assert [it.outcome for it in results] == ["done", "refused", "refused"]
    assert host.read(APP) == before


def test_without_a_backup_directory_only_a_marked_entry_is_adopted(host):
    adopted, new = host.adoptions(APP)
    host.write(APP, marker(adopted) + LINE + OTHER)
    host.write("/var/backups", "not a directory")
    assert host.move(adopted).at == host.move(adopted, "cancel").at == START
    assert host.move(new, "cancel").outcome == "refused"
    for result in (host.move(new), host.move(adopted, "release")):
        assert (result.outcome, "cannot create" in result.reason) == ("refused", True)


def test_order_for_an_unreadable_file_is_neither_done_nor_refused(host):
    order = host.adopt(APP)
    host.machine.path(APP).unlink()
    os.mkfifo(host.machine.path(APP))
    assert {host.move(order, it).outcome for it in ("adopt", "cancel", "release")} == {"wait"}


@pytest.mark.parametrize("link", [Path.symlink_to, Path.hardlink_to])
def test_linked_file_is_not_replaced(host, link):
    order, path = host.adoptions(APP)[0], host.machine.path(APP)
    link(path, path.rename(host.machine.path("/target")))
    assert host.move(order).outcome == "refused"
    assert path.samefile(host.machine.path("/target"))


def test_marker_in_another_users_crontab_has_no_effect(host):
    host.write(ADA, "* * * * * /opt/sync\n")
    order = host.adopt(ADA)
    forged = marker(order, "2030-01-01T00:00:00Z") + "* * * * * /opt/sync\n"
    host.write(EVE, forged)
    [copy] = host.entries(EVE)
    assert (copy.marker, copy.is_active, "copy of a marker" in copy.obstacle) == (None, False, True)
    assert host.move(order).at == START
    assert host.move(order, "release").outcome == "done"
    assert (host.read(ADA), host.read(EVE).decode()) == (b"* * * * * /opt/sync\n", forged)
    assert host.scan().released == (order.job_id,)


def test_marker_in_another_users_crontab_does_not_finish_an_adoption(host):
    order = host.adoptions(APP)[0]
    host.write(EVE, marker(order) + "* * * * * /opt/sync\n")
    assert host.move(order).outcome == "done"
    assert host.entries(APP)[0].marker == order.job_id


def test_marker_beyond_the_listed_lines_is_not_taken_for_a_missing_one(host):
    host.write(ADA, "* * * * * /opt/sync\n")
    order = host.adopt(ADA)
    host.write(ADA, b"#\n" * 20_001 + host.read(ADA))
    assert host.move(order, "cancel").outcome == "wait"


def test_first_and_newest_backups_are_kept(host):
    order = host.adoptions(APP)[0]
    for number in range(files.BACKUPS_KEPT + 3):
        host.write(APP, f"{LINE}# {number}\n")
        host.move(order)
    backups = sorted((host.machine.own_directory / "etc_cron.d_app").iterdir())
    numbers = [int(it.read_text().split()[-1]) for it in backups]
    assert numbers == [0, *range(4, files.BACKUPS_KEPT + 3)]
    assert host.machine.own_directory.stat().st_mode & 0o077 == 0
