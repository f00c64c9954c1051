"""Cron jobs and timers on real hosts that run every minute, judged by what their script wrote."""

import shlex
from collections import Counter
from datetime import UTC, datetime, timedelta
from itertools import groupby
from typing import NamedTuple

from tests.support.system.ssh_hosts import Shell, wait_for

MINUTE = timedelta(minutes=1)
UNITS = "/etc/systemd/system"
SCRIPT = b"""#!/bin/sh
by=cron
[ -z "$INVOCATION_ID" ] || by=systemd
# A service gets no variables from the run that has started it.
if run=$(pgrep -of "systemd_service.py $1-[^-]*[.]service"); then
  export "$(grep -z ^CRONCORD_NOMINAL_TIME= /proc/$run/environ | tr -d '\\0')"
fi
[ -z "$CRONCORD_NOMINAL_TIME" ] || by=job
echo "$1 ${CRONCORD_NOMINAL_TIME:-$(date -u +%FT%H:%MZ)} $by $(id -un)" >>/var/lib/records
"""
FILES = f"""
find /etc/crontab /etc/cron.d /var/spool/cron {UNITS} -printf '%p %y %u:%g %m %l\\n' \
  -type f -exec sha256sum {{}} \\;
"""


class Record(NamedTuple):
    """One run of the script."""

    minute: datetime
    started_by: str
    user: str


class Entry(NamedTuple):
    """A crontab line or a timer. Its name is unique on its host."""

    host: Shell
    name: str
    user: str
    scheduler: str

    def __repr__(self):
        return f"{self.name} on {self.host.name}"

    @property
    def command(self):
        return f"/usr/local/bin/record {self.name}"

    @property
    def unit(self):
        """It has the host's name, because hosts that are containers may share their cgroups."""
        return f"{self.name}-{self.host.name}"


def prepare(host):
    host.add_packages("cron")
    host.put("/usr/local/bin/record", SCRIPT)
    host("chmod 755 /usr/local/bin/record; install -m 666 /dev/null /var/lib/records")
    host("useradd --create-home ada")


def in_user_crontab(host, name):
    entry = Entry(host, name, "ada", "cron")
    lines = f"crontab -u ada -l || true; echo '* * * * * {entry.command}'"
    host(f"({lines}) >lines; crontab -u ada lines")
    return entry


def in_cron_d(host, name, file=None):
    entry = Entry(host, name, "daemon", "cron")
    host(f"echo '* * * * * daemon {entry.command}' >>/etc/cron.d/{file or name}")
    return entry


def as_timer(host, name, *settings):
    entry = Entry(host, name, "root", "systemd")
    service = ["[Service]", "Type=oneshot", f"ExecStart={entry.command}"]
    timer = ["[Timer]", "OnCalendar=minutely", "AccuracySec=1s", *settings]
    timer += ["[Install]", "WantedBy=timers.target"]
    host(f"""
        printf '%s\\n' {shlex.join(service)} >{UNITS}/{entry.unit}.service
        printf '%s\\n' {shlex.join(timer)} >{UNITS}/{entry.unit}.timer
        systemctl enable --now {entry.unit}.timer
    """)
    return entry


def of_each_kind(hosts, prefix):
    kinds = {"user": in_user_crontab, "system": in_cron_d, "timer": as_timer}
    return [add(host, f"{prefix}-{kind}") for host in hosts for kind, add in kinds.items()]


def files_of(hosts):
    """Return the content, owner and mode of all crontabs and units, and the links that enable them."""
    return {host.name: sorted(host(FILES).stdout.splitlines()) for host in hosts}


def now():
    return datetime.now(UTC)


def this_minute():
    return now().replace(second=0, microsecond=0)


def records_of(entries):
    found = {entry: [] for entry in entries}
    for host in {entry.host for entry in entries}:
        named = {entry.name: entry for entry in entries if entry.host is host}
        for name, minute, *rest in map(str.split, host("cat /var/lib/records").stdout.splitlines()):
            if name in named:
                found[named[name]].append(Record(datetime.fromisoformat(minute), *rest))
    return {entry: sorted(records) for entry, records in found.items()}


def wait_for_next_runs(entries):
    """Wait until each entry has run in a later minute."""
    minute = this_minute() + MINUTE
    wait_for(lambda: now() >= minute, 61, "the next minute")

    def idle():
        found = records_of(entries).items()
        return [entry for entry, records in found if not any(it.minute >= minute for it in records)]

    try:
        wait_for(lambda: not idle(), 90, "the next runs")
    except AssertionError:
        raise AssertionError(f"nothing runs these since {minute}: {records_of(idle())}") from None


def minutes_without_run(records):
    """Check that no minute ran twice, and return those between the records that did not run."""
    counts = Counter(it.minute for it in records)
    assert set(counts.values()) == {1}, records
    first, last = min(counts), max(counts)
    return {first + MINUTE * number for number in range((last - first) // MINUTE)} - set(counts)


def owners(records):
    """Return who started the runs, with one item for each change."""
    return [name for name, _ in groupby(it.started_by for it in records)]
