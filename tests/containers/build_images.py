"""Builds the images of these tests, and prints the directory of their archives.

    python -m tests.containers.build_images [DIRECTORY]

Without a directory, the images are stored with the builds of tests/testbed/builds.py, and are
reused until their inputs change. The build needs a Debian mirror, which the tests cannot reach.

By default, Podman builds in a private store, on a Debian base from tests/testbed/base-image.sh.
That needs root, but no registry. With CRONCORD_TEST_BUILDER=podman or docker, that command
pulls the real base image instead, and replaces its own image "croncord".
"""

import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests import ROOT
from tests.support.releases import releases
from tests.support.system.container_engine import CONTAINER_FILES, header_commands
from tests.support.system.container_runtimes import Podman
from tests.testbed import builds

EARLIER_IMAGE = "croncord-test-earlier"
"""The image of 0.3, with the package of the latest release in it."""
LATEST_IMAGE = "croncord-test-latest"
"""The image of the latest release."""
_BUILDER = os.environ.get("CRONCORD_TEST_BUILDER")
_WITHOUT_REGISTRY = """docker() {
  [ "$1" != build ] || set -- build --pull=never --network=host "${@:2}"
  podman "$@"
}"""
_BASE_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


def build_images(directory: Path) -> None:
    current_file, earlier_file, latest_file = _container_files()
    commands = [
        f'docker() {{ command {_BUILDER} "$@"; }}' if _BUILDER else _WITHOUT_REGISTRY,
        "make() { :; }",
        *(
            f"tar -cC {shlex.quote(str(tree))} . | docker import -c 'ENV PATH={_BASE_PATH}' - {name}"
            for name, tree in _local_bases().items()
        ),
        header_commands(current_file),
        f"docker build -t {EARLIER_IMAGE} -f {shlex.quote(str(earlier_file))} latest",
        f"docker build -t {LATEST_IMAGE} -f {shlex.quote(str(latest_file))} latest",
        *(
            f'rm -f "$1/{it}.tar"; docker save -o "$1/{it}.tar" {it}'
            for it in ("croncord", EARLIER_IMAGE, LATEST_IMAGE)
        ),
        f'docker rmi {EARLIER_IMAGE} {LATEST_IMAGE}; chmod 644 "$1"/*.tar',
    ]
    shell = ["bash", "-eo", "pipefail", "-c", "\n".join(commands), "bash", directory]
    # Not in the checkout, whose dist may hold several packages.
    with tempfile.TemporaryDirectory() as top:
        shutil.copytree(CONTAINER_FILES, f"{top}/deploy/container")
        for name, package in (("dist", builds.package()), ("latest", builds.latest_package())):
            Path(top, name).mkdir()
            shutil.copy(package, Path(top, name))
        variables = None
        if not _BUILDER:
            variables = Podman(Path(top), "overlay").environment
            shell = ["unshare", "--mount", *shell]  # an interrupted build leaves no mounts
        subprocess.run(shell, cwd=top, env=variables, stdout=sys.stderr, check=True)


def _container_files() -> list[Path]:
    (release,) = (it for it in releases() if it.version.startswith("0.3."))
    sources = (ROOT, release.source, releases()[-1].source)
    return [it / "deploy/container/Containerfile" for it in sources]


def _local_bases() -> dict[str, Path]:
    """Return the directory that stands in for each base image."""
    if _BUILDER:
        return {}
    text = "\n".join(it.read_text() for it in _container_files())
    command = [ROOT / "tests/testbed/base-image.sh", "container"]
    return {
        name: Path(subprocess.check_output([*command, suite], text=True).strip())
        for name, suite in re.findall(r"^FROM (\S*debian:([a-z]+)\S*)", text, re.MULTILINE)
    }


def _inputs() -> str:
    bases = {it.name: it.stat().st_ctime_ns for it in _local_bases().values()}
    files = builds.digest(Path(__file__), builds.package(), *_container_files())
    return f"{_BUILDER} {bases} {files}"


def main() -> None:
    if sys.argv[1:]:
        directory = Path(sys.argv[1]).absolute()
        directory.mkdir(parents=True, exist_ok=True)
        build_images(directory)
    else:
        directory = builds.cached("images", _inputs, build_images)
    sys.stdout.write(f"{directory}\n")


if __name__ == "__main__":
    try:
        main()
    except pytest.skip.Exception as missing:
        sys.exit(f"The image build {missing}")
    except subprocess.CalledProcessError as error:
        sys.exit(f"The image build failed with status {error.returncode}; see above.")
