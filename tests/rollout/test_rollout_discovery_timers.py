"""Moves of timers under a real systemd, judged by what their services wrote.

No cluster takes part. A job owns the scheduled times between the two handover times of its timer.
"""

import json
import os
import shlex
import subprocess
from datetime import datetime
from pathlib import Path

import pytest

from tests.support.system.ssh_hosts import Shell, wait_for

pytestmark = pytest.mark.slow

HOSTS = 1
PERIOD = 20
UNITS = "/etc/systemd/system"
CALENDAR = f"OnCalendar=*:*:0/{PERIOD}\nAccuracySec=10ms"
STEPS = 32
"""More than the changes of any move."""


def seconds(text):
    return datetime.fromisoformat(text).timestamp()


class TimerHost:
    def __init__(self, lab):
        self.lab, self.sh = lab, Shell(lab, lab.hosts[0])
        self.handovers = {}
        """By timer, the times of its adoptions and releases in turn."""
        self.missed = {}
        """By timer, the periods whose times its job records as missed."""
        self.since = 0.0

    def add(self, name, timer="", *, unit="", service="", install="", then="true", folder=UNITS):
        file = f"{folder}/{name.replace('@x', '@')}"
        install = install or "WantedBy=timers.target"
        text = f"[Unit]\n{unit}\n[Timer]\n{CALENDAR}\n{timer}\n[Install]\n{install}\n"
        self.sh.put(f"{file}.timer", text.encode())
        start = f"ExecStart=/bin/sh -c 'date +%%s >> /root/{name}.runs; {then}'"
        text = f"[Unit]\n{service}\n[Service]\nType=oneshot\n{start}\n"
        self.sh.put(f"{file}.service", text.encode())
        self.handovers[name] = []

    @property
    def names(self):
        return shlex.join(f"{it}.timer" for it in self.handovers)

    def start(self):
        self.sh(f"systemctl enable --now {self.names}")
        self.since = self.now()

    def now(self):
        return float(self.sh("date +%s.%N").stdout)

    def wait_past_a_scheduled_time(self, delay=1):
        until = (self.now() // PERIOD + 1) * PERIOD + delay
        wait_for(lambda: self.now() >= until, 3 * PERIOD, "a scheduled time")

    def send(self, action, *options):
        command = f"venv/bin/python timer_orders.py {action} {' '.join(options)} {self.names}"
        return json.loads(self.sh(command).stdout)

    def move(self, action):
        for name, result in zip(self.handovers, self.send(action), strict=True):
            assert result["outcome"] == "done", result
            self.handovers[name].append(seconds(result["at"]))
            for since, until in result.get("lapses", ()):
                self.missed.setdefault(name, []).append((seconds(since), seconds(until) - PERIOD))

    def reboot(self):
        """Return the period in which no timer could run."""
        start = self.now()
        self.lab.run("kill", self.sh.name)
        self.lab.run("boot", self.sh.name)
        return start - 2, self.now()

    def files(self):
        listing = "find . -printf '%p %y %m %l\\n'; find . -type f -exec md5sum {} +"
        return sorted(self.sh(f"cd {UNITS}; {listing}").stdout.splitlines())

    def assert_one_owner(self, *outages):
        self.wait_past_a_scheduled_time(PERIOD - 3)
        first = (int(self.since) // PERIOD + 1) * PERIOD
        scheduled = range(first, int(self.now()) - PERIOD + 3, PERIOD)
        for name, times in self.handovers.items():
            runs = [int(it) // PERIOD * PERIOD for it in self.sh(f"cat {name}.runs").stdout.split()]
            adopted = list(zip(times[::2], times[1::2], strict=True)) + self.missed.get(name, [])
            for at in scheduled:
                owners = runs.count(at) + sum(start < at <= end for start, end in adopted)
                is_down = any(start <= at <= end for start, end in outages)
                assert owners == 1 or (is_down and not owners), (name, at, runs, times, outages)


@pytest.fixture(scope="module")
def installed(lab, wheel):
    sh = Shell(lab, lab.hosts[0])
    wheelhouse = os.environ["CRONCORD_TEST_WHEELHOUSE"]
    sh.put("wheels.tar", subprocess.check_output(["tar", "-cC", wheelhouse, "."]))
    sh.put(wheel.name, wheel.read_bytes())
    sh.put("timer_orders.py", Path(__file__).with_name("timer_orders.py").read_bytes())
    sh("mkdir wheels; tar -xf wheels.tar -C wheels; python3 -m venv venv")
    sh(f"venv/bin/pip install --no-index --find-links wheels {shlex.quote(wheel.name)}")
    return lab


@pytest.fixture
def host(installed):
    found = TimerHost(installed)
    yield found
    found.sh(f"systemctl disable --now {found.names}")


def test_each_scheduled_time_has_one_owner_over_two_adoptions(host):
    host.add("plain")
    host.add("persistent", "Persistent=true")
    host.add("delayed", "RandomizedDelaySec=12")
    host.add("inexact", "AccuracySec=10")
    host.add("long", then="sleep 12")
    host.add("requires", unit="Requires=requires.service")
    host.add("required", service="Requires=required.timer", then="sleep 12")
    host.add("template@x")
    host.add("aliased", install="RequiredBy=default.target\nAlias=other.timer")
    host.add("linked", folder="/opt")
    host.sh("systemctl link /opt/linked.service /opt/linked.timer")
    host.start()
    before = host.files()
    for action, second in (("adopt", 0), ("release", PERIOD - 2), ("adopt", 3), ("release", 0)):
        host.wait_past_a_scheduled_time(second)
        host.move(action)
    assert host.files() == before
    host.assert_one_owner()


@pytest.mark.parametrize("reboots", [False, True])
def test_a_killed_move_is_finished_by_the_same_order(host, reboots):
    for step in range(STEPS):
        host.add(f"killed-{reboots}-{step}")
    host.start()
    before, outages = host.files(), []
    for action in ("adopt", "release"):
        killed = host.send(action, "--kill")
        assert (killed[0], killed[-1]) == (True, False)
        if reboots:
            host.wait_past_a_scheduled_time()
            outages.append(host.reboot())
            host.wait_past_a_scheduled_time()
        host.wait_past_a_scheduled_time()
        host.move(action)
    assert host.files() == before
    assert bool(host.missed) == reboots
    host.assert_one_owner(*outages)
