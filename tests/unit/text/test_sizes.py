"""Sizes with units, wherever a number of bytes is entered."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from jsonschema import Draft202012Validator

from croncord.config.settings import Settings
from croncord.domain.jobs.field_table import Kind, fields_of_kind
from croncord.domain.jobs.schema import job_schema
from croncord.domain.jobs.validation import read_job
from croncord.domain.spellings import standard_spelling
from croncord.text.parsing import parse_bytes, size_text
from croncord.web.pages.jobs import form


@pytest.mark.parametrize(
    ("text", "size"),
    [
        *((it, 512 * 2**20) for it in ("512M", "512m", "512MiB", "512Mi", " 512 MiB ")),
        *((it, 4096) for it in ("4096", "4096B", "4_096", "4K")),
        ("512MB", 512 * 10**6),
        ("1.5G", 3 * 2**29),
        ("2T", 2**41),
        ("0", 0),
    ],
)
def test_sizes_are_read_as_in_gnu_tools(text, size):
    assert parse_bytes(text) == size


@pytest.mark.parametrize("text", ["", "M", "1.5", "-1", "1,5G", "1e9", "2 gigs", "٣M", "9" * 5000])
def test_invalid_size_is_rejected_with_examples(text):
    with pytest.raises(ValueError, match="examples: 4096, 512M"):
        parse_bytes(text)


@given(st.integers(0, 5000), st.sampled_from([1, 1000, 2**10, 10**6, 2**20, 10**12, 2**40]))
def test_formatted_size_is_read_back_exactly(count, unit):
    assert parse_bytes(size_text(count * unit)) == count * unit


def test_job_files_and_their_schema_accept_sizes():
    job = {
        "name": "a",
        "script": "true",
        "limits": {"memory_bytes": "2G"},
        "retention": {"bytes": "1G"},
        "wait_for": ["/in/a.csv,min_bytes=1K"],
    }
    spec = read_job(job)
    assert (spec.limits.memory_bytes, spec.retention.bytes) == (2**31, 2**30)
    assert spec.wait_for[0].min_bytes == 1024
    Draft202012Validator(job_schema()).validate(job)


def test_node_settings_accept_sizes():
    assert standard_spelling(Settings, {"output_bytes": "20G"}) == {"output_bytes": 20 * 2**30}


@pytest.mark.parametrize("name", fields_of_kind(Kind.SIZE))
def test_job_form_accepts_sizes(name):
    group, field = name.split(".")
    assert form.fields_from(form.Typed({name: "8M"}))[group][field] == 8 * 2**20
