"""Values that would be misread are rejected or get a warning, in files, the CLI, the API and the form."""

import json

import pytest
from msgspec.structs import replace

from croncord.domain.jobs.misread_values import misread_errors, misread_warnings
from croncord.domain.jobs.validation import read_job

JOB = {"name": "a", "script": "true"}
PATTERNS = (r"ERROR|FATAL", r"a\|b", "failed.*db", "^ERROR", "failed$", r"code \d+", r"\[ERROR\]")
PATTERNS += ("(?i)error", "*failed*", "[Ee]rror")
MISTAKES = [
    ({"wait_until": "0630"}, 'means 630 seconds. Write "06:30" for a time of day, or "630s"'),
    ({"must_end_by": "06"}, 'Write "06:00"'),
    ({"wait_for": "/in/{date:YYYYMMDD}.csv"}, "as in {date:%Y%m%d}"),
    ({"wait_for": "/in/{date:dd.MM.yy}.csv"}, "as in {date:%d.%m.%y}"),
    ({"wait_for": "/in/{date:iso}.csv"}, "as in {date:%Y%m%d}"),
    ({"fail_on_text": " "}, "nothing but spaces"),
]


@pytest.mark.parametrize(("fields", "advice"), MISTAKES)
def test_mistake_is_rejected_unless_the_job_already_has_it(fields, advice):
    spec = read_job(JOB | fields)
    [error] = misread_errors(spec, None)
    assert (error.field, advice in error.message) == (*fields, True)
    assert misread_warnings(spec, None) == misread_errors(spec, spec) == []
    assert misread_warnings(spec, spec) == [f"{error.field}: {error.message}."]


@pytest.mark.parametrize(
    ("fields", "advice"),
    [
        ({"wait_until": "630"}, 'Write "06:30" for a time of day, or "630s"'),
        ({"must_end_by": "1830"}, "means 1830 seconds"),
        ({"wait_for": "/in/a?.csv"}, "'?', which is taken literally. The only wildcard is *"),
        ({"wait_for": "/in/a[0-9].csv"}, "'[0-9]', which is taken literally"),
        ({"wait_for": "/in/%Y%m%d.csv"}, "write {date} or {date:%Y%m%d}"),
        ({"wait_for": "/in/a_YYYYMMDD.csv"}, "write {date} or {date:%Y%m%d}"),
        ({"wait_for": "/in/{date:%Y-MM-DD}.csv"}, "as in {date:%Y-%m-%d}"),
        ({"wait_for": "/in/$VAR/a.csv"}, "No shell expands the path"),
        ({"wait_for": "/in/a.csv "}, "ends with a space"),
        ({"wait_for": "/in/a\u200b.csv"}, "invisible character U+200B"),
        ({"wait_for": "/in/a.csv, /in/b.csv"}, "one entry for each file"),
        ({"wait_for": "/in/*.csv,New"}, "The options are new"),
        ({"working_directory": "/home/$USER"}, "nothing in it is expanded"),
        ({"working_directory": "/srv/{date}"}, "nothing in it is expanded"),
        (
            {"container": {"image": "a", "volumes": ["/a:/home/${USER}"]}},
            "nothing in it is expanded",
        ),
        ({"for_each": ["eu,us"]}, "is one entry"),
        ({"for_each": ["eu", " us"]}, "begins or ends with a space"),
        ({"tags": ["prod, eu"]}, "is one entry"),
        *(({"fail_on_text": it}, "without a pattern") for it in PATTERNS),
        ({"warn_on_text": "vanished "}, "begins or ends with a space"),
        ({"warn_on_text": "Fatal\u00a0error"}, "U+00A0"),
    ],
)
def test_value_that_can_be_intended_gets_a_warning(fields, advice):
    spec = read_job(JOB | fields)
    [warning] = misread_warnings(spec, None)
    assert (advice in warning, misread_errors(spec, None)) == (True, [])


