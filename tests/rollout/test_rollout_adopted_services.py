"""The jobs of adopted timers on a packaged node, judged by the effects of their services."""

import json
import shlex

import pytest

from tests.rollout.timer_node import UNITS, Node, shell
from tests.support.system.ssh_hosts import wait_for

pytestmark = pytest.mark.slow

HOSTS = 1
PACKAGES = "cron certbot logrotate man-db php-cli sysstat exim4-daemon-light anacron plocate"
ENABLE = f"""
mkdir -p {UNITS}/fstrim.timer.d  # its service has the same condition, and so trims nothing
printf '[Unit]\\nConditionVirtualization=\\n' >{UNITS}/fstrim.timer.d/container.conf
echo 'sysstat sysstat/enable boolean true' | debconf-set-selections
sed -i s/false/true/ /etc/default/sysstat
systemctl stop anacron  # its installation has started it
systemctl daemon-reload
systemctl enable --now sysstat {{apt-daily,apt-daily-upgrade,dpkg-db-backup,e2scrub_all,fstrim}}.timer
systemctl enable --now exim4-base.timer  # a test host boots without its timers
systemctl start sysstat-{{collect,summary}}.timer
"""
REPOSITORY = """
mkdir -p /srv/repo /tmp/demo/DEBIAN; cd /srv/repo
for version in 1 2; do
  printf 'Package: demo\\nVersion: %s\\nArchitecture: all\\nMaintainer: t\\nDescription: t\\n' $version \
    >/tmp/demo/DEBIAN/control
  dpkg-deb -b /tmp/demo demo$version.deb
done
dpkg -i demo1.deb
{ cat /tmp/demo/DEBIAN/control; echo Filename: ./demo2.deb; stat -c 'Size: %s' demo2.deb
  echo SHA256: $(sha256sum <demo2.deb | cut -c-64); } >Packages
rm -f /etc/apt/sources.list.d/*
echo 'deb [trusted=yes] copy:/srv/repo ./' >/etc/apt/sources.list
echo 'APT::Periodic {Update-Package-Lists "always"; Unattended-Upgrade "always";};
  Unattended-Upgrade::Origins-Pattern {"o=*";};' >/etc/apt/apt.conf.d/99test
"""
EFFECTS = {
    "anacron": ("echo '1 0 probe touch /srv/anacron' >/etc/anacrontab", "test -e /srv/anacron"),
    "apt-daily": (REPOSITORY, "apt-cache show demo | grep 'Version: 2'"),
    "apt-daily-upgrade": ("", "dpkg -s demo | grep 'Version: 2'"),
    "certbot": ("", "grep 'No renewals were attempted' /var/log/letsencrypt/letsencrypt.log"),
    "dpkg-db-backup": ("", "cmp /var/lib/dpkg/status /var/backups/dpkg.status.0"),
    "exim4-base": (
        "echo 'E4BCD_DAILY_REPORT_TO=root' >>/etc/default/exim4",
        "grep ' <= root@' /var/log/exim4/mainlog",
    ),
    "logrotate": (
        "seq 9 >/var/log/probe; printf '/var/log/probe {\\nsize 1\\n}\\n' >/etc/logrotate.d/probe",
        "test -s /var/log/probe.1",
    ),
    "man-db": ("rm -r /var/cache/man", "stat -c %U /var/cache/man/index.db | grep -x man"),
    "phpsessionclean": (
        "echo session.gc_maxlifetime=0 | tee -a /etc/php/*/cli/php.ini; touch /var/lib/php/sessions/sess_1",
        "test ! -e /var/lib/php/sessions/sess_1",
    ),
    "plocate-updatedb": (": >/etc/updatedb.conf; touch /srv/needle", "plocate /srv/needle"),
    "sysstat-collect": ("rm -f /var/log/sysstat/*", "ls /var/log/sysstat/sa[0-9]*"),
    "sysstat-summary": ("echo YESTERDAY=no >>/etc/sysstat/sysstat", "ls /var/log/sysstat/sar*"),
}
"""By timer: what gives it work, and a command that succeeds once that is done."""
NOT_IN_CONTAINERS = ("e2scrub_all", "fstrim")
GATED = "echo first; until rm /run/%N.go 2>/dev/null; do sleep 0.1; done; echo last"
RESULTS = {
    "offsite": (
        "Type=oneshot\nUser=backup\nEnvironmentFile=/etc/offsite.env\nExecStart=/bin/echo ${TARGET}",
        *(0, "far-away"),
    ),
    "exit": (shell("echo broken; exit 7"), 7, "broken"),
    "exit-as-nothing": (shell("exit 199"), 1, "exit code 199"),
    "allowed": (shell("echo fine; exit 7", "SuccessExitStatus=7"), 0, "fine"),
    "before": (shell("true", "ExecStartPre=/bin/false"), 1, "Control process exited"),
    "after": (shell("true", "ExecStartPost=/bin/false"), 1, "Control process exited"),
    "no-program": ("ExecStart=/no/program", 203, "/no/program"),
    "crash": (shell("kill -KILL $$$$"), 137, "signal 9"),
    "terminated": (shell("kill $$$$", kind="simple"), 143, "was stopped on the host"),
    "timeout": (shell(GATED, "TimeoutStartSec=1"), 143, "result timeout"),
    "dependency": (shell("true", "[Unit]\nRequires=exit.service\nAfter=exit.service"), 1, "Depend"),
    "assertion": (shell("true", "[Unit]\nAssertPathExists=/none"), 1, "Assertion failed"),
    "condition": (shell("false", "[Unit]\nConditionPathExists=/none"), 199, "Exists=/none"),
    "exec-condition": (shell("false", "ExecCondition=/bin/false"), 199, "nothing to do"),
    "collected": (shell("exit 4", "[Unit]\nCollectMode=inactive-or-failed"), 4, "exit code 4"),
    "simple": (shell("sleep 1; echo late; exit 3", kind="simple"), 3, "late"),
    "forking": (shell("(sleep 1; echo late; exit 5) &", kind="forking"), 5, "late"),
    "retried": (
        shell(
            "rm /run/tried && echo again || ! touch /run/tried", "Restart=on-failure", kind="exec"
        ),
        *(0, "again"),
    ),
    "retried-oneshot": (
        shell("rm /run/%N && echo again || ! touch /run/%N", "Restart=on-failure\nRestartSec=1"),
        *(0, "again"),
    ),
    "unneeded": (
        shell("echo fine", "RemainAfterExit=yes\n[Unit]\nStopWhenUnneeded=yes"),
        0,
        "fine",
    ),
    "namespace": (shell("echo apart", "LogNamespace=apart"), 0, "apart"),
    r"template@a\x2db": (
        shell("echo %I; exit 6", "[Unit]\nCollectMode=inactive-or-failed"),
        6,
        "a-b",
    ),
}
"""By timer: its service, and the exit code and a part of the log of each run."""
ERRORS = {
    "exit": "broken",
    "simple": "late",
    "timeout": "timeout.service ended with the result timeout, signal 15",
    "collected": "systemd: collected.service failed with the result exit-code, exit code 4",
    "no-program": "no-program.service: Failed at step EXEC spawning /no/program: No such file",
    "assertion": "Assertion failed",
    "dependency": "dependency job",
    "start-limit": "quota reached",
}
"""By timer: a part of its run's error."""
SERVICES = {
    **{name: service for name, (service, *_) in RESULTS.items()},
    "lines": shell("seq 3000; printf end", "User=backup"),
    "related": shell(
        "cat /run/helper-required; false",
        "StandardOutput=append:/var/log/related\n[Unit]\nOnFailure=helper@failure.service",
        "Requires=helper@required.service\nAfter=helper@required.service",
    ),
    "wants-timer": shell("true", "[Unit]\nRequires=wants-timer.timer"),
    "remains": shell("true", "RemainAfterExit=yes"),
    "daemon": shell(GATED, "Restart=always", kind="simple"),
    "limited": shell("false", "[Unit]\nStartLimitBurst=1\nStartLimitIntervalSec=1h"),
    "start-limit": shell("echo quota reached; false", "Restart=on-failure\nStartLimitInterval=1h"),
    "says": shell("cat /run/says; exit 2"),
    "conceals": shell("echo Fatal error: no database; echo done"),
    "loops": shell(
        "test -e /run/mended || ! echo quota reached",
        "Restart=on-failure\nRestartSec=1\n[Unit]\nStartLimitIntervalSec=0",
    ),
    "floods": shell("echo first; sleep 1; seq 200000; echo ERROR: lost"),
    "bursts": shell(
        "echo first; sleep 1; seq 5000; sleep 5; echo last",
        "LogRateLimitBurst=10\nLogRateLimitIntervalSec=3",
    ),
    "removed": shell("true"),
    "gated": shell(f'trap "echo cleanup; exit 0" TERM; {GATED}'),
    "gated-simple": shell(f'trap "echo cleanup; exit 0" TERM; {GATED}', kind="simple"),
    "stubborn": shell(f'trap "" TERM; {GATED}', "TimeoutStopSec=infinity\nRestart=on-failure"),
    "leaves": shell(f"sleep 999 & {GATED}", "KillMode=process"),
}


