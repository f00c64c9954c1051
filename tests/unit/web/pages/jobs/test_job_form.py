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
from tests.support.web.every_field import FULL, VARIANTS
from tests.support.web.page_client import open_pages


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


@pytest.mark.parametrize(("delay", "cap"), [("7200", 7200), ("3h", 10800), ("1m", 3600)])
def test_a_retry_cap_that_was_never_set_follows_the_delay(delay, cap):
    job = spec_json(read_job({"name": "a", "script": "true", "retries": {"delay": "2h"}}))
    values = typed_from_job(job | {"version": 1}).values | {"retries.delay_seconds": delay}
    assert read_job(fields_from(typed_from_post(values.items()))).retries.max_delay_seconds == cap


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
    assert typed.notes == ["In job.py, the line endings are converted to LF."]


def test_a_utf16_file_is_read():
    typed = Typed()
    load_script_file(typed, "echo ä\r\n".encode("utf-16"), "x.sh")
    assert typed.get("script") == "echo ä\n"


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (
            b"ok\n\xe4\n",
            "x.sh: line 2 is not valid UTF-8 text. Save",
        ),
        (b"a\nb\0\n", "x.sh: line 2 is not valid UTF-8 text. Save"),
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
