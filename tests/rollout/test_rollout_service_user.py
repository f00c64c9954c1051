"""The service user of a packaged member and of a worker whose unit `croncord join` writes.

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
STATE = f"""
    cat {DROP_INS}/*; cut -d: -f1 /etc/passwd
    find /etc/croncord {DATA} {DATA}/cluster.secret {DATA}/job-home -maxdepth 0 -printf '%p %u %g %m\\n'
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
    assert "Every job runs as batch" in done.stdout
    create(member, "who", "id -un")
    create(member, "count", "echo >>count; wc -l <count")
    assert (run(member, "who"), run(member, "count")) == ("batch", "1")
    tick = "echo $CRONCORD_RUN_ID >/tmp/tick-$CRONCORD_RUN_ID-$$; sleep 1"
    create(member, "tick", tick, "--node node1 --schedule '*/2 * * * * *'")


def test_a_package_upgrade_keeps_the_user(member):
    member("dpkg -i croncord_new.deb; systemctl restart croncord; croncord cluster init")
    assert run(member, "who") == "batch"


def test_as_root_jobs_may_name_any_user_and_keep_their_files(member):
    member(f"printf '[Service]\\nUser=batch\\n' >{DROP_INS}/override.conf")
    done = member(blocks("operate/systemd.md", "Service user")[0])
    assert "Commented out User=" in done.stderr
    assert f"still in {DATA}/job-home" in done.stderr
    create(member, "other", "id -un", "--user daemon")
    member("croncord job edit count --user batch")
    assert [run(member, job) for job in ("who", "other", "count")] == ["root", "daemon", "2"]
    member(f"runuser -u batch -- cat {DATA}/cluster.secret", status=1)
    assert not member.json("service --run-as root")["changed"]


def test_repeating_init_changes_the_user_and_names_the_jobs_that_cannot_run(member):
    done = member("croncord cluster init --run-as croncord")
    assert "can no longer run on this node: count, other" in done.stderr
    member("croncord job edit count --user croncord")
    assert (run(member, "who"), run(member, "count")) == ("croncord", "3")


def test_a_long_script_prevents_the_change_and_can_still_be_killed(member):
    create(member, "long", "touch /tmp/long; exec sleep 1234")
    member("croncord job run long; until [ -e /tmp/long ]; do sleep 0.1; done")
    assert "croncord node drain node1" in refused(member, "croncord service --run-as fresh", 6)
    member(f"croncord run kill {member.json('run list --job long')[0]['id']}")
    wait_for(lambda: member.json("run list --job long")[0]["state"] == "killed", 60, "the kill")
    assert "1234" not in member("cat /proc/[0-9]*/cmdline || true").stdout


def test_a_failed_start_is_rolled_back(member):
    member.put(
        f"{DROP_INS}/check.conf", b"[Service]\nExecStartPre=/usr/bin/test -O /etc/only-croncord\n"
    )
    member("install -o croncord /dev/null /etc/only-croncord")
    assert "Undid" in refused(member, "croncord service --run-as fresh", 1)
    member(f"rm {DROP_INS}/check.conf")


def test_root_without_capabilities_is_refused(member):
    member.put(f"{DROP_INS}/limits.conf", b"[Service]\nCapabilityBoundingSet=\n")
    assert "CAP_SETUID" in refused(member, "croncord service --run-as root", 2)
    member(f"rm {DROP_INS}/limits.conf")


def test_a_killed_change_is_completed_by_the_next(member):
    member(f"""
        runuser -u croncord -- sh -c 'cd {DATA}/job-home; mkdir many; cd many; seq 30000 | xargs touch'
        croncord service --run-as nobody & change=$!
        until [ $(stat -c %U {DATA}) = nobody ]; do :; done
        kill -9 $change
    """)
    assert "has not finished" in member("croncord service").stderr
    member("croncord service --run-as batch; croncord job edit count --user batch")
    assert (run(member, "who"), run(member, "count")) == ("batch", "4")
    assert not member(f"find {DATA} -ignore_readdir_race ! -user batch").stdout


def test_every_started_run_succeeded_once(member):
    member("croncord job pause tick")

    def finished():
        runs = member.json("run list --job tick --limit 500")
        return all(it["state"] in ENDED for it in runs if it["started_at"]) and runs

    runs = [it for it in wait_for(finished, 60, "the last run") if it["started_at"]]
    assert {it["state"] for it in runs} == {"succeeded"}
    assert sorted(member("cat /tmp/tick-*").stdout.split()) == sorted(it["id"] for it in runs)


def test_a_worker_joins_with_the_user_of_a_drop_in_and_changes_it(lab, member):
    worker = Shell(lab, lab.hosts[1])
    worker.install(INSTALL)
    worker(f"""
        rm -r /usr/lib/systemd/system/croncord.service /etc/croncord {DATA}; systemctl daemon-reload
        mkdir {DROP_INS}; printf '[Service]\\nUser=daemon\\nNoNewPrivileges=yes\\n' >{DROP_INS}/10-user.conf
    """)
    lines = member("croncord cluster join-token --role worker --format join").stdout.splitlines()
    join = next(line for line in lines if "croncord join" in line)
    wrong = join.replace("--token ", "--token x")
    worker(f"if {wrong} --run-as fresh; then exit 1; fi; id fresh", status=1)
    assert "Every job runs as daemon" in worker(join).stdout
    create(member, "there", "id -un", "--node node2")
    assert run(member, "there") == "daemon"
    assert "also set NoNewPrivileges" in worker("croncord service --run-as root").stderr
    assert run(member, "there") == "root"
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


def test_a_replaced_root_host_runs_as_root_and_stays_a_worker(lab, member):
    worker = Shell(lab, lab.hosts[1])
    worker("croncord service --run-as root")
    assert run(member, "there") == "root"
    reinstall(worker)
    join = printed_join(member, "node2")
    error = worker(join.replace("--run-as root", ""), status=2).stderr
    assert "node2 ran as the user root, but would run as croncord" in error
    assert "as a worker" in worker(join).stdout
    assert run(member, "there") == "root"

    worker(f"systemctl stop croncord; echo damaged >{DATA}/worker.key")
    assert "as a worker" in worker(printed_join(member, "node2")).stdout
    assert run(member, "there") == "root"
    worker(f"test ! -e {DATA}/cluster.secret")


def test_a_restore_on_a_new_host_gets_the_name_and_the_user_of_the_member(lab, member):
    member("croncord service --run-as root")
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
