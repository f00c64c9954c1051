"""The files of jobs on a host that release 0.4.0 set up, whose scripts started in the data directory.

The tests build on each other and run in the order in which they stand here.
"""

import os

import pytest

from tests.support.manual import blocks
from tests.support.system.ssh_hosts import Shell, wait_for
from tests.testbed import builds

pytestmark = pytest.mark.slow

HOSTS = 1
DATA = "/var/lib/croncord"
INSTALL = blocks("start/install.md", "Install the package")[0]
SCRIPTS = {
    "write": """
        mkdir -p out .ssh; echo 1 >out/a; echo password >.pgpass
        printf 'Host db\\n  Port 2222\\n' >.ssh/config
        tar c out | podman import - localhost/kept
    """,
    "long": """
        mkdir out/mutex; until [ -e /tmp/finish ]; do sleep 0.2; done
        rmdir out/mutex; echo 2 >out/b
    """,
    "export": "mkdir -p logs; date >logs/export.log; rm -rf logs; pwd; echo $HOME",
    "read": f"""
        mkdir mutex; rmdir mutex
        tar c out | tar t | sort; cat {DATA}/out/b ~/.pgpass; ssh -TG db | grep '^port '
        podman images --format '{{{{.Repository}}}}'
    """,
}


@pytest.fixture(scope="module")
def host(lab):
    return Shell(lab, lab.hosts[0])


def run(host, job):
    return host(f"croncord job run {job} --follow").stdout.splitlines()


def check_files(host):
    assert run(host, "export") == [f"{DATA}/job-home"] * 2
    host(f"test -d {DATA}/logs; test -f {DATA}/admin.token")
    expected = ["out/", "out/a", "out/b", "2", "password", "port 2222", "localhost/kept"]
    assert run(host, "read") == expected


def test_an_upgrade_during_a_run_keeps_all_files(host):
    host.add_packages("podman", "uidmap")
    old = builds.package_0_4()
    host.install(f"{INSTALL} --no-install-recommends", old)
    host("usermod --add-subuids 1000000-1065535 --add-subgids 1000000-1065535 croncord")
    host("croncord cluster init")
    for name, script in SCRIPTS.items():
        host.put("script", f"set -e\n{script}\n".encode())
        host(f"croncord job create {name} --script script")
    run(host, "write")
    long = host.json("job run long")["id"]
    wait_for(lambda: "mutex" in host(f"ls {DATA}/out").stdout, 120, "the long script")

    host.install(INSTALL)
    owner = f"stat -c %U {DATA}/node.json"
    wait_for(lambda: host(owner).stdout == "root\n", 120, "the node to take its files")
    wait_for(lambda: host("croncord cluster status || true").stdout, 120, "the node")
    assert run(host, "export") == [f"{DATA}/job-home"] * 2
    host("touch /tmp/finish")
    wait_for(lambda: long not in host(f"ls {DATA}/runs").stdout, 120, "the end of the long script")
    assert host.json(f"run show {long}")["state"] == "succeeded"
    check_files(host)
    host(blocks("../README.md", "Your first job")[1] + " --fail")


def test_removing_and_installing_again_keeps_them(host):
    host("apt-get remove --yes croncord")
    host.install(INSTALL)
    check_files(host)


def test_a_restore_leaves_them_in_place(host):
    host(blocks("start/back-up.md", "Create a backup")[0])
    for step in blocks("start/back-up.md", "Restore on an existing member"):
        host(step)
    check_files(host)


def test_a_deleted_home_is_created_again(host):
    host(f"mv {DATA}/job-home /srv/home")
    assert run(host, "export") == [f"{DATA}/job-home"] * 2
    host(f"rm -r {DATA}/job-home; mv /srv/home {DATA}/job-home")


def test_a_purge_keeps_them_and_says_so(host):
    assert f"kept {DATA}/job-home" in host("apt-get purge --yes croncord").stdout
    host(f"cd {DATA}; test -f job-home/out/a; test -f job-home/.ssh/config; test ! -e raft")


def test_the_role_installs_offline_and_its_restore_keeps_the_files_of_jobs(lab, host, tmp_path):
    def play(playbook, **variables):
        package = os.environ["CRONCORD_TEST_PACKAGE"]
        recap = lab.play(
            playbook, croncord_package=package, croncord_run_as="croncord", **variables
        )
        assert (recap.failed, recap.unreachable) == (0, 0), recap.output

    host("sed -i /^croncord:/d /etc/subuid /etc/subgid")
    play("site.yml", croncord_container_runtime="podman", croncord_container_networks=["shop"])
    host("grep -q '^container_network = .*shop' /etc/croncord/croncord.toml")
    host("grep -q ^croncord: /etc/subuid; test -e /var/lib/systemd/linger/croncord")
    host("croncord job create write --command 'echo 1 >count; echo password >.pgpass'")
    run(host, "write")
    host("echo 'pwd; cat count .pgpass' | croncord job create read --script -")
    expected = [f"{DATA}/job-home", "1", "password"]
    assert run(host, "read") == expected
    host("croncord cluster backup role.backup")
    (tmp_path / "backup").write_bytes(host.get("role.backup"))
    play("backup.yml", croncord_restore=str(tmp_path / "backup"))
    assert run(host, "read") == expected
