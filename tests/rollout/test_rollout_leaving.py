"""Removing CronCord from a host with adopted entries. The tests run in the order in which they stand."""

import pytest

from tests.support.system import recorded_entries as recorded
from tests.support.system.recorded_entries import files_of, records_of, wait_for_next_runs
from tests.support.system.ssh_hosts import Shell, wait_for

pytestmark = pytest.mark.slow

HOSTS = 1
INSTALL = "dpkg --install croncord_….deb"
BUILD_SHOP = """
mkdir -p shop/DEBIAN shop/etc/cron.d
echo /etc/cron.d/shop >shop/DEBIAN/conffiles
for version in 1 2; do
  printf '%s\\n' 'Package: shop' "Version: $version" 'Architecture: all' 'Maintainer: nobody' \
    'Description: shop' >shop/DEBIAN/control
  printf '%s\\n' "# $version" '0 3 * * * root /bin/true shop' >shop/etc/cron.d/shop
  dpkg-deb --build shop shop$version.deb
done
"""


@pytest.fixture(scope="module")
def host(lab):
    host = Shell(lab, lab.hosts[0])
    recorded.prepare(host)
    host.install(INSTALL)
    host("croncord cluster init --run-as root")
    return host


@pytest.fixture(scope="module")
def entries(host):
    return recorded.of_each_kind([host], "leave")


def own_files(host):
    """Return the crontabs and units, without those of croncord.service."""
    return [it for it in files_of([host])[host.name] if "croncord.service" not in it]


def adopt(host):
    wait_for(lambda: host("croncord job list >/dev/null && echo up || true").stdout, 90, "the node")
    host(f"croncord discover adopt --node {host.name} --yes")


def assert_each_minute_ran_once(entries):
    wait_for_next_runs(entries)
    for entry, records in records_of(entries).items():
        assert not recorded.minutes_without_run(records), (entry, records)
        assert records[-1].started_by == entry.scheduler


def test_a_conffile_blocks_its_update_as_the_preview_says_and_only_until_the_release(host):
    host(f"{BUILD_SHOP} dpkg --install shop1.deb")
    (item,) = (it for it in host.json("discover list --system")["items"] if it["package"] == "shop")
    command = f"croncord discover adopt {item['id']} --yes"
    assert "holds the package back" in " ".join(host(command, status=6).stdout.split())
    host(f"{command} --accept package")
    assert "conffile prompt" in host("dpkg --install shop2.deb </dev/null", status=1).stderr

    host(f"croncord discover release {item['id']} --yes")

    host("dpkg --configure shop </dev/null")
    assert host("dpkg --verify shop").stdout == ""


def test_a_removal_releases_the_entries_and_an_upgrade_does_not(host, entries):
    original = own_files(host)
    adopt(host)
    adopted = own_files(host)
    host.install(INSTALL)
    assert own_files(host) == adopted != original
    wait_for_next_runs(entries)

    output = host("apt-get remove --yes croncord").stdout

    assert "Released 3 entries." in output
    assert "warning" not in output.lower(), output
    assert own_files(host) == original
    assert_each_minute_ran_once(entries)


def test_a_reinstallation_leaves_the_entries_to_the_host(host, entries):
    host.install(INSTALL)
    assert_each_minute_ran_once(entries)
    assert all(it["paused"] for it in host.json("job list"))
    assert {it["state"] for it in host.json("run list")} <= {"succeeded", "skipped"}


def test_a_release_while_the_only_node_is_stopped_doubles_nothing(host, entries):
    adopt(host)
    host("systemctl stop croncord; croncord discover release --local --yes")
    for _ in range(2):
        wait_for_next_runs(entries)
    host("systemctl start croncord")
    assert_each_minute_ran_once(entries)
    assert all(it["paused"] for it in host.json("job list"))
    assert host.json("failure list") == []


def test_a_purge_finishes_if_the_release_fails_and_prints_what_restores_the_rest(host, entries):
    original = own_files(host)
    adopt(host)
    host("ln /etc/cron.d/leave-system second-link")

    output = host("apt-get purge --yes croncord").stdout

    assert "Released 2 entries." in output
    assert "/etc/cron.d/leave-system, line 1" in output
    command = next(it for it in output.splitlines() if " sed " in it).removeprefix("croncord:")
    host(command.replace("FILE", "/etc/cron.d/leave-system"))
    assert own_files(host) == original
    wait_for_next_runs(entries)


def test_the_role_releases_the_entries(lab, host, entries, wheel):
    original = own_files(host)
    recap = lab.play("site.yml", wheel=wheel, croncord_run_as="root")
    assert recap.failed == 0, recap.output
    adopt(host)
    assert lab.play("remove.yml", "--check").failed == 0
    assert own_files(host) != original

    recap = lab.play("remove.yml")

    assert (recap.failed, "Released 3 entries." in recap.output) == (0, True), recap.output
    assert own_files(host) == original
