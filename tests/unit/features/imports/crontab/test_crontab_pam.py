"""Imported jobs keep what PAM gave them under cron, or the import says what differs."""

import json
import sys

import pytest

from croncord.features.imports.crontab import CRONS, host_files
from croncord.features.imports.crontab.pam import host as crontab_pam
from croncord.features.imports.crontab.pam.limits import UnixUser

pytestmark = pytest.mark.heavy

USERS = {
    "root": UnixUser("root", 0, 0, {0: "root", 30: "dba"}, "/root", "/bin/bash"),
    "ada": UnixUser("ada", 1500, 100, {100: "users", 30: "dba"}, "/home/ada", "/bin/zsh"),
}
DEBIAN = {
    "etc/debian_version": "12",
    "etc/pam.d/cron": """\
session required pam_loginuid.so
session required pam_env.so
session required pam_env.so envfile=/etc/default/locale
@include common-account
session required pam_limits.so
""",
    "etc/pam.d/common-account": "account [success=1 default=ignore] pam_unix.so\n@include cron\n",
    "etc/security/pam_env.conf": "",
    "etc/shadow": "",
    "spool/ada": "@daily backup\n",
}
SETTINGS = {
    "etc/environment": "JAVA_HOME=/opt/java\nLANG=C\nPATH=/opt/bin\nSHELL=/bin/zsh\n",
    "etc/default/locale": 'LANG="de_DE.UTF-8"\n',
    "etc/security/limits.conf": "ada - nofile 8000\nada - priority 7\n* hard nproc 300\n",
}
EXPIRED = {"etc/shadow": "ada:*:19000:0:99999:7::18262:\n"}
USUAL = {"SHELL": "/bin/sh", "PATH": "/usr/bin:/bin"}


class Host:
    """The files of a host, in a directory."""

    def __init__(self, root, croncord, node):
        self.root, self._croncord, self._node = root, croncord, node

    def write(self, files):
        for name, text in files.items():
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name).write_text(text, errors="surrogateescape")

    def make_unreadable(self, name):
        (self.root / name).unlink()
        (self.root / name).mkdir()  # permissions would not stop root

    def run(self, *options):
        status, out, err = self._croncord("import", "cron", "--all", "--tz", "UTC", *options)
        assert status == 0, out + err
        return out

    def result(self, *options):
        [line] = [line for line in json.loads(self.run("--json", *options)) if line["job"]]
        return line

    def edit(self, *options):
        status, _, err = self._croncord("job", "edit", self.job.name, *options)
        assert status == 0, err

    @property
    def job(self):
        [job] = self._node.state.jobs.values()
        return job.spec


@pytest.fixture
def host(tmp_path, monkeypatch, croncord, node):
    root = tmp_path / "host"
    monkeypatch.setattr(crontab_pam, "ROOT", root)
    monkeypatch.setattr(crontab_pam, "find_user", USERS.get)
    monkeypatch.setattr(host_files, "find_user", USERS.get)
    monkeypatch.setattr(host_files, "SYSTEM_FILES", (f"{root}/etc/cron.d",))
    monkeypatch.setattr(host_files, "SPOOLS", {f"{root}/spool": ""})
    monkeypatch.setattr(host_files, "machine_cron", lambda: CRONS["debian"])
    host = Host(root, croncord, node)
    host.write(DEBIAN)
    return host


@pytest.fixture
def piped(host, croncord, monkeypatch):
    def run():
        with (host.root / "spool/ada").open() as source:
            monkeypatch.setattr(sys, "stdin", source)
            return croncord("import", "cron", "-", "--user", "ada", "--tz", "UTC")[1]

    return run


def test_variables_and_limits_are_imported_and_the_rest_is_named(host):
    host.write(SETTINGS)
    notes = host.result("--dry-run")["pam"]
    assert notes[0] == "imported JAVA_HOME, LANG, limits.open_files = 8000, nice = 7"
    assert notes[1].endswith("are not imported: nproc (hard 300)")
    assert "pam_loginuid" in notes[2]
    out = host.run()
    assert all(f"PAM (all jobs): {note}." in out for note in notes)
    assert host.job.environment == {**USUAL, "JAVA_HOME": "/opt/java", "LANG": "de_DE.UTF-8"}
    assert (host.job.limits.open_files, host.job.nice, host.job.paused) == (8000, 7, False)
    assert host.result()["change"] == "unchanged"


