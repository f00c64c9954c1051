"""The Unix users of a packaged member and of a worker.

The tests build on each other and run in the order in which they stand here.
"""

import pytest

from tests.support.manual import blocks
from tests.support.system.ssh_hosts import ENDED, Shell, wait_for

pytestmark = pytest.mark.slow

HOSTS = 2
DATA = "/var/lib/croncord"
DROP_INS = "/etc/systemd/system/croncord.service.d"
INSTALL = blocks("start/install.md", "Install the package")[0]
STATE = """
    systemctl cat croncord; cut -d: -f1 /etc/passwd
    cat /etc/croncord/croncord.toml
    find /etc/croncord -type f -printf '%p %u %g %m\\n' | sort
"""


@pytest.fixture(scope="module")
def member(lab):
    shell = Shell(lab, lab.hosts[0])
    shell(f"mkdir {DATA}; mount -t tmpfs tmpfs {DATA}")
    shell.install(INSTALL)
    return shell


def run(member, job, *, status=0):
    return member(f"croncord job run {job} --follow", status=status).stdout.strip()


def create(member, job, command, options="--node node1"):
    member(f"croncord job create {job} --command '{command}' {options}")


def refused(member, command, status):
    """Return the error of a command that must leave the node as it was."""
    before = member(STATE).stdout, run(member, "who")
    error = member(command, status=status).stderr
    assert (member(STATE).stdout, run(member, "who")) == before
    return error


def test_init_creates_the_user_but_not_for_a_typo(member):
    assert "did you mean root" in member("croncord cluster init --run-as rot", status=2).stderr
    done = member("croncord cluster init --run-as batch")
    assert "Created the system user batch" in done.stderr
    assert "Jobs run as the user batch" in done.stdout
    create(member, "who", "id -un")
    create(member, "secret", f"! cat {DATA}/cluster.secret")
    run(member, "secret")
    create(member, "count", "echo >>count; wc -l <count")
    assert (run(member, "who"), run(member, "count")) == ("batch", "1")
    tick = "echo $CRONCORD_RUN_ID >/tmp/tick-$CRONCORD_RUN_ID-$$; sleep 1"
    create(member, "tick", tick, "--node node1 --schedule '*/2 * * * * *'")


def test_a_package_upgrade_keeps_the_user(member):
    member("dpkg -i croncord_new.deb; systemctl restart croncord; croncord cluster init")
    assert run(member, "who") == "batch"


def test_allowing_other_users_changes_no_job(member):
    assert (
        "may choose any other user" in member(blocks("operate/systemd.md", "Unix users")[0]).stdout
    )
    create(member, "other", "id -un", "--user daemon")
    assert [run(member, job) for job in ("who", "other", "count")] == ["batch", "daemon", "2"]
    run(member, "secret")
    assert not member.json("service --run-as root")["changed"]


def test_repeating_init_changes_the_job_user_and_allows_no_others(member):
    member("croncord cluster init --run-as croncord")
    create(member, "home", "pwd")
    assert (run(member, "who"), run(member, "home")) == ("croncord", "/var/lib/croncord-jobs")
    assert not member.json("service")["allow_other_users"]


def test_a_script_continues_through_the_change(member):
    create(member, "long", "touch /tmp/long; until [ -e /tmp/finish ]; do sleep 0.1; done")
    long = member.json("job run long")["id"]
    member("until [ -e /tmp/long ]; do sleep 0.1; done; croncord service --run-as batch")
    member("touch /tmp/finish")
    wait_for(lambda: member.json(f"run show {long}")["state"] == "succeeded", 60, "the script")
    assert (run(member, "who"), run(member, "count")) == ("batch", "3")


def test_a_unit_without_capabilities_is_refused(member):
    member(f"mkdir -p {DROP_INS}")
    member.put(f"{DROP_INS}/limits.conf", b"[Service]\nCapabilityBoundingSet=\n")
    member("systemctl daemon-reload")
    assert "CAP_SETUID" in refused(member, "croncord service --run-as root", 2)
    member(f"rm {DROP_INS}/limits.conf; systemctl daemon-reload")


