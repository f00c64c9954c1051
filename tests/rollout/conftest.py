"""A cluster on real hosts, rolled out once for the whole scenario."""

import os
import shutil
import zipfile
from pathlib import Path

import pytest

from tests.support.system.ssh_hosts import Lab


@pytest.fixture(scope="module")
def wheel():
    return Path(os.environ["CRONCORD_TEST_WHEEL"])


@pytest.fixture(scope="module")
def next_wheel(wheel, tmp_path_factory):
    """What is upgraded to: as named, else the same program as another build, hence another release."""
    if named := os.environ.get("CRONCORD_TEST_NEXT_WHEEL"):
        return Path(named)
    path = tmp_path_factory.mktemp("next") / wheel.name
    shutil.copy(wheel, path)
    with zipfile.ZipFile(path, "a") as archive:
        archive.comment = b"built again"
    return path


@pytest.fixture(scope="module")
def lab(request, tmp_path_factory):
    """Bare hosts: three, or as many as the module's `HOSTS` says."""
    program = os.environ.get("CRONCORD_TEST_HOSTS")
    if not program:
        pytest.skip("run these tests with tests/rollout/run.sh")
    found = Lab(program, tmp_path_factory.mktemp("rollout"))
    found.down()
    found.up(getattr(request.module, "HOSTS", 3))
    yield found
    if not os.environ.get("CRONCORD_TEST_KEEP_HOSTS"):
        found.down()


@pytest.fixture(scope="module")
def cluster(lab, wheel):
    """The same hosts with a cluster on them, which allows jobs of any user."""
    recap = lab.play("site.yml", wheel=wheel, croncord_run_as="root")
    assert (recap.failed, recap.unreachable) == (0, 0), recap.output
    return lab
