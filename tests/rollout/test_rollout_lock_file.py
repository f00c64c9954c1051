"""The library versions that the role installs from a package index that also has newer ones."""

import io
import json
import os
import tarfile
import zipfile
from pathlib import Path

import pytest
from packaging.utils import canonicalize_name

from deploy.packages.wheelhouse import locked_versions, target_markers
from tests import ROOT
from tests.support.system.ssh_hosts import Shell

pytestmark = pytest.mark.slow

HOSTS = 1
LOCKED = locked_versions(ROOT / "constraints.txt", target_markers("3.11", os.uname().machine))
NEWER = {"sortedcontainers": "99"}


def rewrite_wheel(source, target, *, old, new):
    """Copy a wheel with another version."""
    with zipfile.ZipFile(source) as before, zipfile.ZipFile(target, "w") as after:
        for member in before.infolist():
            content = before.read(member)
            if ".dist-info/" in member.filename:
                member.filename = member.filename.replace(old, new)
                content = content.replace(old.encode(), new.encode())
            after.writestr(member, content)
    return target


@pytest.fixture(scope="module")
def host(lab, tmp_path_factory):
    """A host with a package index in /srv/index."""
    wheels = list(Path(os.environ["CRONCORD_TEST_WHEELHOUSE"]).glob("*.whl"))
    for name, version in NEWER.items():
        (wheel,) = (it for it in wheels if it.name.startswith(f"{name}-"))
        newer = tmp_path_factory.mktemp("newer") / wheel.name.replace(LOCKED[name], version)
        wheels.append(rewrite_wheel(wheel, newer, old=LOCKED[name], new=version))
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as index:
        for wheel in wheels:
            index.add(wheel, f"index/{canonicalize_name(wheel.name.split('-')[0])}/{wheel.name}")
    shell = Shell(lab, lab.hosts[0])
    shell.put("index.tar", archive.getvalue())
    shell("""
        tar -xf index.tar -C /srv
        for project in /srv/index/*; do
          cd $project; for wheel in *.whl; do echo "<a href='$wheel'>$wheel</a>"; done >index.html
        done
    """)
    return shell


def install(host, playbook, **variables):
    """Run a playbook, and return the installed libraries whose versions are not the locked ones."""
    recap = host.lab.play(playbook, croncord_index_url="file:///srv/index", **variables)
    assert (recap.failed, recap.unreachable) == (0, 0), recap.output
    listed = json.loads(host("/opt/croncord/current/bin/pip list --format=json").stdout)
    installed = {canonicalize_name(it["name"]): it["version"] for it in listed}
    assert {"aiohttp", "pyyaml", *NEWER} <= installed.keys()
    others = {"croncord", "pip", "setuptools"}  # venv installs the last two
    return {name: it for name, it in installed.items() - LOCKED.items() if name not in others}


def test_version_from_an_index_gets_the_locked_libraries(host, wheel):
    assert install(host, "site.yml", croncord_version=wheel.name.split("-")[1]) == {}


def test_wheel_gets_the_locked_libraries(host, wheel):
    assert install(host, "upgrade.yml", croncord_wheel=str(wheel)) == {}


def test_lock_file_can_be_turned_off(host, next_wheel):
    variables = {"croncord_wheel": str(next_wheel), "croncord_use_lock_file": False}
    assert install(host, "upgrade.yml", **variables) == NEWER
