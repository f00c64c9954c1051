"""A model of systemd's timers on a sample directory, which stands in for systemctl.

Each calendar timer is due at the full minute. `tests/rollout` checks the same cases against systemd.
"""

import os
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta

from croncord.features.discovery.host import systemd
from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.requests import move, scan
from croncord.features.discovery.messages import Move, Order, Scan
from croncord.state.adoptions.table import AdoptedEntry

START = datetime(2026, 3, 2, 12, 0, 30, 250_000, tzinfo=UTC)
MINUTE = timedelta(minutes=1)
SECOND = timedelta(seconds=1)
EVERY_MINUTE = "OnCalendar=*:*:00"


@dataclass
class FakeTimer:
    delay: timedelta = timedelta()
    """From a scheduled time to its trigger."""
    text: str = ""
    """Its files as of the last reload."""
    is_running: bool = False
    started_at: datetime | None = None
    triggered_at: datetime | None = None
    counts_from: datetime | None = None
    runs: list[datetime] = field(default_factory=list)
    """The scheduled times that ran."""

    @property
    def is_persistent(self):
        return self.text.rfind("Persistent=true") > self.text.rfind("Persistent=false")


class FakeSystemd:
    def __init__(self, root, monkeypatch):
        self.root, self.now = root, START
        self.units = root / "etc/systemd/system"
        self.stamps = root / "var/lib/systemd/timers"
        for folder in (self.units / "timers.target.wants", self.stamps):
            folder.mkdir(parents=True)
        self.timers: dict[str, FakeTimer] = {}
        self.properties: dict[str, dict[str, str]] = {}
        """By unit; they replace those of the model."""
        self.failing: set[str] = set()
        self.calls: list[tuple[str, ...]] = []
        self.mode = "adopt"
        monkeypatch.setattr(systemd, "systemctl", self.systemctl)
        monkeypatch.setattr(systemd, "is_booted", lambda _: True)

    def add(self, name="a.timer", timer=EVERY_MINUTE, service="", *, delay=0, file=None):
        """Install, enable and start a timer."""
        file = self.units / (file or name)
        file.write_text(f"[Timer]\n{timer}\n[Install]\nWantedBy=timers.target\n")
        file.with_suffix(".service").write_text(f"[Service]\nExecStart=/bin/true\n{service}\n")
        self.timers[name] = FakeTimer(delay * SECOND)
        self.enable(name)
        self.reload()
        self.start(name)
        return self.timers[name]

    def enable(self, name="a.timer"):
        (self.units / "timers.target.wants" / name).symlink_to(f"/etc/systemd/system/{name}")

    def start(self, name="a.timer"):
        timer, stamp = self.timers[name], self.stamps / f"stamp-{name}"
        timer.is_running, timer.triggered_at = True, None
        if timer.is_persistent and stamp.exists():
            timer.triggered_at = datetime.fromtimestamp(stamp.stat().st_mtime, UTC)
        elif timer.is_persistent:
            self._touch(name)
        # systemd uses the previous start of a unit that has stayed loaded.
        timer.counts_from = timer.triggered_at or timer.started_at or self.now
        timer.started_at = self.now

    def reload(self):
        for name, timer in self.timers.items():
            timer.text = self._text(name)

    def reboot(self):
        self.reload()
        for name, timer in self.timers.items():
            timer.is_running, timer.started_at, timer.triggered_at = False, None, None
            if self._links(name):
                self.start(name)

    def wait(self, seconds):
        for _ in range(seconds):
            self.now += SECOND
            for name, timer in self.timers.items():
                if timer.is_running and "OnCalendar" in timer.text:
                    self._trigger_if_due(name, timer)

    def _trigger_if_due(self, name, timer):
        if self.now >= timer.counts_from.replace(second=0, microsecond=0) + MINUTE + timer.delay:
            timer.runs.append(self.now.replace(second=0, microsecond=0))
            timer.triggered_at = timer.counts_from = self.now
            if timer.is_persistent:
                self._touch(name)

    def _touch(self, name):
        (self.stamps / f"stamp-{name}").touch()
        os.utime(self.stamps / f"stamp-{name}", (self.now.timestamp(),) * 2)

    def _links(self, name):
        return [it for it in self.units.glob("*.target.*/*") if it.name == name]

    def _text(self, name):
        prefix, at, _ = name.partition("@")
        main = self.units / (f"{prefix}@.timer" if at else name)
        parts = [main, *sorted(self.units.glob(f"{name}.d/[!.]*.conf"))] if main.exists() else []
        return "".join(it.read_text() for it in parts)

    def systemctl(self, verb, *arguments):
        self.calls.append((verb, *arguments))
        self.now += timedelta(milliseconds=1)
        if verb in self.failing:
            raise OSError(f"systemctl {verb} failed: no")
        if verb == "show":
            names = set(arguments[2:])
            names = names - {"*.timer"} | set(self.timers) if "*.timer" in names else names
            return "\n".join(map(self._show, sorted(names)))
        if verb == "daemon-reload":
            self.reload()
        elif verb == "start":
            self.start(arguments[-1])
        else:
            self.timers[arguments[-1]].is_running = False
        return ""

    def _show(self, name):
        found = {"Id": name, "Names": name, "LoadState": "loaded", "ActiveState": "inactive"}
        if timer := self.timers.get(name):
            found |= {
                "LoadState": "loaded" if timer.text else "not-found",
                "ActiveState": "active" if timer.is_running else "inactive",
                "NeedDaemonReload": "no" if timer.text == self._text(name) else "yes",
                "Unit": name.replace(".timer", ".service"),
                "Persistent": "yes" if timer.is_persistent else "no",
                "TimersCalendar": "{ … }" if "OnCalendar" in timer.text else "",
                "LastTriggerUSec": shown_time(timer.triggered_at),
                "LastTriggerUSecMonotonic": "1h" if timer.runs else "0",
                "InactiveExitTimestamp": shown_time(timer.started_at),
                "WantedBy": " ".join(it.parent.stem for it in self._links(name)),
            }
        found |= self.properties.get(name, {})
        return "".join(f"{key}={value}\n" for key, value in found.items())

    @property
    def machine(self):
        return Machine("n1", self.mode, self.root, lambda: self.now)

    def scan(self):
        return scan(self.machine, Scan(drafts="all"))

    def entry(self, name="a.timer"):
        return next((it for it in self.scan().entries if it.file.endswith(f"/{name}")), None)

    def order(self, name="a.timer", job_id="job1"):
        """Return the order that adopts a timer."""
        entry = self.entry(name)
        [draft] = (it for it in self.scan().drafts if it.id == entry.id)
        adopted = AdoptedEntry(
            id=entry.id, kind="timer", file=entry.file, fingerprint=draft.fingerprint
        )
        return Order(action="adopt", job_id=job_id, entry=adopted)

    def send(self, *orders):
        return move(self.machine, Move(orders=orders)).results

    def files(self):
        """Return all that is in /etc/systemd/system."""
        return {
            it: (
                it.lstat().st_mode,
                it.readlink() if it.is_symlink() else it.is_dir() or it.read_text(),
            )
            for it in self.units.rglob("*")
        }


def shown_time(at):
    return f"{at:%a %Y-%m-%d %H:%M:%S} UTC" if at else ""
