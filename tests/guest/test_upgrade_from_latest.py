"""The upgrade from the latest release while scripts are running."""

import pytest

from tests.guest.machine import PACKAGES, booted
from tests.guest.node import MIB, WORK, after, allocate, ending
from tests.testbed import builds

pytestmark = pytest.mark.slow

OLD_PACKAGES = {12: builds.latest_package, 13: builds.latest_package_13}


@pytest.fixture(scope="module")
def guest(debian):
    with booted(debian, OLD_PACKAGES[debian](), [PACKAGES[debian]()]) as running:
        yield running


def test_upgrade_during_runs(guest, node):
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