def test_every_started_run_succeeded_once(member):
    member("croncord job pause tick")

    def finished():
        runs = member.json("run list --job tick --limit 500")
        # A run that was prepared before the pause has no start time yet, and still starts.
        return all(it["state"] in (*ENDED, "pending") for it in runs) and runs

    runs = [it for it in wait_for(finished, 60, "the last run") if it["started_at"]]
    assert {it["state"] for it in runs} == {"succeeded"}
    assert sorted(member("cat /tmp/tick-*").stdout.split()) == sorted(it["id"] for it in runs)


def test_a_worker_keeps_the_user_of_a_drop_in_until_it_is_converted(lab, member):
    worker = Shell(lab, lab.hosts[1])
    worker.install(INSTALL)
    worker(f"""
        mkdir {DROP_INS}; printf '[Service]\\nUser=daemon\\n' >{DROP_INS}/10-user.conf
        chgrp daemon /etc/croncord /etc/croncord/croncord.toml
        chmod g+rX /etc/croncord /etc/croncord/croncord.toml; systemctl daemon-reload
    """)
    lines = member("croncord cluster join-token --role worker --format join").stdout.splitlines()
    join = next(line for line in lines if "croncord join" in line)
    wrong = join.replace("--token ", "--token x")
    worker(f"if {wrong} --run-as fresh; then exit 1; fi; id fresh", status=1)
    assert "The unit has User=daemon" in worker(join).stdout
    create(member, "there", "id -un", "--node node2")
    assert run(member, "there") == "daemon"
    worker("croncord service --run-as daemon")
    wait_for(lambda: not worker.json("service")["exposure"], 60, "the separation")
    worker(f"runuser -u daemon -- cat {DATA}/worker.key", status=1)
    assert run(member, "there") == "daemon"
    worker(f"{join} --run-as fresh")
    assert run(member, "there") == "fresh"


def reinstall(host):
    """Make it a new host, which has only the package."""
    host(f"""
        systemctl stop croncord; umount {DATA} || true
        apt-get purge --yes croncord
        rm -rf /etc/systemd/system/croncord.service* /etc/croncord {DATA}; systemctl daemon-reload
    """)
    host.install(INSTALL)


def printed_join(member, name):
    wait_for(lambda: member.node_states().get(name) != "up", 60, f"{name} to be down")
    return member(f"croncord cluster join-token --name {name}").stdout.strip()


def test_a_replaced_host_allows_other_users_and_stays_a_worker(lab, member):
    worker = Shell(lab, lab.hosts[1])
    worker("croncord service --run-as root")
    member("croncord job edit there --user root")
    assert run(member, "there") == "root"
    reinstall(worker)
    assert "as a worker" in worker(printed_join(member, "node2")).stdout
    assert run(member, "there") == "root"

    worker(f"systemctl stop croncord; echo damaged >{DATA}/worker.key")
    assert "as a worker" in worker(printed_join(member, "node2")).stdout
    assert run(member, "there") == "root"
    worker(f"test ! -e {DATA}/cluster.secret")


def test_a_restore_on_a_new_host_gets_the_name_and_the_user_of_the_member(lab, member):
    member("croncord service --run-as root; croncord job edit who --user root")
    assert run(member, "who") == "root"
    member(blocks("start/back-up.md", "Create a backup")[0])
    member(blocks("start/back-up.md", "Back up the cluster secret separately")[0])
    reinstall(member)
    member("hostname spare")
    _, check, restore = blocks("start/back-up.md", "Restore on a new host")
    assert "as node1" in member(check).stdout
    printed = member(restore)
    assert "croncord cluster init --run-as root" in printed.stderr
    assert printed.stdout.endswith("  croncord cluster join-token --name node2\n")
    assert run(member, "who") == "root"

    worker = Shell(lab, lab.hosts[1])
    assert "as a worker" in worker(printed_join(member, "node2")).stdout
    assert run(member, "there") == "root"
