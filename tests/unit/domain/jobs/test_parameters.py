"""What a job may ask for, and which answers count."""

from datetime import date

import pytest

from croncord.cli.jobs.options import parameter
from croncord.domain.jobs.parameters import read_value
from croncord.domain.jobs.schema import job_schema
from croncord.domain.jobs.validation import read_job
from croncord.domain.model import Parameter
from croncord.errors import Invalid

JOB = {"name": "restore", "script": "true\n"}
REGION = {"name": "REGION", "kind": "choice", "choices": ["eu", "us"]}


def read(*parameters, **fields):
    return read_job({**JOB, "parameters": list(parameters), **fields}).parameters


@pytest.mark.parametrize(
    ("kind", "text", "value"),
    [
        ("text", " as typed ", " as typed "),
        ("text", "", ""),
        ("number", " 12 ", "12"),
        ("number", "-0.50", "-0.50"),
        ("number", "007", "007"),
        ("number", "1,5", "1.5"),
        ("number", "-0,500", "-0.500"),
        ("number", "1234,567", "1234.567"),
        ("boolean", "Yes", "true"),
        ("boolean", "off", "false"),
        ("boolean", "", "false"),
        ("choice", "eu", "eu"),
        ("date", "2028-02-29", "2028-02-29"),
        ("date", "", ""),
        ("secret", "four", "four"),
    ],
)
def test_an_answer_is_what_the_script_gets(kind, text, value):
    choices = ("eu", "us") if kind == "choice" else ()
    assert read_value(Parameter(name="A", kind=kind, choices=choices), text) == value


@pytest.mark.parametrize(
    ("kind", "text", "message"),
    [
        ("number", "1e5", "'1e5' is not a number such as 12 or 0.5"),
        (
            "number",
            "1,500",
            "'1,500' could be 1500 or 1.500; write the number that you mean without a comma",
        ),
        ("number", "1,500,000", "'1,500,000' is not a number such as 12 or 0.5"),
        ("number", "\u0663", "is not a number"),
        ("boolean", "maybe", "'maybe' is neither true nor false"),
        ("choice", "EU", "'EU' is not one of eu, us"),
        ("date", "2027-02-29", "'2027-02-29' is not a date such as 2027-01-31"),
        ("date", "31.1.2027", "is not a date such as"),
        ("date", "2027-1-1", "is not a date such as"),
        ("secret", "abc", "must have at least 4 characters"),
    ],
)
def test_a_wrong_answer_is_reported(kind, text, message):
    choices = ("eu", "us") if kind == "choice" else ()
    with pytest.raises(ValueError, match=message):
        read_value(Parameter(name="A", kind=kind, choices=choices), text)


def test_defaults_may_be_written_as_files_have_them():
    found = read(
        {"name": "DAYS", "kind": "number", "default": 7},
        {"name": "DRY", "kind": "boolean", "default": True},
        {"name": "LOUD", "kind": "boolean", "default": "no"},
        {"name": "FROM", "kind": "date", "default": date(2027, 1, 31)},
        {"name": "LEVEL", "kind": "choice", "choices": [1, 2.5], "default": 1},
        {"name": "NOTE"},
    )
    assert [it.default_value for it in found] == ["7", "true", "false", "2027-01-31", "1", ""]
    assert found[4].choices == ("1", "2.5")


