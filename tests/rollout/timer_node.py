"""A packaged node whose timers are adopted."""

import json
import shlex

from tests.support.manual import blocks
from tests.support.system.ssh_hosts import ENDED, Shell, wait_for

UNITS = "/etc/systemd/system"


def shell(command, *settings, kind="oneshot"):
    return "\n".join([f"Type={kind}", f"ExecStart=/bin/sh -c '{command}'", *settings])


class Node(Shell):
    def set_up(self, package=None):
        self.install(blocks("start/install.md", "Install the package")[0], package)
        self(blocks("start/install.md", "Start the first node")[0])
        self("croncord service --run-as root")

    def timers(self):
        items = self.json("discover list --system --refresh")["items"]
        timers = (it for it in items if it["kind"] == "timer")
        return {it["file"].rpartition("/")[2].removesuffix(".timer"): it for it in timers}

    def adopt(self, names, options=""):
        timers = self.timers()
        self(
            f"croncord discover adopt --yes {options} {' '.join(timers[it]['id'] for it in names)}"
        )

    def add(self, name, service, calendar="2099-01-01"):
        file = f"{UNITS}/{''.join(name.partition('@')[:2])}"
        timer = f"[Timer]\nOnCalendar={calendar}\n[Install]\nWantedBy=timers.target\n"
        self.put(f"{file}.service", f"[Service]\n{service}\n".encode())
        self.put(f"{file}.timer", timer.encode())

    def log(self, run):
        return self(f"croncord run logs --stream stdout {run} || true").stdout

    def start(self, job):
        """Return the ID of a run whose first line has arrived."""
        run = self.json(f"job run {job}")["id"]
        wait_for(lambda: "first" in self.log(run), 60, "the first line")
        return run

    def finish(self, run):
        """Return the ended run with its log. The node may restart meanwhile."""

        def ended():
            log = self(f"timeout 300 croncord run logs --follow {run} 2>&1 || true").stdout
            shown = json.loads(self(f"croncord run show {run} --json || echo {{}}").stdout)
            return shown.get("state") in ENDED and shown | {"log": log}

        return wait_for(ended, 300, f"the end of run {run}")

    def run(self, job):
        return self.finish(self.json(f"job run {shlex.quote(job)}")["id"])

    def problem_of(self, job):
        return next((it for it in self.json("problem list") if it["name"] == job), None)

    def state_of(self, unit):
        return self(f"systemctl show -P ActiveState {unit}").stdout.strip()
