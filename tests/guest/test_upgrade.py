"""The upgrade from release 0.5.0 while scripts are running. The tests depend on their order."""

import pytest

from tests.guest.machine import PACKAGES, booted
from tests.guest.node import MIB, WORK, after, allocate, ending
from tests.testbed import builds

pytestmark = pytest.mark.slow

OLD_PACKAGES = {12: builds.package_0_5, 13: builds.package_0_5_13}


@pytest.fixture(scope="module")
def guest(debian):
    with booted(debian, OLD_PACKAGES[debian](), [PACKAGES[debian]()]) as running:
        yield running


def test_upgrade_during_runs(guest, node):
    guest("cp /usr/lib/systemd/system/croncord.service old.service")
    plain = node.start("plain", f"echo before; {after('upgraded')}; echo after")
    large = node.start(
        "large", f"{after('upgraded')}; {allocate(200)}", limits={"memory_bytes": 64 * MIB}
    )
    killed = node.start("killed", "sleep 7777")
    rebooted = node.start("rebooted", "trap 'exit 0' TERM; sleep 9999 & wait")

    guest("dpkg --install *.deb")
    guest.wait_for_node()

    assert node.run("cpu", "true", limits={"cpu_percent": 50})["state"] == "succeeded"
    guest(f"systemctl reload croncord; touch {WORK}/upgraded")
    assert (node.result(plain)["state"], node.result(plain)["excerpt"]) == (
        "succeeded",
        "before\nafter",
    )
    assert ending(node.result(large)) == ("failed", "limit_memory")
    node.call(f"runs/{killed}/kill", {})
    assert node.result(killed)["state"] == "killed"
    guest("pgrep --full 'sleep 777[7]'", status=1)

    guest.reboot()

    assert ending(node.result(rebooted)) == ("failed", "node_stopped")


def test_old_unit_is_reported_and_a_root_node_updates_it(guest, node):
    guest("cp old.service /etc/systemd/system/croncord.service; systemctl daemon-reload")
    guest("systemctl restart croncord")
    guest.wait_for_node()
    assert node.run("old-unit", "true")["detail"] == ""
    assert "from an older release" in node.doctor()["systemd unit"]

    node.run_as_root()

    assert node.run("as-root", "true", limits={"cpu_percent": 50})["state"] == "succeeded"
    assert "systemd unit" not in node.doctor()
