"""Exit codes, rollout sizes, items and wait conditions as users type them."""

import argparse
import tomllib

import jsonschema
import pytest

from croncord.cli.jobs.options import add_field_options, fields_of
from croncord.domain.fields import write_fields
from croncord.domain.jobs.field_text import parse_exit_codes, parse_share, wait_condition_text
from croncord.domain.jobs.schema import job_schema
from croncord.domain.jobs.validation import read_job
from croncord.domain.model import ExitCodes, Rollout, WaitCondition
from croncord.errors import Invalid
from croncord.jobfiles.export import write_jobs
from croncord.service.jobs.views import spec_json

JOB = {"name": "report", "script": "true"}


def from_options(*words):
    parser = argparse.ArgumentParser()
    add_field_options(parser, new=False)
    return fields_of(parser.parse_args(words))


@pytest.mark.parametrize(
    ("text", "codes"),
    [("", []), ("0, 24,", [0, 24]), ("23 24 23", [23, 24]), ("1\u20133", [1, 2, 3])],
)
def test_exit_codes(text, codes):
    assert parse_exit_codes(text) == codes


@pytest.mark.parametrize("text", ["-1", "256", "3-1", "0-999", "x", "1.5"])
def test_an_invalid_exit_code_is_quoted(text):
    with pytest.raises(ValueError, match=f"'{text}' is not an exit code"):
        parse_exit_codes(f"0, {text}")


def test_a_share_is_a_number_or_a_percentage():
    assert [*map(parse_share, ["5", "10%", "10\u00a0%"])] == [5, "10%", "10%"]
    with pytest.raises(ValueError, match="percentage such as 10%"):
        parse_share("2.5%")


@pytest.mark.parametrize(
    ("text", "condition"),
    [
        ("load, eu", WaitCondition(job="load, eu")),
        ("rates:previous", WaitCondition(job="rates", date="previous")),
        ("/in/a,b-{date:%Y%m%d}", WaitCondition(file="/in/a,b-{date:%Y%m%d}")),
        ("/in,day=1/*", WaitCondition(file="/in,day=1/*")),
        (
            "/in/*,min_bytes=1,steady=90s,new",
            WaitCondition(file="/in/*", min_bytes=1, steady_seconds=90, new=True),
        ),
    ],
)
def test_a_condition_has_one_short_form_in_files_options_and_output(text, condition):
    assert read_job(JOB | {"wait_for": text}).wait_for == (condition,)
    assert read_job(JOB | from_options("--wait-for", text)).wait_for == (condition,)
    assert wait_condition_text(write_fields(condition)) == text


def test_a_misspelled_file_option_is_not_taken_as_part_of_the_path():
    with pytest.raises(Invalid, match="did you mean min_bytes"):
        read_job(JOB | {"wait_for": "/in/a.csv,minbytes=1"})


def test_options_set_and_clear_the_fields():
    words = (
        "--for-each-items",
        "eu,us",
        "--rollout-batch",
        "50%",
        "--rollout-max-failures",
        "0",
        "--exit-codes-warning",
        "23-24",
    )
    job = read_job(JOB | from_options(*words))
    assert job.for_each.items == ("eu", "us")
    assert job.rollout == Rollout(batch="50%", max_failures=0)
    assert job.exit_codes == ExitCodes(warning=(23, 24))
    assert from_options("--wait-for", "", "--rollout-batch", "none") == {
        "wait_for": [],
        "rollout": {"batch": None},
    }


@pytest.mark.parametrize(
    ("short", "exported"),
    [
        ({"for_each": ["eu", 7]}, {"for_each": {"items": ["eu", "7"]}}),
        ({"after": "a", "for_each": {"from": "a"}}, {"for_each": {"from": "a"}}),
        ({"wait_for": ["a", "/b"]}, {"wait_for": [{"job": "a"}, {"file": "/b"}]}),
    ],
)
def test_short_forms_match_the_schema_and_export_in_full(short, exported):
    jsonschema.validate(JOB | short, job_schema())
    text = write_jobs([spec_json(read_job(JOB | short))], as_json=False)
    assert exported.items() <= tomllib.loads(text)["jobs"][0].items()
