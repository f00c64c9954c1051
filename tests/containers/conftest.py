"""The chosen runtime with the project's image. run.sh runs these tests."""

import os
import secrets
import shutil

import pytest

from tests.support.system.container_engine import (
    CONTAINER_FILES,
    DATA_DIR,
    Container,
    Engine,
    Project,
)
from tests.support.system.container_runtimes import IS_DOCKER, private_runtime

# The manual gives these procedures for Docker Compose only.
collect_ignore = [] if IS_DOCKER else ["test_container_recovery.py"]

# Docker adds no passwd entry, and no temporary file system but /dev/shm.
PODMAN_LIKE_DOCKER = [
    "--passwd=false",
    "--read-only-tmpfs=false",
    "--tmpfs=/dev/shm:rw,noexec,mode=1777",  # Podman 5 would make it read-only
]


@pytest.fixture(scope="package")
def engine():
    """The engine, with the image `croncord`."""
    if "CRONCORD_TEST_RUNTIME" not in os.environ:
        pytest.skip("run these tests with `make test-containers`")
    with private_runtime(storage="overlay") as runtime:
        found = Engine(runtime)
        found.load("croncord")
        yield found


@pytest.fixture
def volume(engine):
    name = f"croncord-test-{secrets.token_hex(4)}"
    yield name
    engine.attempt("volume", "rm", name)


@pytest.fixture
def start(engine, volume):
    """Start a container on the test's volume, in place of the previous one."""

    def remove():
        engine.attempt("stop", volume)
        engine.attempt("rm", volume)

    def replace(*options, image="croncord"):
        remove()
        defaults = [] if IS_DOCKER else PODMAN_LIKE_DOCKER
        place = ["--name", volume, "--volume", f"{volume}:{DATA_DIR}", "--network", "none"]
        engine("run", "--detach", *defaults, *place, *options, image)
        node = Container(engine, volume)
        node.wait_ready()
        return node

    yield replace
    remove()


@pytest.fixture
def project(engine, tmp_path):
    found = Project(engine, tmp_path / "croncordtest")
    found.directory.mkdir()
    shutil.copy(CONTAINER_FILES / "compose.yaml", found.directory)
    yield found
    if IS_DOCKER:  # pytest shows this after a failure
        print(found.shell("docker compose logs --no-color"))  # noqa: T201
    found.shell("docker compose down --volumes")
    engine.attempt("network", "rm", "croncordtest_default")
