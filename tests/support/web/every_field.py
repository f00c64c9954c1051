"""Job definitions that together give every field a value other than its default."""

from croncord.features.notifications.operations import ChannelDefinition
from croncord.features.secrets.operations import SecretDefinition
from croncord.features.secrets.service import SecretService
from tests.support.backend.services import ADMIN

FULL = {
    "name": "all of it",
    "script": "#!/bin/sh\ntrue\n",
    "schedule": ["0 3 * * *", "@every 90s"],
    "description": "Does\ntwo things",
    "owner": "ops",
    "tags": ["prod", "two words", "with, comma", '"quoted"'],
    "timezone": "Europe/Berlin",
    "dst": "once",
    "start_at": "2027-01-01T00:00:00.000Z",
    "end_at": "2028-01-01T00:00:00.000Z",
    "jitter_seconds": 30,
    "working_directory": "/srv",
    "user": "www-data",
    "environment": {"A": "1=2", "B": " spaces ", "C": "two\nlines", "D": '"q"', "E": ""},
    "target": {
        "labels": {"disk": "ssd", "a=b": "c,d"},
        "nodes": ["n1", "n2"],
        "strategy": "hash",
        "every_node": True,
        "on_join": True,
        "on_boot": True,
    },
    "overlap": "queue_one",
    "misfire": {
        "policy": "run_all",
        "window_seconds": 60,
        "max_runs": 9,
        "per_minute": 2,
        "if_host_was_up": True,
    },
    "delivery": "at_least_once",
    "timeout_seconds": 900,
    "kill_grace_seconds": 3,
    "retries": {
        "count": 2,
        "delay_seconds": 5,
        "backoff": 1.5,
        "max_delay_seconds": 600,
        "other_node": True,
    },
    "limits": {
        "log_bytes": 2048,
        "files_bytes": 5000,
        "on_limit": "kill",
        "memory_bytes": 2**30,
        "processes": 50,
        "open_files": 100,
        "cpu_percent": 150,
    },
    "approver": "admin",
    "approve_in_workflow": True,
    "umask": "027",
    "nice": 5,
    "ionice": "best-effort:6",
    "paused": True,
    "pause_after_failures": 3,
    "recovery": "same_date",
    "retention": {"runs": 10, "failures": 5, "days": 30, "bytes": 2**20},
    "after_mode": "all",
    "after": [
        {"job": "extract", "on": "success"},
        {"job": "load, two", "on": "failure"},
        {"job": "goes on failure", "on": "success"},
        {"job": "goes on always", "on": "always"},
    ],
    "calendars": ["holidays", "with, comma"],
    "locks": ["db", "disk:3"],
    "secrets": ["TOKEN"],
    "parameters": [
        {"name": "CUSTOMER", "title": "Number", "pattern": "[0-9]{4,6}", "default": "4711"},
        {"name": "MODE", "by_schedule": {"@every 90s": "a, b=c", "0 3 * * *": "full"}},
        {"name": "REGION", "kind": "choice", "choices": ["eu", "a, b"], "default": "a, b"},
        {"name": "DRY", "kind": "boolean", "required": True},
    ],
    "notify": {
        "on": ["failure", "late"],
        "channels": ["chat"],
        "too_long_seconds": 600,
        "muted": True,
        "ignore_unusual": True,
        "after_failures": 3,
    },
    "expect_within_seconds": 7200,
    "must_end_by": "06:30",
    "exit_codes": {"success": [0, 1], "warning": [24], "nothing": [99], "no_retry": [64, 65]},
    "fail_on_text": [" ERROR ", 'failed, "badly"', "'quoted'"],
    "warn_on_text": ["vanished"],
    "business_days": {"week": "SUN-THU", "calendars": ["holidays", "with, comma"]},
    "day_starts_at": "05:00",
    "wait_for": [
        {"job": "rates", "date": "previous"},
        {"file": "/in/a, b-{date}*.csv", "min_bytes": 1, "steady_seconds": 0, "new": True},
    ],
    "wait_until": "06:00",
    "wait_expired": "run",
    "rollout": {"first": 1, "batch": "10%", "pause_seconds": 60, "max_failures": 0},
    "origin": {
        "crontab": "crontab of ada on n1",
        "line": "0 3 * * * a",
        "imported": {"user": "1f"},
    },
}
VARIANTS = [
    FULL | {"run_like": "cronie"},
    {"name": "local", "script": "true", "autonomous": True, "target": {"nodes": ["n1"]}},
    FULL
    | {
        "script": "",
        "nice": 0,
        "ionice": "none",
        "container": {
            "image": "registry.example.com/report:1.4",
            "pull": "always",
            "volumes": ["/srv/in:/in:ro", "/srv/a b:/out"],
            "network": "none",
            "command": ["report", "", "a, b", "it's", "a, b"],
            "use_entrypoint": True,
        },
    },
    FULL
    | {
        "script": "",
        "nice": 0,
        "ionice": "none",
        "container": {
            "image": "report",
            "args": ["-v", "a, b"],
            "user": "1000:1000",
            "volumes": ["uploads:/in:ro"],
            "network_name": "shop_default",
            "shm_size": 2**30,
        },
    },
    FULL | {"target": {}, "wait_for": [], "for_each": {"items": ["eu", "a, b", '"q"', "7"]}},
    FULL
    | {
        "target": {},
        "wait_for": [],
        "for_each": {"from": "extract"},
        "after": ["extract"],
        "schedule": "@manual",
        "parameters": [],
    },
    {"name": "dump", "heartbeat": True, "schedule": "0 3 * * *", "ping_grace_seconds": 600},
]
"""Some fields exclude each other."""


async def save_variant(backend, definition):
    """Create one of the jobs, after everything that it refers to."""
    for name in ("extract", "load, two", "goes on failure", "goes on always", "rates"):
        await backend.job(name, schedule="@daily")
    for name in FULL["calendars"]:
        await backend.put_calendar(name, {"dates": ["12-25"]})
    secret = SecretDefinition(secret="TOKEN", body={"value": "hush-hush"})
    await backend.services.get(SecretService).put(ADMIN, secret)
    channel = ChannelDefinition(channel="chat", body={"kind": "email", "to": ["ops@example.com"]})
    await backend.notification_service.put_channel(ADMIN, channel)
    return await backend.services.jobs.create(ADMIN, definition)
