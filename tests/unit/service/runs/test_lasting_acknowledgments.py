"""An acknowledgment lasts until the cause changes or the job recovers."""

import pytest

from croncord.errors import Invalid
from croncord.operations import failures as ops
from croncord.service.runs.failure_actions import FailureActions
from croncord.state.failures import recording
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN

REFUSED = "12:00:01 pid 4711: connection to db:5432 refused"
REFUSED_LATER = "12:05:09 pid 815: connection to db:5432 refused"


@pytest.fixture
async def backend():
    async with planner_backend() as it:
        await it.job("load", exit_codes={"nothing": [99]})
        yield it


async def fail(backend, business_date="", **result):
    await backend.start("load", business_date=business_date)
    return await backend.end("load", "failed", **(result or {"error": REFUSED}))


async def listed(backend, **query):
    return (await backend.services.failures.list(ADMIN, ops.FailuresQuery(**query))).items


def change(note=""):
    return ops.FailureChange(body=ops.FailureSelection(job="load", note=note))


async def acknowledge(backend, note=""):
    await backend.services.get(FailureActions).acknowledge(ADMIN, change(note))


@pytest.mark.parametrize("field", ["error", "excerpt"])
async def test_it_lasts_until_the_error_changes(backend, field):
    await fail(backend, **{field: REFUSED})
    await acknowledge(backend, "INC-7")
    again = await fail(backend, **{field: REFUSED_LATER})
    assert await listed(backend) == []
    (known,) = await listed(backend, acknowledged=True)
    assert (known.run, known.count, known.note) == (again.id, 2, "INC-7")
    await fail(backend, **{field: "no space left on device"})
    assert [(it.count, it.note) for it in await listed(backend)] == [(3, "")]


@pytest.mark.parametrize("other", [{"exit_code": 7}, {"business_date": "2026-11-17"}])
async def test_another_exit_code_or_other_work_is_listed(backend, other):
    await fail(backend)
    await acknowledge(backend)
    run = await fail(backend, error=REFUSED, **other)
    assert [it.run for it in await listed(backend)] == [run.id]


async def test_it_ends_with_a_recovery(backend):
    await fail(backend)
    await acknowledge(backend)
    await backend.start("load")
    await backend.end("load")
    await fail(backend)
    assert len(await listed(backend)) == 1


async def test_the_overflow_entry_is_listed_again(backend, monkeypatch):
    monkeypatch.setattr(recording, "JOB_MAX", 1)
    await fail(backend, "2026-11-01")
    await fail(backend, "2026-11-02")
    await acknowledge(backend)
    await fail(backend, "2026-11-03")
    assert [it.count for it in await listed(backend)] == [2]


async def test_a_repeat_is_owed_to_its_workflow_run_until_it_is_acknowledged_itself(backend):
    await fail(backend)
    await acknowledge(backend, "INC-7")
    again = await fail(backend)
    await backend.services.reruns.rerun(ADMIN, again.id)
    await backend.schedule()
    await backend.end("load", "failed", exit_code=99)
    assert (await backend.outcome(again.id))[0] == "incomplete"
    await acknowledge(backend)
    assert (await backend.outcome(again.id))[0] == "succeeded"
    assert [it.note for it in await listed(backend, acknowledged=True)] == ["INC-7"]


async def test_only_an_acknowledgment_takes_a_note(backend):
    with pytest.raises(Invalid, match="note"):
        await backend.services.get(FailureActions).unacknowledge(ADMIN, change("why"))
