"""The Debian package on a bare system, as an administrator meets it. Needs root, debootstrap and the network."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.manual import blocks
from tests.support.system.debian_packages import next_release

ROOT = Path(__file__).parents[2]

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(
        os.geteuid() != 0 or not shutil.which("debootstrap"), reason="needs root and debootstrap"
    ),
]


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, f"{command}\n{done.stdout[-3000:]}\n{done.stderr[-3000:]}"
    return done.stdout


class Debian:
    """A system in a directory that has Python and no network."""

    def __init__(self, path):
        self.path = path
        run("debootstrap", "--variant=minbase", "--include=python3", "bookworm", str(path))

    def do(self, script):
        """Run a shell script there, with a network, processes and mounts of its own."""
        inside = (
            'mount -t proc proc "$0/proc"; mount --bind /dev "$0/dev"; '
            'unset PYTHONPYCACHEPREFIX; exec chroot "$0" sh -ec "$1"'
        )
        kinds = ["--mount", "--pid", "--fork", "--net"]
        network = "ip link set lo up; "
        return run("unshare", *kinds, "sh", "-ec", network + inside, str(self.path), script)

    def install(self, package):
        shutil.copy(package, self.path / "root/croncord_new.deb")
        return self.do("cd /root; " + blocks("install.md", "Debian")[0].replace("…", "new"))


@pytest.fixture(scope="module")
def package():
    run("make", "deb", cwd=ROOT)
    return max((ROOT / "dist").glob("*+deb12_*.deb"), key=lambda path: path.stat().st_mtime)


@pytest.fixture(scope="module")
def next_package(package, tmp_path_factory):
    return next_release(package, tmp_path_factory.mktemp("next"))


# A node as the unit runs it, and its end.
NODE = """
cd /var/lib/croncord
setpriv --reuid croncord --regid croncord --init-groups \
  croncord serve --config /etc/croncord/croncord.toml >/tmp/log 2>&1 &
node=$!
for _ in $(seq 100); do croncord cluster status >/dev/null 2>&1 && break; sleep 0.3; done
%s
kill $node; wait $node
"""


def test_from_a_bare_system_to_a_run_and_back(package, next_package, tmp_path):
    debian = Debian(tmp_path / "debian")
    said = debian.install(package)
    assert "croncord cluster init" in said
    assert "croncord" in debian.do("getent passwd croncord; croncord --version")
    assert debian.do(
        "bash -c '. /usr/share/bash-completion/completions/croncord; complete -p croncord'"
    )
    check = "croncord serve --config /etc/croncord/croncord.toml --check-config"
    assert "can start" in debian.do(
        f"setpriv --reuid croncord --regid croncord --init-groups {check}"
    )

    first = "echo 'echo it is $(id -un) in $PWD' >/tmp/it.sh; croncord job create it --script /tmp/it.sh"
    ran = debian.do(NODE % f"{first}; croncord job run it --follow")
    assert "it is croncord in /var/lib/croncord/job-home" in ran

    assert "Setting up croncord" in debian.install(next_package)
    assert "it is croncord" in debian.do(NODE % "croncord job run it --follow")

    removed = debian.do("apt-get remove -y croncord")
    assert "data and settings stay" in removed
    assert not (debian.path / "usr/lib/croncord").exists()
    assert (debian.path / "var/lib/croncord/raft").exists()
    purged = debian.do("apt-get purge -y croncord")
    assert "removing the data" in purged
    left = debian.do("find / -xdev -name '*croncord*' -not -path '/proc/*' -not -path '/root/*'")
    assert left == ""