@pytest.fixture(scope="module")
def node(lab):
    host = Node(lab, lab.hosts[0])
    host.add_packages(*PACKAGES.split(), "unattended-upgrades", "bsd-mailx")
    host.set_up()
    return host


@pytest.fixture(scope="module")
def packaged(node):
    node(ENABLE)
    names = [*EFFECTS, *NOT_IN_CONTAINERS]
    node.adopt(set(names) - {"exim4-base", "logrotate"})
    node.adopt(["exim4-base", "logrotate"], "--accept order")
    return node


@pytest.fixture(scope="module")
def host(node):
    node("echo TARGET=far-away >/etc/offsite.env; chmod 600 /etc/offsite.env")
    node.add("helper@", shell("echo %i >/run/helper-%i"))
    for name, service in SERVICES.items():
        node.add(name, service)
    node(f"systemctl enable --now {shlex.join(f'{it}.timer' for it in SERVICES)}")
    node.adopt(SERVICES, "--accept order")
    return node


@pytest.mark.parametrize("name", EFFECTS)
def test_the_job_of_a_packages_timer_does_its_work(packaged, name):
    prepare, check = EFFECTS[name]
    packaged(f"{prepare}\n! {check}")
    run = packaged.run(name)
    assert (run["state"], run["exit_code"]) == ("succeeded", 0), run["log"]
    packaged(check)


