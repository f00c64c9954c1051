"""The limited parser process, and the slot for large inputs."""

import asyncio
import json
from urllib.parse import quote_plus

import pytest

from croncord.domain.fields import write_fields
from croncord.domain.jobs.validation import read_job
from croncord.errors import Malformed, NotReady, TooLarge
from croncord.features.webhooks.form_fields import form_fields
from croncord.operations.job_plans import JOBS_MAX, DesiredJobs
from croncord.service import concurrency_limit
from croncord.service.large_inputs import ParserLimit, parse_limited, require_fits
from croncord.service.plans import comparison
from croncord.text.json_data import try_decoding
from tests.support.backend.git_source import GitSource
from tests.support.backend.services import ADMIN

pytestmark = pytest.mark.heavy

KILLED = b"""
import os
from croncord.clock.parser_worker import report_progress
report_progress("a.json")
report_progress("b.json")
os.kill(os.getpid(), 9)
"""


async def test_killed_parser_names_its_last_file():
    with pytest.raises(ParserLimit) as raised:
        await parse_limited(exec, KILLED, "the files")
    assert raised.value.place == "b.json"


async def test_parser_bug_is_not_reported_as_a_limit():
    with pytest.raises(RuntimeError, match="JSONDecodeError"):
        await parse_limited(json.loads, b"{", "the file")


@pytest.mark.full
async def test_largest_plan_of_complete_definitions_fits():
    job = write_fields(read_job({"name": "a", "script": "x" * 1400, "schedule": "@daily"}))
    await require_fits(try_decoding, json.dumps([job] * JOBS_MAX).encode(), "the plan")


async def test_source_is_behind_while_its_commit_waits_for_the_slot(backend, monkeypatch):
    source = await GitSource(backend).create()
    await source.poll()
    source.push(load="")
    monkeypatch.setattr(concurrency_limit, "WAIT_SECONDS", 0)
    async with backend.services.large_inputs.hold("another user"):
        with pytest.raises(NotReady):
            await asyncio.create_task(source.poll())
    assert (await source.show()).state == "behind"
    assert (await source.poll()).state == "synced"


async def test_plan_stops_after_too_many_errors(backend, monkeypatch):
    monkeypatch.setattr(comparison, "_ERRORS_MAX", 10)
    with pytest.raises(TooLarge, match="more than 10 errors"):
        await backend.services.plans.prepare(ADMIN, DesiredJobs(jobs=({},) * 11))


@pytest.mark.parametrize("field", ["save", "delete", "unchanged"])
async def test_lists_of_a_check_are_limited(api, field):
    answer = await api.ask("POST", "/api/v1/jobs:check", json={field: [""] * 100_001})
    assert answer.status == 413


@pytest.mark.parametrize("offset", range(7))
def test_long_form_value_is_decoded_across_pieces(offset):
    value = b"x" * offset + b"%+ " * 10_000
    form = f"a={quote_plus(value)}&b".encode()
    assert form_fields(form, 2) == [(b"a", value), (b"b", b"")]
    with pytest.raises(Malformed, match="too many fields"):
        form_fields(form, 1)
