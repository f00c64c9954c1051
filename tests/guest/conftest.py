"""One guest for each test file and Debian release. For another package or more files, call `booted`."""

import os

import pytest

from tests.guest.machine import SUITES, booted
from tests.guest.node import Node

CHOSEN = os.environ.get("CRONCORD_TEST_DEBIAN", "").split()


@pytest.fixture(scope="module", params=CHOSEN or ["12"], ids="debian{}".format)
def debian(request):
    if not CHOSEN:
        pytest.skip("run these tests with tests/guest/run.sh")
    if request.param not in map(str, SUITES):
        pytest.fail(f"CRONCORD_TEST_DEBIAN has {request.param}; choose from {list(SUITES)}")
    return int(request.param)


@pytest.fixture(scope="module")
def guest(debian):
    with booted(debian) as running:
        yield running


@pytest.fixture(scope="module")
def node(guest):
    return Node(guest)