def test_crontab_variables_win_and_path_is_inherited_only_with_option_p(host):
    unit = {"lib/systemd/system/cron.service": "ExecStart=/usr/sbin/cron -f -P $EXTRA_OPTS\n"}
    host.write(SETTINGS | unit | {"spool/ada": "LANG=fr_FR\n@daily backup\n"})
    host.run()
    assert (host.job.environment["LANG"], host.job.environment["PATH"]) == ("fr_FR", "/opt/bin")


def test_only_the_modules_in_the_service_file_apply(host):
    host.write(SETTINGS | EXPIRED | {"etc/pam.d/cron": "session required pam_env.so readenv=0\n"})
    assert host.result()["pam"] == []
    assert (host.job.environment, host.job.nice, host.job.paused) == (USUAL, 0, False)


@pytest.mark.parametrize(
    ("limits", "user", "open_files", "note"),
    [
        ("* - nofile 2000", "ada", 2000, ""),
        ("* - nofile 2000\n@dba - nofile 3000", "root", None, ""),
        ("root - nofile 2000", "root", 2000, ""),
        ("ada - nofile 2000\n@dba - nofile 3000\n* - nofile 4000", "ada", 2000, ""),
        ("@users - nofile 2000\n@dba - NOFILE 3000 # later\n* - nofile 4000", "ada", 3000, ""),
        ("1000: - nofile 2000\n:1499 - nofile 3000\n1:999 - nofile 4000", "ada", 2000, ""),
        ("@:30 - nofile 2000\n@30:30 - nofile 3000", "ada", 2000, ""),
        ("* - nofile 2000\nada -", "ada", None, ""),
        ("ada - nofile many\nada nofile 2000\nbob - nofile 2000", "ada", None, ""),
        ("ada soft nofile 9000\n* hard nofile 2000", "ada", 2000, ""),
        ("ada hard nofile 512", "ada", 512, ""),
        (
            "ada soft nofile 2000\nada hard nofile 9000",
            "ada",
            2000,
            "(soft 2000, hard 9000) becomes",
        ),
        ("ada hard nofile 9000", "ada", None, "nofile (hard 9000) is not imported"),
        ("ada - nofile unlimited", "ada", 1_000_000, "nofile unlimited becomes"),
        ("ada - memlock -1\nada soft fsize 5", "ada", None, "fsize (soft 5), memlock unlimited"),
    ],
)
def test_limits_follow_the_rules_of_pam_limits(host, limits, user, open_files, note):
    (host.root / "spool/ada").rename(host.root / "spool" / user)
    host.write({"etc/security/limits.d/a.conf": limits, "etc/security/limits.d/b.bak": "ada -"})
    differences = [it for it in host.result()["pam"] if "nofile" in it or "equivalent" in it]
    assert host.job.limits.open_files == open_files
    assert [note in it for it in differences] == [True] * bool(note)


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ("*:19000:0:99999:7::18262:", "the account ada expired on 2020-01-01"),
        ("*:19000:0:30:7:::", "the password of ada has expired"),
        ("*:0:0:99999:7:::", "the password of ada has expired"),
        ("!:19000:0:99999:7::99999:", ""),
        ("*:::::::", ""),
    ],
)
def test_job_of_an_expired_account_is_paused(host, fields, reason):
    host.write({"etc/shadow": f"ada:{fields}\n"})
    remarks = host.result()["remarks"]
    assert host.job.paused == bool(reason)
    assert [reason in it for it in remarks] == [True] * bool(reason)


def test_expired_account_stays_paused_until_it_is_renewed_or_the_job_is_resumed(host, croncord):
    host.write(EXPIRED)
    assert "import again without --paused" not in host.run("--paused")
    assert "the job is imported paused" in host.run()
    assert host.job.paused
    host.write({"etc/shadow": ""})
    host.run()
    assert not host.job.paused
    host.write(EXPIRED)
    host.run()
    croncord("job", "resume", host.job.name)
    assert host.result()["kept"] == ["paused"]
    assert not host.job.paused


def test_unreadable_files_are_reported_and_change_no_job(host):
    host.write(SETTINGS | EXPIRED)
    host.run()
    for name in ("etc/shadow", "etc/environment", "etc/security/limits.conf"):
        host.make_unreadable(name)
        line = host.result()
        assert f"cannot read /{name}" in str(line["pam"])
        assert line["change"] == "unchanged"


