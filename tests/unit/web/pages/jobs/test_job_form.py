import re

import pytest

from croncord.domain.jobs.field_table import FIELDS, value_of
from croncord.domain.jobs.validation import read_job
from croncord.errors import FieldError
from croncord.features.notifications.operations import ChannelDefinition
from croncord.service.jobs.views import spec_json
from croncord.web.pages.jobs.form import (
    NAMES,
    Typed,
    errors_by_field,
    fields_from,
    load_script_file,
    merge_into_job,
    typed_from_job,
    typed_from_post,
)
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import open_pages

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
    FULL | {"run_like": "cronie", "autonomous": True},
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


async def test_every_field_of_a_job_is_in_the_form(backend):
    async with open_pages(backend) as page_client:
        await page_client.sign_in()
        await page_client.backend.put_calendar("holidays", {"dates": ["12-25"]})
        mail = {"kind": "email", "to": ["ops@example.com"]}
        await page_client.backend.notification_service.put_channel(
            ADMIN, ChannelDefinition(channel="chat", body=mail)
        )
        page = await page_client.text("/jobs/new")
    shown = set(re.findall(r'<(?:input|select|textarea)[^>]* name="([^"]+?)(?:\.0\.\w+)?"', page))
    assert {it.name for it in FIELDS} <= shown & NAMES


def test_the_round_trip_changes_every_field():
    jobs = [spec_json(read_job(it)) for it in VARIANTS]
    for field in FIELDS:
        assert any(value_of(job, field.name) != value_of({}, field.name) for job in jobs), (
            field.name
        )


@pytest.mark.parametrize("definition", VARIANTS)
def test_a_job_survives_the_way_through_the_form_and_back(definition):
    spec = read_job(definition)
    job = spec_json(spec) | {"version": 4}
    typed = typed_from_post(typed_from_job(job).values.items())
    fields = fields_from(typed)
    assert typed.problems == []
    assert read_job(merge_into_job(job, fields)) == spec
    assert typed.get("version") == "4"


def test_an_emptied_field_returns_to_its_default():
    job = spec_json(read_job(FULL)) | {"version": 4}
    emptied = [
        "rollout.first",
        "rollout.batch",
        "exit_codes.success",
        "exit_codes.warning",
        "business_days.week",
        "day_starts_at",
        "retries.count",
        "jitter_seconds",
    ]
    values = typed_from_job(job).values | dict.fromkeys(emptied, "") | {"wait_for.1.remove": "true"}
    saved = spec_json(read_job(merge_into_job(job, fields_from(typed_from_post(values.items())))))
    assert [value_of(saved, it) for it in emptied] == [0, None, [0], [], "MON-FRI", "00:00", 0, 0]
    assert [it["job"] for it in saved["wait_for"]] == ["rates"]


def test_an_untouched_new_form_means_the_defaults():
    fields = fields_from(
        typed_from_post([("name", "a"), ("script", "true"), ("schedule", "@daily")])
    )
    spec = read_job(fields)
    assert spec == read_job({"name": "a", "script": "true", "schedule": "@daily"})


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("90", 90), ("90s", 90), ("15m", 900), ("15 min", 900), ("2h", 7200), ("1 d", 86400)],
)
def test_lengths_of_time_may_have_a_unit(text, seconds):
    fields = fields_from(typed_from_post([("timeout_seconds", text)]))
    assert fields["timeout_seconds"] == seconds


def test_pairs_accept_the_usual_spellings():
    variables = "A='x y'\nB=\"x y\"\nC = 1\nD=a,b=c"
    labels = "site=koeln rack=b2, zone = eu"
    fields = fields_from(typed_from_post([("environment", variables), ("target.labels", labels)]))
    assert fields["environment"] == {"A": "x y", "B": "x y", "C": "1", "D": "a,b=c"}
    assert fields["target"]["labels"] == {"site": "koeln", "rack": "b2", "zone": "eu"}


def test_a_value_to_ask_for_is_added_and_removed():
    row = {"name": "A", "kind": "number", "title": "", "required": "true"}
    typed = [
        (f"parameters.{number}.{name}", text) for number in (0, 2) for name, text in row.items()
    ]
    typed += [
        ("parameters.2.name", ""),
        ("parameters.2.kind", "date"),
        ("parameters.1.kind", "text"),
    ]
    (found,) = fields_from(typed_from_post(typed))["parameters"]
    assert (found["name"], found["kind"], found["required"]) == ("A", "number", True)
    assert (
        fields_from(typed_from_post([*typed, ("parameters.0.remove", "true")]))["parameters"] == []
    )


