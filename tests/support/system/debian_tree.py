"""A minimal Debian 12 in a directory, for tests that install the package. Needs root and mmdebstrap."""

import re
import shutil

from tests.support.manual import blocks
from tests.support.system.source_copies import REAL_CLOCK, run

SUITE = "bookworm"
HOST_NAME = "bare-host"
_ENTER = f"""
[ "$2" = online ] || ip link set lo up
hostname {HOST_NAME}; mount -t proc proc "$0/proc"; mount --rbind /dev "$0/dev"
exec env -i PATH=/usr/sbin:/usr/bin HOME=/root DEBIAN_FRONTEND=noninteractive \
  ${{http_proxy:+"http_proxy=$http_proxy"}} chroot "$0" sh -ec "cd; $1"
"""
_WITH_NODE = """
(cd {WorkingDirectory}; exec setpriv --reuid {User} --regid {User} --init-groups --reset-env {ExecStart}) >&2 &
node=$!
until croncord cluster status >/dev/null 2>&1; do kill -0 $node; sleep 0.3; done
{script}
kill $node; wait $node
"""


class DebianTree:
    """Has only apt, the essential packages and `include`."""

    def __init__(self, path, include=()):
        self.path = path
        options = ["--variant=apt", "--dpkgopt=force-unsafe-io", "--skip=cleanup/apt/lists"]
        options += [f"--include={name}" for name in include]
        options += [f"--aptopt={line}" for line in _apt_settings()]
        run("mmdebstrap", *options, SUITE, path, *_host_sources(), **REAL_CLOCK)

    def shell(self, script, *, online=False, stdin=""):
        """Run a script as root. Its processes and mounts end with it."""
        namespaces = ["--mount", "--uts", "--pid", "--fork", "--kill-child"]
        namespaces += [] if online else ["--net"]
        enter = ["sh", "-ec", _ENTER, self.path, script, "online" if online else "offline"]
        # The limit only ends a script that hangs.
        return run("timeout", "--signal=KILL", "900", "unshare", *namespaces, *enter, stdin=stdin)

    def install(self, package, *, online=False):
        """Install a package with the manual's command, and confirm apt's question."""
        shutil.copy(package, self.path / "root/croncord_new.deb")
        command = blocks("start/install.md", "Install the package")[0].replace("…", "new")
        return self.shell(command, online=online, stdin="y\n")

    def with_node(self, script):
        """Run a script while a node runs with the command, user and directory of the systemd unit."""
        unit = (self.path / "usr/lib/systemd/system/croncord.service").read_text()
        settings = dict(re.findall(r"^(\w+)=(.*)$", unit, re.MULTILINE))
        return self.shell(_WITH_NODE.format(script=script, **settings))


def _host_sources():
    """Return the host's mirror of the suite. Without one, mmdebstrap uses Debian's."""
    query = ["apt-get", "indextargets", "--no-release-info", "--format=$(REPO_URI)"]
    found = run(*query, f"Release: {SUITE}", "Component: main").split()
    mirrors = [uri for uri in found if re.match(r"https?://.*/debian/$", uri)]
    return [f"deb {uri} {SUITE} main" for uri in mirrors[:1]]


def _apt_settings():
    """Return the host's settings for its mirror, and install no more than `Depends` asks for."""
    host = re.findall(r"^Acquire::(?:https?::|Check-).*", run("apt-config", "dump"), re.MULTILINE)
    return [*host, 'APT::Install-Recommends "false";', 'Acquire::Languages "none";']
