"""The table of job fields, held against the type that it describes."""

import argparse

import pytest
from msgspec import inspect

from croncord.cli.jobs.options import add_field_options
from croncord.domain.jobs.field_groups import GROUPS
from croncord.domain.jobs.field_table import FIELDS, Kind, unusual
from croncord.domain.model import JobSpec
from croncord.service.jobs.views import spec_json


def names(kind=JobSpec, prefix=""):
    for field in inspect.type_info(kind).fields:
        inner = field.type.type if isinstance(field.type, inspect.Metadata) else field.type
        if isinstance(inner, inspect.StructType) and field.name != "origin":
            yield from names(inner.cls, f"{field.name}.")
        else:
            yield prefix + field.encode_name


def test_every_field_that_a_user_sets_has_its_line():
    assert sorted([*(field.name for field in FIELDS), "origin"]) == sorted(names())


@pytest.mark.parametrize(
    "field", [f for f in FIELDS if f.typed.kind is Kind.CHOICE], ids=lambda f: f.name
)
def test_every_value_to_choose_has_words(field):
    *outer, last = field.name.split(".")
    kind = JobSpec
    for part in outer:
        kind = type(next(f.default for f in inspect.type_info(kind).fields if f.name == part))
    (type_,) = (f.type for f in inspect.type_info(kind).fields if f.name == last)
    if isinstance(type_, inspect.Metadata):
        type_ = type_.type
    assert sorted(value for value, _ in field.words) == sorted(type_.values)


def test_every_field_can_be_set_on_the_command_line():
    parser = argparse.ArgumentParser()
    add_field_options(parser, new=True)
    options = {action.dest for action in parser._actions}
    assert {field.name for field in FIELDS} - {"name", "container.command"} <= options
    assert "command" in options


def test_a_value_that_is_not_the_default_is_shown_with_its_title():
    job = spec_json(JobSpec(name="a", script="true", nice=5, umask="077"))
    assert unusual(job, but=("name", "script", "schedule", "umask")) == [("Nice", 5)]


def test_every_field_is_in_one_group():
    assert sorted(field for group in GROUPS for field in group.fields) == sorted(FIELDS)
