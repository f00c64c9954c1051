"""The ten jobs of the simulated year, and the files and database on which they work."""

import shlex
from collections.abc import Callable
from datetime import date
from pathlib import Path
from typing import NamedTuple

from tests.support.prerequisites import require

ZONE = "Europe/Berlin"
RETRY_SECONDS = 300
TIMEOUT_SECONDS = 600


class Job(NamedTuple):
    """`times` and `runs_on` repeat the schedule, so that no cron parser computes the expected runs."""

    name: str
    command: str
    fields: dict
    times: tuple[str, ...]
    runs_on: Callable[[date], bool] = lambda _: True
    needs: str = ""


JOBS = (
    Job(
        "db-dump",
        "pg_dump --format=custom --file=shop.new && mv shop.new shop.dump",
        {"schedule": "30 2 * * *", "retries": {"count": 2, "delay_seconds": RETRY_SECONDS}},
        ("02:30",),
        needs="database",
    ),
    Job("dump-check", "pg_restore --list shop.dump", {"after": [{"job": "db-dump"}]}, ()),
    Job(
        "db-vacuum",
        "vacuumdb --analyze --table=orders",
        {"schedule": "40 3 * * SUN", "timeout_seconds": TIMEOUT_SECONDS},
        ("03:40",),
        lambda day: day.isoweekday() == 7,
        needs="database",
    ),
    Job(
        "clear-sessions",
        "django-admin clearsessions",
        {"schedule": "0 5 * * MON,THU"},
        ("05:00",),
        lambda day: day.isoweekday() in (1, 4),
        needs="database",
    ),
    Job(
        "restic-backup",
        "flock backup.lock restic backup shop.dump uploads",
        {"schedule": "0 4 * * WED"},
        ("04:00",),
        lambda day: day.isoweekday() == 3,
    ),
    Job(
        "uploads-sync",
        "date >uploads/latest && rsync --archive --verbose --ignore-times uploads mirror/",
        {"schedule": "15 */6 * * *"},
        ("00:15", "06:15", "12:15", "18:15"),
        needs="mirror",
    ),
    Job(
        "rotate-logs",
        "date >>shop.log && /usr/sbin/logrotate --force --verbose --state=rotated logrotate.conf",
        {"schedule": "15 0 * * *", "autonomous": True, "target": {"nodes": ["n1"]}},
        ("00:15",),
    ),
    Job(
        "nas-backup",
        "tar --create --file=nas.tar uploads",
        {"schedule": "0 22 * * *", "heartbeat": True, "ping_grace_seconds": 1800},
        ("22:00",),
    ),
    Job(
        "monthly-archive",
        'tar --create --gzip --verbose --file="$CRONCORD_FILES/uploads.tgz" uploads',
        {"schedule": "0 7 1 * *"},
        ("07:00",),
        lambda day: day.day == 1,
    ),
    Job(
        "yearly-prune",
        "restic forget --keep-last=3 --prune && restic check",
        {"schedule": "0 9 1 7 *"},
        ("09:00",),
        lambda day: (day.month, day.day) == (7, 1),
    ),
)
PROGRAMS = ("postgres", "restic", "rsync", "django-admin", "logrotate", "curl", "cc")

_ENVIRONMENT = """cd {home}
export PATH={postgres}:$PATH PGHOST=$PWD PGUSER=shop PGDATABASE=postgres
export PYTHONPATH=$PWD DJANGO_SETTINGS_MODULE=shop_settings
export RESTIC_REPOSITORY=repository RESTIC_PASSWORD=for-tests RESTIC_CACHE_DIR=cache
"""
SET_UP = """set -e
mkdir uploads mirror
for it in $(seq 20); do seq "$it"000 >uploads/$it.csv; done
printf '%s {\\nrotate 7\\ncompress\\n}\\n' "$PWD/shop.log" >logrotate.conf
cat >shop_settings.py <<END
SECRET_KEY = "for-tests"
INSTALLED_APPS = ["django.contrib.sessions"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres"}}
END
django-admin migrate
psql -c 'CREATE TABLE orders AS SELECT id, md5(id::text) FROM generate_series(1, 2000) id'
restic init
"""
_RECORDED = """note() {{ echo "{name} $(date +%s.%N) $$ $1" >>activity; }}
note start
{command}
code=$?
note $code
"""


def postgres_programs() -> Path:
    return Path(require("postgres")).resolve().parent


def in_home(home, commands: str) -> str:
    return _ENVIRONMENT.format(home=shlex.quote(str(home)), postgres=postgres_programs()) + commands


def script(job: Job, home, ping_url: str = "") -> str:
    """Return a script that appends its start and its exit code to the file `activity`."""
    ending = f'curl -fsS --max-time 60 "{ping_url}/$code"' if ping_url else "exit $code"
    return in_home(home, _RECORDED.format(name=job.name, command=job.command) + ending)


def definition(job: Job, home) -> dict:
    work = (
        {}
        if job.fields.get("heartbeat")
        else {"script": script(job, home), "working_directory": str(home)}
    )
    return {"name": job.name, "timezone": ZONE, **work, **job.fields}