@pytest.mark.parametrize(
    ("parameters", "field", "message"),
    [
        ([{"name": "A"}, {"name": "A"}], "A", "is declared twice"),
        ([{"name": "CRONCORD_A"}], "CRONCORD_A", "are set by CronCord"),
        ([{"name": "HOME"}], "HOME", "is also defined in `environment`"),
        ([{"name": "TOKEN"}], "TOKEN", "is also defined in `secrets`"),
        ([{"name": "A", "kind": "choice"}], "A.choices", "required for a `choice` parameter"),
        (
            [{"name": "A", "choices": ["a"]}],
            "A.choices",
            "apply only to `choice` parameters, not to `text` parameters",
        ),
        ([{**REGION, "default": "asia"}], "REGION.default", "'asia' is not one of eu, us"),
        ([{"name": "A", "kind": "secret", "default": "hush"}], "A.default", "readable by anyone"),
        ([{"name": "A", "pattern": "("}], "A.pattern", "is not a valid regular expression"),
        ([{"name": "A", "pattern": "(" * 500}], "A.pattern", "is not a valid regular expression"),
        (
            [{"name": "A", "kind": "date", "pattern": "."}],
            "A.pattern",
            "`text` and `secret` parameters",
        ),
    ],
)
def test_a_declaration_that_makes_no_sense_is_reported(parameters, field, message):
    with pytest.raises(Invalid) as caught:
        read(*parameters, environment={"HOME": "/"}, secrets=["TOKEN"])
    (error,) = caught.value.errors
    assert error.field == f"parameters.{field}"
    assert message in error.message


@pytest.mark.parametrize(
    ("starts", "cause"),
    [
        ({"schedule": "0 4 * * *"}, "on its schedule"),
        ({"after": [{"job": "backup"}]}, "after other jobs"),
        ({"target": {"on_boot": True}}, "on new nodes"),
    ],
)
def test_a_job_that_could_never_start_by_itself_is_refused(starts, cause):
    asked = {"name": "CUSTOMER", "required": True}
    with pytest.raises(Invalid, match=f"the job could never start {cause}: add a default"):
        read(asked, **starts)
    assert read(asked)
    assert read({**asked, "default": "all"}, **starts)
    assert read({**asked, "required": False}, **starts)


@pytest.mark.parametrize(
    ("text", "fields"),
    [
        ("MONTH", {"name": "MONTH", "kind": "text", "required": True}),
        ("MONTH=", {"name": "MONTH", "kind": "text", "default": ""}),
        ("DAYS:number=7", {"name": "DAYS", "kind": "number", "default": "7"}),
        ("REGION:eu|us=eu", {**REGION, "default": "eu"}),
        ("URL=a:b|c=d", {"name": "URL", "kind": "text", "default": "a:b|c=d"}),
    ],
)
def test_an_option_declares_one(text, fields):
    assert parameter(text) == fields
    assert read(fields)


def test_editors_know_them():
    known = job_schema()["$defs"]["Parameter"]["properties"]
    assert list(known) == [
        "name",
        "title",
        "kind",
        "default",
        "choices",
        "pattern",
        "required",
        "by_schedule",
    ]


WEEKLY = {"schedule": ["0 3 * * *", "0 3 * * 0"]}


def test_a_parameter_may_have_other_values_for_some_schedules():
    (full,) = read(
        {"name": "FULL", "kind": "boolean", "by_schedule": {"0 3 * * 0": True}}, **WEEKLY
    )
    assert full.by_schedule == {"0 3 * * 0": "true"}
    everywhere = dict.fromkeys(WEEKLY["schedule"], "x")
    read({"name": "MODE", "required": True, "by_schedule": everywhere}, **WEEKLY)


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        (
            {"by_schedule": {"0 4 * * *": "x"}},
            "'0 4 \\* \\* \\*' is not one of the job's schedules: '0 3",
        ),
        ({"kind": "number", "by_schedule": {"0 3 * * 0": "x"}}, "'x' is not a number"),
        (
            {"kind": "secret", "by_schedule": {"0 3 * * 0": "hush"}},
            "would be readable by anyone who can see the job",
        ),
        ({"required": True, "by_schedule": {"0 3 * * 0": "x"}}, "is required and has no default"),
    ],
)
def test_a_wrong_value_for_a_schedule_is_reported(fields, message):
    with pytest.raises(Invalid, match=message):
        read({"name": "MODE", **fields}, **WEEKLY)
