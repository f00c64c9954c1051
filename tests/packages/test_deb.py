"""The Debian package on a minimal system. Needs root, mmdebstrap, a Debian mirror and a package index."""

import importlib.metadata
import os
import re

import pytest
from packaging.utils import canonicalize_name

from deploy.packages.wheelhouse import locked_versions, target_markers
from tests import ROOT
from tests.support.manual import blocks
from tests.support.prerequisites import needs
from tests.support.system.debian_packages import next_release
from tests.support.system.debian_tree import HOST_NAME, DebianTree

pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root: run the tests with sudo"),
    needs("mmdebstrap"),
    needs("ip"),
]
READ_MANUAL = """
import ssl, sys, urllib.request
for page in ("start/scripts", "search?q=shebang"):
    with urllib.request.urlopen(f"{sys.argv[1]}/docs/{page}", context=ssl._create_unverified_context()) as it:
        print("served" if b"Write scripts" in it.read() else "wrong", page)
"""


@pytest.mark.cluster
def test_package_installs_on_bare_debian_and_runs_the_first_job_of_the_readme(package, tmp_path):
    debian = DebianTree(tmp_path / "debian")
    assert not list(debian.path.glob("usr/bin/python*"))
    debian.install(package, online=True)

    first_job = blocks("../README.md", "Your first job")[0]
    output = debian.with_node(f"""{first_job}
        echo 'touch /tmp/written-by-job' | croncord job create write --script -
        croncord job run write --wait
        stat -c 'owner: %U' /tmp/written-by-job
        croncord --version
        head -n 1 /usr/share/doc/croncord/manual/start/scripts.md
        python3.11 -c '{READ_MANUAL}' "$(cat /var/lib/croncord/address)"
    """)
    lines = output.splitlines()
    assert f"hello from {HOST_NAME}" in lines
    assert re.search(r"hello .*succeeded", output), output
    assert "owner: croncord" in lines
    assert "# Write scripts" in lines
    assert {"served start/scripts", "served search?q=shebang"} <= set(lines)
    version = package.name.split("_")[1].removesuffix("+deb12").replace("~", ".")
    assert f"croncord {version}" in lines

    site = debian.path / "usr/lib/croncord/lib/python3.11/site-packages"
    found = importlib.metadata.distributions(path=[str(site)])
    installed = {canonicalize_name(it.name): it.version for it in found}
    locked = locked_versions(ROOT / "constraints.txt", target_markers("3.11", os.uname().machine))
    assert dict(installed.items() - locked.items()) == {"croncord": version}


@pytest.mark.slow
def test_package_installs_offline_and_is_upgraded_removed_and_purged(package, tmp_path):
    debian = DebianTree(tmp_path / "debian", include=["python3"])
    assert "croncord cluster init" in debian.install(package)
    assert debian.shell(
        "bash -c '. /usr/share/bash-completion/completions/croncord; complete -p croncord'"
    )
    check = "croncord serve --config /etc/croncord/croncord.toml --check-config"
    assert "can start" in debian.shell(check)
    owners = "stat -c '%U:%G %a' /var/lib/croncord ~croncord /etc/croncord/croncord.toml"
    expected = ["root:root 700", "croncord:croncord 700", "root:root 640"]
    assert debian.shell(owners).splitlines() == expected

    create = "echo 'echo it is $(id -un) in $PWD' | croncord job create it --script -"
    output = debian.with_node(f"{create}; croncord job run it --follow")
    assert "it is croncord in /var/lib/croncord-jobs" in output

    assert "Setting up croncord" in debian.install(next_release(package, tmp_path))
    assert "it is croncord" in debian.with_node("croncord job run it --follow")

    assert "data and settings stay" in debian.shell("apt-get remove -y croncord")
    assert not (debian.path / "usr/lib/croncord").exists()
    assert (debian.path / "var/lib/croncord/raft").exists()
    assert "removing the data" in debian.shell("apt-get purge -y croncord")
    left = debian.shell("find / -xdev -name '*croncord*' -not -path '/proc/*' -not -path '/root/*'")
    assert left == ""
