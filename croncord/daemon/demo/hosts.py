"""The sample crontabs and timers that the demo nodes discover instead of the host's own.

Every entry belongs to the user who runs the demo, and its command only reads or prints.
"""

import hashlib
import os
import re
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from croncord.clock import SystemClock
from croncord.schedule.cron import cron_table
from croncord.storage.file_modes import user_name

_PACKAGED: Final = "/etc/cron.d/sysstat"
_OWN: Final = "/var/spool/cron/crontabs/{user}"
_UNITS: Final = "/etc/systemd/system"
_TIMER: Final = "certificate-check.timer"

_SCRIPTS: Final = {
    "check-disk": "df -P .",
    "expire-sessions": 'echo "expired the sample sessions older than $2"',
    "build-sitemap": 'echo "sitemap built with 1482 sample pages"',
    "weekly-report": 'echo "sample report created"',
    "dump-database": 'echo "sample database $1 dumped"',
    "vacuum-tables": 'echo "sample tables vacuumed"',
    "create-invoices": 'echo "312 sample invoices created"',
    "fetch-rates": 'echo "sample exchange rates fetched"',
}
_ALL_HOSTS: Final = {
    "/etc/crontab": "HOME={home}\n*/15 * * * * {user} sh bin/check-disk.sh\n",
    _PACKAGED: '5-55/10 * * * * {user} echo "sample activity data collected"\n',
}
_WEB_HOST: Final = {
    "/etc/cron.d/shop": """\
HOME={home}
MAILTO=ops@example.com
* * * * * {user} sh bin/expire-sessions.sh --older-than 2h
20 4 * * * {user} nice sh bin/build-sitemap.sh
""",
    _OWN: "HOME={home}\n0 8 * * 1 sh bin/weekly-report.sh\n",
    f"{_UNITS}/{_TIMER}": "[Timer]\nOnCalendar=06:00\n\n[Install]\nWantedBy=timers.target\n",
    f"{_UNITS}/certificate-check.service": """\
[Service]
Type=oneshot
User={user}
ExecStart=/bin/echo sample certificates are valid
""",
}
_DATABASE_HOST: Final = {
    "/etc/cron.d/backup": """\
HOME={home}
30 1 * * * {user} PGPASSWORD=sample-2f9c1e sh bin/dump-database.sh shop
""",
    "/etc/cron.daily/rotate-exports": '#!/bin/sh\necho "sample exports rotated"\n',
    _OWN: "HOME={home}\n0 3 * * 0 sh bin/vacuum-tables.sh\n",
}
_BATCH_HOST: Final = {
    "/etc/cron.d/billing": """\
# Ansible managed
HOME={home}
0 6 1 * * {user} sh bin/create-invoices.sh
""",
    _OWN: "HOME={home}\n*/5 9-17 * * 1-5 sh bin/fetch-rates.sh\n",
}
_HOSTS: Final = (_WEB_HOST, _DATABASE_HOST, _BATCH_HOST)


def write_samples(root: Path, index: int, count: int) -> None:
    """Create the files of one of `count` nodes. Fewer than three nodes share all samples."""
    user = user_name(os.geteuid())
    for files in (_ALL_HOSTS, *_HOSTS[index % len(_HOSTS) :: count]):
        for name, text in files.items():
            _append(root, name.format(user=user), text.format(user=user, home=root / "home"))
            _log_last_starts(root, text, user)
    for name, script in _SCRIPTS.items():
        _append(root, f"/home/bin/{name}.sh", f"{script}\n")
    if (root / f".{_UNITS}/{_TIMER}").exists():
        wants = root / f".{_UNITS}/timers.target.wants"
        wants.mkdir()
        (wants / _TIMER).symlink_to(f"../{_TIMER}")
    digest = hashlib.md5((root / f".{_PACKAGED}").read_bytes(), usedforsecurity=False).hexdigest()
    _append(root, "/var/lib/dpkg/status", f"Package: sysstat\nConffiles:\n {_PACKAGED} {digest}\n")


def _log_last_starts(root: Path, crontab: str, user: str) -> None:
    now = int(SystemClock().now().astimezone().replace(tzinfo=UTC).timestamp())
    for times, command in re.findall(r"(?m)^((?:[-\d*/]+ ){5})(?:\{user\} )?(.*)", crontab):
        table = cron_table(times.strip())
        wall = now - 32 * 86400
        while (following := table.next_wall(wall)) and following < now:
            wall = following
        at = f"{datetime.fromtimestamp(wall, UTC):%Y-%m-%dT%H:%M:%S}"
        _append(root, "/var/log/cron.log", f"{at} localhost CRON[1]: ({user}) CMD ({command})\n")


def _append(root: Path, name: str, text: str) -> None:
    path = root / f".{name}"
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a", encoding="utf-8") as file:
        file.write(text)
    if text.startswith("#!"):
        path.chmod(0o755)
