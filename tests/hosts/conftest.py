"""A cluster on real hosts for each module that breaks it."""

import os
import random
from pathlib import Path

import pytest

from tests.hosts.scenario import Scenario
from tests.support.system.ssh_hosts import Lab


@pytest.fixture(scope="module")
def host_count():
    """How many hosts a module wants; it overrides this."""
    return 3


@pytest.fixture(scope="module")
def scenario(host_count, tmp_path_factory):
    """A cluster of so many hosts, rolled out by the playbook, and nothing that happened to it yet."""
    program = os.environ.get("CRONCORD_TEST_HOSTS")
    if not program:
        pytest.skip("run these tests with tests/hosts/run.sh")
    notes = os.environ.get("CRONCORD_TEST_NOTES")
    directory = Path(notes) if notes else tmp_path_factory.getbasetemp()
    seed = int(os.environ.get("CRONCORD_TEST_SEED") or random.SystemRandom().randrange(10**6))
    directory = directory / f"{host_count}-hosts-{seed}-{os.getpid()}"
    directory.mkdir(parents=True, exist_ok=True)
    lab = Lab(program, directory)
    lab.down()
    lab.up(host_count)
    recap = lab.play(
        "site.yml", wheel=Path(os.environ["CRONCORD_TEST_WHEEL"]), croncord_run_as="root"
    )
    assert (recap.failed, recap.unreachable) == (0, 0), recap.output
    yield Scenario(lab, directory, seed)
    if not os.environ.get("CRONCORD_TEST_KEEP_HOSTS"):
        lab.down()