def test_what_cannot_be_read_is_named_and_kept():
    typed = typed_from_post(
        [
            ("timeout_seconds", "soon"),
            ("retries.count", "many"),
            ("environment", "A=1\nnonsense"),
            ("target.labels", "disk"),
        ]
    )
    fields_from(typed)
    assert {problem.field for problem in typed.problems} == {
        "timeout_seconds",
        "retries.count",
        "environment",
        "target.labels",
    }
    assert typed.get("timeout_seconds") == "soon"
    assert typed.get("environment") == "A=1\nnonsense"


def test_no_timeout_is_an_empty_field():
    assert fields_from(typed_from_post([("timeout_seconds", " ")]))["timeout_seconds"] is None


def test_line_breaks_of_a_browser_are_nobodys_windows_file():
    typed = typed_from_post(
        [("script", "#!/bin/sh\r\necho a\r\n"), ("schedule", "@daily\r\n@hourly")]
    )
    assert typed.get("script") == "#!/bin/sh\necho a\n"
    assert fields_from(typed)["schedule"] == ["@daily", "@hourly"]
    assert typed.notes == []


def test_several_boxes_of_one_name_are_a_list():
    typed = typed_from_post([("target.nodes", "n1"), ("target.nodes", "n2"), ("unknown", "x")])
    assert fields_from(typed)["target"]["nodes"] == ["n1", "n2"]
    assert "unknown" not in typed.values


def test_an_uploaded_file_wins_and_its_windows_marks_are_reported():
    typed = Typed({"script": "old"})
    load_script_file(typed, b"\xef\xbb\xbf#!/usr/bin/env python3\r\nprint(1)\r\n", "job.py")
    assert typed.get("script") == "#!/usr/bin/env python3\nprint(1)\n"
    assert typed.notes == [
        "The byte order mark at the start of job.py was removed.",
        "2 Windows line endings (CRLF) in job.py were converted to LF.",
    ]


def test_a_utf16_file_is_read_and_reported():
    typed = Typed()
    load_script_file(typed, "echo ä\r\n".encode("utf-16"), "x.sh")
    assert typed.get("script") == "echo ä\n"
    assert typed.notes[0] == "x.sh was converted from UTF-16 to UTF-8."


def test_a_file_with_mixed_line_ends_is_kept_and_reported():
    typed = Typed()
    load_script_file(typed, b"a\r\nb\n", "x.sh")
    assert typed.get("script") == "a\r\nb\n"
    assert "mixes CRLF and LF" in typed.notes[0]


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (
            b"ok\n\xe4\n",
            "x.sh: line 2 is not valid UTF-8 (it looks like Windows-1252 or Latin-1). Save",
        ),
        (b"a\nb\0\n", "x.sh: line 2 contains binary data. Check"),
    ],
)
def test_a_file_that_is_not_text_is_refused_with_its_line(data, message):
    typed = Typed({"script": "what was typed"})
    load_script_file(typed, data, "x.sh")
    (problem,) = typed.problems
    assert problem.field == "script_file"
    assert problem.message.startswith(message)
    assert typed.get("script") == "what was typed"


def test_errors_go_to_their_fields_in_the_order_of_the_form():
    errors = [
        FieldError("retries.count", "too many"),
        FieldError("environment.1A", "is no name"),
        FieldError("schedule", "hour: 25"),
        FieldError("tags[2]", "too long"),
        FieldError("nowhere.at_all", "odd"),
        FieldError("name", "taken"),
    ]
    sorted_errors = errors_by_field(errors)
    assert sorted_errors == {
        "": ["nowhere.at_all: odd"],
        "name": ["taken"],
        "tags": ["2: too long"],
        "schedule": ["hour: 25"],
        "environment": ["1A: is no name"],
        "retries.count": ["too many"],
    }
    assert list(sorted_errors)[:2] == ["", "name"]


@pytest.mark.parametrize(
    ("tags", "field"), [("team-a", "target-labels"), ("team-b", "tags"), ("", "tags")]
)
async def test_a_refusal_stands_at_the_field_that_leads_out_of_reach(backend, tags, field):
    grants = [{"role": "operator", "tags": ["team-a"], "run_as": ["*"], "run_on": ["team=a"]}]
    made = await backend.services.users.create_token(ADMIN, {"name": "t", "grants": grants})
    sent = {"name": "x", "script": "true", "schedule": "@daily", "tags": tags}
    async with open_pages(backend) as page_client:
        headers = {"Authorization": f"Bearer {made.token}"}
        answer = await page_client.client.post("/jobs/new", data=sent, headers=headers)
        assert answer.status == 403
        assert re.findall(r'id="f-([a-z-]+)-error"', await answer.text()) == [field]
