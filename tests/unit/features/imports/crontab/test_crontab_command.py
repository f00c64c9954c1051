import json
import sys
from pathlib import Path

import pytest

from croncord.errors import ConfigError
from croncord.features.imports.crontab import CRONS, host_files
from croncord.features.imports.crontab.host_files import find_crontabs, machine_zone
from croncord.schedule.zone_files import bundled_release

pytestmark = pytest.mark.heavy

SYSSTAT = """\
# comment
PATH=/usr/lib/sysstat:/usr/bin
MAILTO=root
5-55/10 * * * * root command -v debian-sa1 > /dev/null && debian-sa1 1 1
59 23 * * * root command -v debian-sa1 > /dev/null && debian-sa1 60 2
0 0 30 2 * root never
0 9 * * 1 www-data mail -s weekly ops%Hello%bye
"""


@pytest.fixture
def cron_d(tmp_path):
    directory = tmp_path / "cron.d"
    directory.mkdir()
    (directory / "sysstat").write_text(SYSSTAT)
    (directory / "php.dpkg-old").write_text("* * * * * root old\n")
    (directory / ".placeholder").write_text("")
    return directory


def run_import(croncord, cron_d, *options):
    return croncord("import", "cron", "--system", str(cron_d), "--tz", "Europe/Berlin", *options)


def test_what_is_understood_is_said_and_done_and_what_is_not_makes_status_1(croncord, node, cron_d):
    status, out, err = run_import(croncord, cron_d)
    assert status == 1
    assert "At 23:59 every day (Europe/Berlin), /bin/sh runs" in out
    assert "Line 6 is not imported: never runs" in out
    assert "3 jobs (3 created), 1 line rejected." in out
    assert "created       sysstat-debian-sa1\n" in out
    assert f"rejected      {cron_d}/sysstat, line 6: never runs" in out
    assert (
        err == f"note: skipped {cron_d}/php.dpkg-old: cron ignores this file because of its name\n"
    )
    first = node.job("sysstat-debian-sa1")
    assert first.schedule == ("5-55/10 * * * *",)
    assert (first.user, first.timezone, first.overlap) == ("root", "Europe/Berlin", "allow")
    assert first.environment == {"SHELL": "/bin/sh", "PATH": "/usr/lib/sysstat:/usr/bin"}
    assert (first.target.nodes, first.misfire.policy) == (("n1",), "skip")
    assert first.script.endswith("command -v debian-sa1 > /dev/null && debian-sa1 1 1\n")
    assert "Hello\nbye\n" in node.job("sysstat-mail-weekly").script


def test_importing_again_finds_everything_there(croncord, node, cron_d):
    run_import(croncord, cron_d)
    _, out, _ = run_import(croncord, cron_d)
    assert "3 jobs (3 unchanged), 1 line rejected." in out
    assert all(job.version == 1 for job in node.state.jobs.values())


def test_what_a_user_added_to_an_imported_job_stays(croncord, node, cron_d):
    run_import(croncord, cron_d)
    croncord("job", "edit", "sysstat-debian-sa1", "--tag", "stats", "--timeout", "60")
    crontab = cron_d / "sysstat"
    crontab.write_text(crontab.read_text().replace("5-55/10", "*/5").replace("PATH", "P"))
    _, out, _ = run_import(croncord, cron_d)
    assert "updated       sysstat-debian-sa1\n" in out
    spec = node.job("sysstat-debian-sa1")
    assert (spec.schedule, spec.environment) == (
        ("*/5 * * * *",),
        {"SHELL": "/bin/sh", "PATH": "/usr/bin:/bin", "P": "/usr/lib/sysstat:/usr/bin"},
    )
    assert (spec.tags, spec.timeout_seconds) == (("stats",), 60)


def test_a_job_that_was_not_imported_is_never_replaced(croncord, node, cron_d):
    node.do(node.backend.job("sysstat-debian-sa1", script="mine\n"))
    status, out, _ = run_import(croncord, cron_d)
    assert status == 1
    assert (
        "line 4: a job named sysstat-debian-sa1 already exists and was not created by an import"
        in out
    )
    assert "2 jobs (2 created), 2 lines rejected." in out
    assert node.job("sysstat-debian-sa1").script == "mine\n"
    assert run_import(croncord, cron_d, "--prefix", "web1-")[1].count("created       web1-") == 3


def test_a_dry_run_needs_no_node(croncord, node, cron_d, monkeypatch):
    monkeypatch.setenv("CRONCORD_URL", "http://127.0.0.1:1")
    status, out, _ = run_import(croncord, cron_d, "--dry-run")
    assert status == 1
    assert out.endswith("\n3 jobs, 1 line rejected.\n")
    assert "    job sysstat-debian-sa1\n" in out
    assert node.state.jobs == {}


def test_a_crontab_without_fault_ends_with_status_0(croncord, tmp_path):
    (tmp_path / "mine").write_text("@daily true\n")
    assert croncord("import", "cron", str(tmp_path / "mine"), "--tz", "UTC")[0] == 0


