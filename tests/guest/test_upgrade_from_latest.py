"""The upgrade from the latest release while scripts are running."""

import pytest

from tests.guest import test_upgrade
from tests.guest.machine import PACKAGES, booted
from tests.testbed import builds

pytestmark = pytest.mark.slow

OLD_PACKAGES = {12: builds.latest_package, 13: builds.latest_package_13}


@pytest.fixture(scope="module")
def guest(debian):
    with booted(debian, OLD_PACKAGES[debian](), [PACKAGES[debian]()]) as running:
        yield running


def test_upgrade_during_runs(guest, node):
    test_upgrade.test_upgrade_during_runs(guest, node)