@pytest.mark.parametrize("name", NOT_IN_CONTAINERS)
def test_a_packages_unmet_condition_is_nothing_to_do(packaged, name):
    assert packaged.run(name)["reason"] == "nothing_to_do"


def test_all_timers_but_a_static_one_stay_adopted_when_their_packages_are_upgraded(packaged):
    packaged("dpkg -i /tmp/{certbot,logrotate,php-common,plocate,anacron,sysstat}_*.deb")
    timers = packaged.timers().items()
    others = {name: it["state"] for name, it in timers if it["state"] != "adopted"}
    assert others == {"systemd-tmpfiles-clean": "unsupported"}


@pytest.mark.parametrize("name", RESULTS)
def test_a_run_has_the_result_of_its_service(host, name):
    _, code, text = RESULTS[name]
    for _ in range(2):
        run = host.run(name)
        assert (run["exit_code"], text in run["log"]) == (code, True), run["log"]
        assert run["state"] == ("succeeded" if code in (0, 199) else "failed")


@pytest.mark.parametrize("name", ERRORS)
def test_the_error_is_the_services_own_line_if_it_has_one(host, name):
    run = host.run(name)
    assert ERRORS[name] in run["error"], run["log"]


def test_a_text_in_the_journal_fails_the_run(host):
    assert host.run("conceals")["state"] == "succeeded"
    assert "warning" not in host("croncord job edit conceals --fail-on-text 'Fatal error'").stderr
    run = host.run("conceals")
    assert (run["reason"], run["error"]) == ("log_text", "Fatal error: no database")


def test_another_error_ends_an_acknowledgment(host):
    def fail_with(text):
        host(f"echo {text} >/run/says")
        assert host.run("says")["error"] == text
        return host.problem_of("says")

    fail_with("Certificate example.org has expired")
    host("croncord problem ack says")
    assert fail_with("Certificate example.org has expired")["acknowledged_at"]
    assert not fail_with("could not connect to the server")["acknowledged_at"]


def test_runs_fail_while_systemd_keeps_restarting_their_service(host):
    for _ in range(2):
        run = host.run("loops")
        assert (run["state"], run["error"]) == ("failed", "quota reached"), run["log"]
        assert host.problem_of("loops")
        assert host.state_of("loops") == "activating"

    host("touch /run/mended")
    assert host.run("loops")["state"] == "succeeded"
    assert not host.problem_of("loops")


@pytest.mark.parametrize(("name", "text"), [("floods", "the end of"), ("bursts", "dropped 49")])
def test_a_run_warns_of_lines_that_journald_dropped(host, name, text):
    run = host.run(name)
    assert run["reason"] == "warning", run["log"][-500:]
    [warning] = run["messages"]["warnings"]
    assert text in warning


def test_a_log_has_all_lines_of_its_run_and_no_others(host):
    for _ in range(3):
        assert host.log(host.run("lines")["id"]).split() == [*map(str, range(1, 3001)), "end"]


def test_dependencies_failure_handlers_and_output_files_work(host):
    assert host.run("related")["state"] == "failed"
    assert host("cat /var/log/related /run/helper-failure").stdout == "required\nfailure\n"