def test_the_account_of_the_lines_can_be_json(croncord, cron_d):
    _, out, _ = run_import(croncord, cron_d, "--json")
    lines = {line["line"]: line for line in json.loads(out)}
    assert lines[2]["setting"]
    assert lines[3]["remarks"]
    assert (lines[4]["job"], lines[4]["change"]) == ("sysstat-debian-sa1", "create")
    assert lines[6]["refused"].startswith("never runs")


def test_a_users_own_crontab_may_come_from_standard_input(croncord, node, tmp_path, monkeypatch):
    (tmp_path / "list").write_text("*/5 * * * * backup.sh\n")
    with (tmp_path / "list").open() as source:
        monkeypatch.setattr(sys, "stdin", source)
        croncord("import", "cron", "-", "--user", "ada", "--prefix", "ada-", "--tz", "UTC")
    (job,) = node.state.jobs.values()
    assert (job.spec.name, job.spec.user) == ("ada-crontab-backup", "ada")


def test_two_files_of_one_name_do_not_fight_over_a_job(croncord, node, tmp_path):
    for place in ("a", "b"):
        (tmp_path / place).mkdir()
        (tmp_path / place / "jobs").write_text("@daily backup.sh\n")
    croncord("import", "cron", str(tmp_path / "a"), str(tmp_path / "b"), "--tz", "UTC")
    assert len(node.state.jobs) == 2


def test_invalid_bytes_are_rejected_and_reported_without_breaking_the_terminal(croncord, tmp_path):
    (tmp_path / "odd").write_bytes(b"@daily echo caf\xe9\n@daily echo \x1b[2J\n")
    status, out, _ = croncord("import", "cron", str(tmp_path / "odd"), "--dry-run")
    assert status == 1
    assert out.count("is not imported") == 2
    assert "\x1b" not in out


def test_a_zone_that_is_none_is_refused_before_anything(croncord, node, cron_d):
    status, out, err = croncord("import", "cron", str(cron_d), "--tz", "Mars")
    assert (status, out) == (2, "")
    assert "'Mars' is not a known time zone" in err


@pytest.mark.parametrize(
    ("place", "system", "user", "cron", "told"),
    [
        ("etc/crontab", True, "", "debian", "{}/etc/crontab"),
        ("etc/cron.d/x", True, "", "debian", "{}/etc/cron.d/x"),
        ("spool/ada", False, "ada", "debian", "crontab of ada"),
        ("tabs/ada", False, "ada", "cronie", "crontab of ada"),
        ("home/crontab", False, "", "debian", "{}/home/crontab"),
    ],
)
def test_the_place_of_a_crontab_says_whose_it_is_and_which_cron_reads_it(
    tmp_path, monkeypatch, place, system, user, cron, told
):
    monkeypatch.setattr(
        host_files, "SYSTEM_FILES", (f"{tmp_path}/etc/crontab", f"{tmp_path}/etc/cron.d")
    )
    spools = {f"{tmp_path}/spool": "", f"{tmp_path}/tabs": "cronie"}
    monkeypatch.setattr(host_files, "SPOOLS", spools)
    monkeypatch.setattr(host_files, "machine_cron", lambda: CRONS["debian"])
    path = tmp_path / place
    path.parent.mkdir(parents=True)
    path.write_text("")
    [crontab] = find_crontabs([str(path)], system=False).crontabs
    assert (crontab.system, crontab.user, crontab.cron) == (system, user, CRONS[cron])
    assert crontab.place == told.format(tmp_path)


@pytest.mark.parametrize(
    ("link", "file", "zone"),
    [
        ("/usr/share/zoneinfo/Europe/Berlin", None, "Europe/Berlin"),
        ("../usr/share/zoneinfo/Etc/UTC", None, "Etc/UTC"),
        (None, "Asia/Tokyo\n", "UTC"),
        ("copy", "Asia/Tokyo\n", "Asia/Tokyo"),
    ],
)
def test_the_zone_of_the_machine_is_found_as_the_system_keeps_it(
    tmp_path, monkeypatch, link, file, zone
):
    localtime, timezone = tmp_path / "localtime", tmp_path / "timezone"
    if link == "copy":
        localtime.write_bytes(b"TZif2")
    elif link:
        localtime.symlink_to(Path(link))
    if file:
        timezone.write_text(file)
    monkeypatch.setattr(host_files, "_ZONE_LINK", localtime)
    monkeypatch.setattr(host_files, "_ZONE_FILE", timezone)
    assert machine_zone() == zone


@pytest.mark.parametrize("zone", ["Asia/Tokyo", "UTC", "Etc/GMT+5"])
def test_a_copied_zone_file_is_recognized_by_its_content(tmp_path, monkeypatch, zone):
    zones = bundled_release().directory
    (tmp_path / "localtime").write_bytes((zones / zone).read_bytes())
    monkeypatch.setattr("zoneinfo.TZPATH", (str(tmp_path / "none"), str(zones)))
    monkeypatch.setattr(host_files, "_ZONE_LINK", tmp_path / "localtime")
    monkeypatch.setattr(host_files, "_ZONE_FILE", tmp_path / "timezone")
    assert machine_zone() == zone