@pytest.mark.parametrize(
    "fields",
    [
        {"wait_until": "06:30", "must_end_by": "630s"},
        {
            "fail_on_text": [
                " ERROR ",
                "| ERROR |",
                "[ERROR]",
                "*** Error",
                r"C:\data",
                "a, b",
                "5 $",
            ]
        },
        {"wait_until": "3600", "must_end_by": "06h30m"},
        {"wait_for": ["/in/{date:%Y%m%d}/{date}-*.csv,new", "/in/{date:%G-W%V}/a%20b,new.csv"]},
        {"wait_for": "/mnt/c$/{date:summary-%Y%m%dT}", "working_directory": "/srv/my app"},
        {"for_each": ["Smith, John", "Doe, Jane"]},
    ],
)
def test_clear_value_gets_no_warning(fields):
    spec = read_job(JOB | fields)
    assert misread_warnings(spec, None) == misread_errors(spec, None) == []


@pytest.mark.parametrize(
    ("suffix", "text", "advice"),
    [
        ("yaml", "name: a\nscript: x\nwait_until: 0630", ":3: a: wait_until: '0630' means"),
        ("json", json.dumps(JOB | {"wait_until": "0630"}), 'Write "06:30"'),
        ("toml", "name = 'a'\nscript = 'x'\nwait_until = 0630", 'in quotes, as in "06:30"'),
        ("toml", "name = 'a'\nscript = 'x'\ntimeout = 5m", 'in quotes, as in "06:30", "2h"'),
    ],
)
def test_job_file_is_rejected_with_the_right_form(croncord, node, tmp_path, suffix, text, advice):
    file = tmp_path / f"a.{suffix}"
    file.write_text(text)
    status, _, err = croncord("job", "apply", "-f", str(file))
    assert (status != 0, node.state.job_named("a")) == (True, None)
    assert advice in err


async def test_api_rejects_a_new_mistake_but_saves_a_job_that_has_it(api):
    body = JOB | {"wait_until": "0630"}
    assert await api.wrong_fields("POST", "/api/v1/jobs", json=body) == ["wait_until"]
    await api.ask("POST", "/api/v1/jobs", json=JOB)
    state = api.backend.replica.state
    job = state.job_named("a")
    state.jobs[job.id] = replace(job, spec=read_job(body))
    assert (await api.ask("PATCH", "/api/v1/jobs/a", json={"owner": "ada"})).status == 200


@pytest.mark.parametrize(
    ("text", "items", "has_note"),
    [
        ("Smith, John", ("Smith", "John"), True),
        ('"Smith, John",eu', ("Smith, John", "eu"), False),
        ("\ufeffnorth\r\nsouth\r\n\r\n", ("north", "south"), False),
    ],
)
class TestTypedItems:
    def test_cli(self, croncord, node, tmp_path, text, items, has_note):
        (tmp_path / "script").write_text("true")
        options = ("--script", str(tmp_path / "script"), "--wait-for", "/in/a?.csv")
        _, _, err = croncord("job", "create", "a", *options, "--for-each-items", text)
        assert (node.job("a").for_each.items, "is read as 2 items" in err) == (items, has_note)
        assert "The only wildcard is *" in err

    @pytest.mark.heavy
    async def test_form(self, page_client, text, items, has_note):
        await page_client.sign_in()
        await page_client.post("/jobs/new", JOB | {"schedule": "@manual", "for_each.items": text})
        assert page_client.backend.replica.state.job_named("a").spec.for_each.items == items
        assert ("is read as 2 items" in await page_client.text("/jobs/a")) == has_note


@pytest.mark.heavy
async def test_form_shows_a_mistake_at_its_field(page_client):
    await page_client.sign_in()
    answer = await page_client.post(
        "/jobs/new", JOB | {"schedule": "@manual", "wait_until": "0630"}
    )
    assert (answer.status, 'id="f-wait-until-error"' in await answer.text()) == (422, True)
