"""A host on which a plain operator creates and runs jobs."""

import shlex
from pathlib import Path

from croncord.domain.feature_level import LEVEL
from tests.support.manual import blocks
from tests.support.system import reach_probe
from tests.support.system.ssh_hosts import ENDED, Shell, wait_for

DATA = "/var/lib/croncord"
CONFIG = "/etc/croncord/croncord.toml"
INSTALL = blocks("start/install.md", "Install the package")[0]
WAIT = "echo before; until [ -e /tmp/finish-$CRONCORD_JOB ]; do sleep 0.2; done; echo after"
WHO = "id -un; id -Gn; pwd; echo $HOME; cat report .pgpass; touch report"


class Node(Shell):
    def wait_until_ready(self):
        status = "croncord cluster status >/dev/null && echo ready || true"
        wait_for(lambda: self(status).stdout, 120, "the node")

    def change_package(self, package=None):
        self.install(f"{INSTALL} --yes --allow-downgrades", package)
        self.wait_until_ready()

    def add_operator(self):
        token = self.json("token create operator --role operator")["token"]
        self.operator = f"CRONCORD_TOKEN={token} croncord"

    def create(self, name, command):
        self(f"{self.operator} job create {name} --command {shlex.quote(command)}")

    def run(self, name):
        return self(f"{self.operator} job run {name} --follow").stdout.splitlines()

    def start_waiting(self, name):
        self.create(name, WAIT)
        run = self.json(f"job run {name}")["id"]
        logs = f"croncord run logs {run} || true"
        wait_for(lambda: "before" in self(logs).stdout, 60, "the script")
        return run

    def finish(self, name, run):
        self(f"install -m 644 /dev/null /tmp/finish-{name}")
        wait_for(lambda: self.json(f"run show {run}")["state"] in ENDED, 60, "the end of the run")
        ended = self.json(f"run show {run}")
        assert (ended["state"], ended["attempt"]) == ("succeeded", 1), ended
        assert self(f"croncord run logs {run}").stdout == "before\nafter\n"
        self(f"rm /tmp/finish-{name}")

    def daemon_user(self):
        return self("ps -o user= $(systemctl show --value -p MainPID croncord)").stdout.strip()

    def wait_until_separated(self):
        owner = f"stat -c %U {DATA}/node.json"
        wait_for(lambda: self(owner).stdout == "root\n", 120, "the node to take its files")
        self.wait_until_ready()
        wait_for(lambda: self.json("cluster status")["level"]["agreed"] == LEVEL, 60, "the level")
        assert self.daemon_user() == "root"

    def check_separation(self, *files, has_unit=True):
        waiting = self.start_waiting("neighbor")
        self.put("probe", Path(reach_probe.__file__).read_bytes())
        self(f"python3 probe list {DATA} {CONFIG} {' '.join(files)}")
        of_root = self("python3 probe").stdout
        kinds = [f"read {DATA}/admin.token", f"write {DATA}/raft/", "connect ", "signal ", "/mem"]
        kinds += ["/cgroup.procs"] if has_unit else []
        assert of_root.count("signal ") > 2  # the daemon, a shim, and the probe's parent
        assert [it for it in kinds if it not in of_root] == []

        self(f"{self.operator} job create probe --script probe")
        assert self.run("probe") == ["done"]
        self.finish("neighbor", waiting)