def test_the_user_must_name_the_time_zone_if_the_machine_does_not_report_it(tmp_path, monkeypatch):
    (tmp_path / "localtime").write_bytes(b"TZif2")
    monkeypatch.setattr(host_files, "_ZONE_LINK", tmp_path / "localtime")
    monkeypatch.setattr(host_files, "_ZONE_FILE", tmp_path / "timezone")
    with pytest.raises(ConfigError) as caught:
        machine_zone()
    assert "--tz" in caught.value.hint


@pytest.mark.parametrize(
    ("data", "jobs"),
    [
        ("\ufeffMAILTO=ops\n30 2 * * * backup\n".encode(), 1),
        ("30 2 * * * backup\n0 3 * * * report\n".encode("utf-16"), 2),
        (b"30 2 * * * backup\r0 3 * * * report\r", 2),
        (b"# B\xfccher\n30 2 * * * backup\n", 1),
        (b"DIR=/srv/B\xfccher\n30 2 * * * tar czf x.tgz $DIR\n", 0),
    ],
    ids=["byte order mark", "utf-16", "old mac", "comment in latin-1", "assignment in latin-1"],
)
def test_a_crontab_may_come_from_any_program(croncord, tmp_path, data, jobs):
    (tmp_path / "list").write_bytes(data)
    _, out, _ = croncord("import", "cron", str(tmp_path / "list"), "--dry-run", "--json")
    assert len([line for line in json.loads(out) if line["job"]]) == jobs


@pytest.mark.parametrize(
    ("options", "line", "told"),
    [
        (["--system"], "0 3 * * * no-such-user9 /srv/run.py", "user no-such-user9 does not exist"),
        ([], "0 3 * * * root /usr/bin/true", "if this is a system crontab, use --system"),
        (["--system"], "0 3 * * * daemon --full /srv", "add the missing user column"),
        (["--system"], "0 3 * * * daemon -v", "the command starts with an option"),
        (["--system"], "0 3 * * * root /usr/bin/true", ""),
        ([], "0 3 * * * /usr/bin/true", ""),
    ],
)
def test_a_user_column_that_is_none_is_noticed(croncord, tmp_path, options, line, told):
    (tmp_path / "list").write_text(line + "\n")
    _, out, _ = croncord(
        *("import", "cron", str(tmp_path / "list"), "--dry-run", "--json", *options)
    )
    [read] = json.loads(out)
    assert told in "; ".join(read["remarks"])
    assert bool(told) == bool(read["remarks"])


@pytest.mark.parametrize(
    ("cron", "line", "overlap", "remark"),
    [
        ("bsd", "0 3 * * * -s a", "skip", "a run is skipped while the previous one"),
        ("bsd", "0 3 * * * -n -qs a", "skip", "-q is ignored: it only tells cron not to log"),
        ("bsd", "0 3 * * * -nq a", "allow", "-n is ignored: it only controls cron's email"),
        ("cronie", "-0 3 * * * a", "allow", "unless the crontab is root's"),
        ("bsd", "-0 3 * * * a", "allow", "BSD's cron would not load this line"),
    ],
)
def test_flags_have_the_meaning_of_their_cron(
    croncord, node, tmp_path, cron, line, overlap, remark
):
    (tmp_path / "list").write_text(line + "\n")
    _, out, _ = croncord("import", "cron", str(tmp_path / "list"), "--cron", cron)
    assert remark in out
    assert node.job("list-a").overlap == overlap


def test_credential_in_a_crontab_is_imported_and_not_printed(croncord, node, tmp_path):
    (tmp_path / "list").write_text("PGPASSWORD=hunter2\n@daily a\n")
    _, out, _ = croncord("import", "cron", str(tmp_path / "list"))
    assert "hunter2" not in out
    assert node.job("list-a").environment["PGPASSWORD"] == "hunter2"


def test_job_whose_edited_target_matches_no_node_gets_a_warning(croncord, tmp_path):
    (tmp_path / "list").write_text("@daily a\n@daily b\n")
    croncord("import", "cron", str(tmp_path / "list"))
    croncord("job", "edit", "list-a", "--node", "gone")
    _, out, _ = croncord("import", "cron", str(tmp_path / "list"), "--dry-run")
    assert out.count("can run this job") == 1
    assert "Cannot run yet: list-a\n" in out


@pytest.mark.parametrize(
    ("cron", "system", "read"),
    [
        ("debian", True, ["app"]),
        ("cronie", True, ["app", "app.cron"]),
        ("debian", False, ["app", "app.cron"]),
    ],
)
def test_of_a_directory_the_files_that_cron_reads_are_taken(tmp_path, cron, system, read):
    for name in ("app", "app.cron", "app~", "app.rpmsave", ".placeholder", "#app#"):
        (tmp_path / name).write_text("")
    found = find_crontabs([str(tmp_path)], system=system, cron=CRONS[cron])
    assert [Path(crontab.path).name for crontab in found.crontabs] == read