def test_credentials_are_withheld_until_the_job_has_the_secret(host, croncord, tmp_path):
    text = "https_proxy=http://ada:hunter2@proxy:3128\nno_proxy=db\nCRONCORD_URL=x\nOLD=caf\udce9\n"
    host.write({"etc/environment": text})
    out = host.run("--dry-run") + host.run("--json")
    assert "hunter2" not in out
    for note in ("`croncord secret set https_proxy`", "CRONCORD_URL is not", "OLD is not"):
        assert out.count(note) == 2
    assert host.job.environment == {**USUAL, "no_proxy": "db"}
    (tmp_path / "value").write_text("http://ada:hunter2@proxy:3128")
    croncord("secret", "set", "https_proxy", "--file", str(tmp_path / "value"))
    host.edit("--secret", "https_proxy")
    host.write({"etc/environment": text.replace("ada:hunter2@", "")})
    assert "https_proxy" not in host.run()


def test_changed_files_update_the_job_but_not_its_edits(host):
    host.write(SETTINGS)
    host.run()
    host.edit("--nice", "10")
    host.write({"etc/environment": "", "etc/security/limits.conf": "ada - priority 5\n"})
    line = host.result()
    assert line["kept"] == ["nice"]
    assert line["pam"][:2] == [
        "imported LANG",
        "not imported, because the job was edited in CronCord: nice = 5",
    ]
    assert host.job.environment == {**USUAL, "LANG": "de_DE.UTF-8"}
    assert (host.job.limits.open_files, host.job.nice) == (None, 10)
    assert host.result()["change"] == "unchanged"


def test_standard_input_is_imported_without_pam_and_keeps_earlier_settings(host, piped):
    host.write(SETTINGS | EXPIRED)
    assert "expired accounts were not considered" in piped()
    assert (host.job.environment, host.job.paused) == (USUAL, False)
    assert host.result()["change"] == "update"
    assert "1 unchanged" in piped()
    host.edit("--env", "LANG=fr_FR")
    assert "1 unchanged" in piped()
    assert host.result()["kept"] == ["environment"]


def test_job_imported_without_pam_shows_no_false_differences(host, piped):
    piped()
    assert not [key for key in host.job.origin.imported if key.startswith("pam.")]
    host.edit("--nice", "7", "--open-files", "8000")
    line = host.result()
    assert (line["change"], line["kept"]) == ("unchanged", [])
    host.edit("--env", "JAVA_HOME=/opt/java", "--env", "LANG=de_DE.UTF-8")
    host.write(SETTINGS)
    line = host.result()
    assert (line["change"], line["kept"]) == ("unchanged", [])


def test_cronie_follows_includes_and_skips_pam_for_system_jobs_of_root(host, node):
    (host.root / "etc/debian_version").unlink()
    host.write(
        {
            "etc/pam.d/crond": "auth include system-auth\naccount required pam_access.so\n"
            "session substack system-auth\n",
            "etc/pam.d/system-auth": "auth required pam_env.so\naccount required pam_time.so\n"
            "session required pam_limits.so\n-session optional pam_systemd.so\n",
            "etc/environment": "A=1\n",
            "etc/locale.conf": "LANG=de_DE.UTF-8\n",
            "etc/security/access.conf": "-:ALL EXCEPT root:cron\n",
            "etc/security/limits.conf": "* - nofile 2000\n",
            "etc/cron.d/system": "@daily root a\n",
            "spool/root": "@daily a\n",
        }
    )
    out = host.run("--cron", "cronie")
    assert "pam_access (access.conf)" in out
    assert "does not apply these modules: pam_systemd." in out
    system, own = node.job("system-a"), node.job("root-a")
    assert (system.environment, system.limits.open_files) == (
        {**USUAL, "PATH": "/usr/bin:/bin:/usr/sbin:/sbin", "LANG": "de_DE.UTF-8"},
        None,
    )
    assert (own.environment, own.limits.open_files) == ({**system.environment, "A": "1"}, 2000)


def test_missing_user_column_in_cron_d_is_reported_with_node_too(host):
    host.write({"etc/cron.d/app": "0 3 * * * rsync /srv /backup\n"})
    out = host.run("--dry-run", "--node", "n1")
    assert "user rsync does not exist on this host; if rsync is the program" in out
    assert "--system" not in out
