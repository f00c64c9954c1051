"""The guest's node through its HTTP API, which answers faster than the CLI starts under emulation."""

import json
import shlex

MIB = 1 << 20
WORK = "/srv/work"
"""The jobs' working directory. It survives a reboot."""


def after(flag):
    """Return a Bash command that waits for a file in `WORK`. Starting `sleep` is costly here."""
    return f"until [ -e {WORK}/{flag} ]; do read -t 1 <>{WORK}/silent || true; done"


def allocate(mib):
    """Return a command that holds this much memory until it is killed."""
    return f"dd if=/dev/zero bs={mib}M count=1 | sleep 9999"


class Node:
    def __init__(self, guest):
        self._guest = guest
        guest(f"install -d -m 777 {WORK}; mkfifo -m 666 {WORK}/silent")

    def call(self, path, body=None):
        data = "" if body is None else f"--json {shlex.quote(json.dumps(body))}"
        token = "Authorization: Bearer $(</var/lib/croncord/admin.token)"
        url = f"http://127.0.0.1:8470/api/v1/{path}"
        return json.loads(
            self._guest(f"curl -sS --fail-with-body -H \"{token}\" {data} '{url}'").stdout
        )

    def create(self, name, script, **fields):
        job = {"name": name, "schedule": "@manual", "script": script, "working_directory": WORK}
        self.call("jobs", job | fields)

    def start(self, name, script, **fields):
        """Run a new job, and return the run's ID once the script has written its PID to a file."""
        self.create(name, f"echo $$ >{name}.pid\n{script}", **fields)
        run = self.call(f"jobs/{name}/run", {})["id"]
        while self._guest(f"test -s {WORK}/{name}.pid || ! sleep 1", status=None).returncode:
            record = self.call(f"runs/{run}")
            assert record["started_at"] or record["state"] in ("pending", "running"), record
        return run

    def result(self, run):
        while (record := self.call(f"runs/{run}?wait=30"))["state"] in ("pending", "running"):
            self._guest("sleep 1")
        return record

    def run(self, name, script, **fields):
        return self.result(self.start(name, script, **fields))

    def read(self, name):
        return self._guest(f"cat {WORK}/{name}").stdout

    def cgroup_value(self, job, name):
        """Return a file of the cgroup in which the job's script really is."""
        group = f"/sys/fs/cgroup$(cut -d: -f3 /proc/$(<{WORK}/{job}.pid)/cgroup)"
        return self._guest(f"cat {group}/{name}").stdout.strip()

    def pid(self):
        return int(self._guest("systemctl show croncord --value --property MainPID").stdout)

    def run_as_root(self):
        # Stopped first, because the command waits only two minutes for a start.
        self._guest("systemctl stop croncord; croncord service --run-as root")
        self._guest("systemctl start croncord")
        self._guest.wait_for_node()

    def doctor(self):
        checks = json.loads(self._guest("croncord doctor --json", status=None).stdout)
        return {it["check"]: it["message"] for it in checks}


def ending(run):
    return run["state"], run["reason"]