def test_a_service_that_requires_its_timer_does_not_start_it_until_the_release(host):
    assert host.run("wants-timer")["exit_code"] == 0
    assert host.state_of("wants-timer.timer") == "inactive"
    host(f"croncord discover release --yes {host.timers()['wants-timer']['id']}")
    assert host.state_of("wants-timer.timer") == "active"


@pytest.mark.parametrize("name", ["remains", "daemon"])
def test_a_service_that_stays_active_is_started_once(host, name):
    assert [host.run(name)["exit_code"] for _ in range(2)] == [0, 199]
    assert host.state_of(name) == "active"


def test_a_service_that_cannot_start_fails_the_run(host):
    host.run("limited")
    runs = {"too quickly": host.run("limited")}
    host(f"rm {UNITS}/removed.service; systemctl daemon-reload")
    runs["not-found"] = host.run("removed")
    host("systemctl mask removed.service")
    runs["masked"] = host.run("removed")
    for text, run in runs.items():
        assert (run["state"], text in run["error"]) == ("failed", True), run["log"]


def test_a_service_that_an_admin_started_is_left_alone(host):
    host("systemctl start --no-block gated")
    assert host.run("gated")["reason"] == "nothing_to_do"
    assert host.state_of("gated") == "activating"
    host("systemctl stop gated")


@pytest.mark.parametrize("name", ["gated", "gated-simple"])
def test_a_stop_on_the_host_fails_the_run_although_the_service_exits_cleanly(host, name):
    run = host.start(name)
    host(f"systemctl stop {name}")
    assert host.finish(run)["exit_code"] == 143


@pytest.mark.parametrize("name", ["gated", "gated-simple"])
def test_a_restart_on_the_host_fails_the_run_and_is_left_alone(host, name):
    run = host.start(name)
    host(f"systemctl restart --no-block {name}")
    assert host.finish(run)["state"] == "failed"
    assert host.state_of(name) in ("active", "activating")
    host(f"systemctl stop {name}")


@pytest.mark.parametrize("name", ["gated", "gated-simple"])
def test_a_kill_stops_the_service_and_keeps_its_last_lines(host, name):
    host(f"croncord run kill {(run := host.start(name))}")
    ended = host.finish(run)
    assert (ended["state"], host.state_of(name)) == ("killed", "inactive")
    assert "cleanup" in ended["log"]
    assert "still running" not in ended["log"]


@pytest.mark.parametrize("grace", [0, 2])
def test_the_service_gets_the_runs_sigkill(host, grace):
    host(f"croncord run kill --wait --grace {grace} {host.start('stubborn')}")
    wait_for(lambda: host.state_of("stubborn") == "failed", 30, "the end of the service")


def test_the_jobs_timeout_stops_the_service(host):
    host("croncord job edit stubborn --timeout 10 --grace 0")
    assert host.run("stubborn")["state"] == "timed_out"
    wait_for(lambda: host.state_of("stubborn") == "failed", 30, "the end of the service")


def test_a_kill_reports_processes_that_the_unit_spares(host):
    host(f"croncord run kill {(run := host.start('leaves'))}")
    assert "are still running" in json.dumps(host.finish(run))


def test_runs_outlast_upgrades_of_the_node_and_of_systemd(host):
    runs = [host.start(it) for it in ("gated", "gated-simple")]
    host("dpkg -i croncord_new.deb; systemctl restart croncord systemd-journald")
    host("systemctl daemon-reexec; touch /run/gated{,-simple}.go")
    for run in runs:
        assert (host.finish(run)["exit_code"], host.log(run)) == (0, "first\nlast\n")
    assert not host("systemctl list-units --all --no-legend 'croncord-guard-*'").stdout


def test_the_inventory_has_the_last_result_and_the_job_continues_the_schedule(host):
    results = {"allowed": "succeeded", "exit": "failed", "dependency": "failed"}
    results |= {"assertion": "failed", "condition": "nothing", "exec-condition": "nothing"}
    results |= {"gated": "running"}
    for name in results:
        host.add(f"own-{name}", SERVICES[name], "*:*:0/10\nAccuracySec=1")
    host(f"systemctl enable --now {UNITS}/own-*.timer")

    def listed():
        timers = host.timers()
        return {it: timers[f"own-{it}"]["last_result"] for it in results}

    wait_for(lambda: listed() == results, 90, "the results")
    host.adopt(["own-allowed"])
    succeeded = "run list --job own-allowed --state succeeded"
    wait_for(lambda: host.json(succeeded), 60, "a scheduled run")
