"""What is counted about runs that have ended."""

from datetime import timedelta

import msgspec

from croncord.state.runs.logs import CloseLogs
from croncord.state.runs.scheduling import DecideTicks
from croncord.state.state import Outcome
from tests.support.backend.services import ADMIN


async def counts(backend, name):
    families = {family.name: family for family in await backend.services.metrics.families(ADMIN)}
    return {tuple(s.labels.values()): s.value for s in families[name].samples if s.value}


async def bucket(backend, name, bound):
    families = {family.name: family for family in await backend.services.metrics.families(ADMIN)}
    samples = families[name].samples
    return next(s.value for s in samples if s.labels.get("le") == bound)


async def test_ends_are_counted_by_state_reason_and_trigger(backend):
    await backend.job()
    await backend.ran(state="succeeded")
    await backend.ran(state="failed")
    lost = await backend.run()
    await backend.launch(lost.id)
    await backend.lose(lost.id)
    assert await counts(backend, "croncord_runs_ended_total") == {
        ("succeeded",): 1,
        ("failed",): 1,
        ("lost",): 1,
    }
    assert await counts(backend, "croncord_runs_ended_by_reason_total") == {
        ("succeeded", "", "manual"): 1,
        ("failed", "", "manual"): 1,
        ("lost", "node_down", "manual"): 1,
    }


async def test_a_record_whose_log_is_committed_later_is_not_counted_twice(backend):
    await backend.job()
    row = backend.run_history.get(await backend.ran())
    tally = backend.services.metrics._tally
    tally._applied(9, CloseLogs(at=backend.clock.now(), closures=()), Outcome(rows=(row,)))
    assert await counts(backend, "croncord_runs_ended_total") == {("succeeded",): 1}


async def test_the_time_until_a_loss_was_noticed_is_no_duration(backend):
    await backend.job()
    await backend.ran(state="lost")
    assert await bucket(backend, "croncord_run_duration_seconds", "+Inf") == 0
    families = {it.name: it for it in await backend.services.metrics.families(ADMIN)}
    assert not families["croncord_job_last_duration_seconds"].samples


async def test_lateness_counts_for_scheduled_runs_and_duration_for_all(backend):
    await backend.job()
    row = backend.run_history.get(await backend.ran())
    tally = backend.services.metrics._tally
    assert await bucket(backend, "croncord_run_start_lateness_seconds", "+Inf") == 0, (
        "it was manual"
    )
    before = await bucket(backend, "croncord_run_duration_seconds", "+Inf")
    scheduled = {"trigger": "schedule", "started_at": row.due_at + timedelta(seconds=0.05)}
    scheduled["finished_at"] = scheduled["started_at"] + timedelta(seconds=20)
    late = msgspec.structs.replace(row, **scheduled)
    command = DecideTicks(at=backend.clock.now(), term=1, jobs=())
    tally._applied(9, command, Outcome(rows=(late,)))
    assert await bucket(backend, "croncord_run_start_lateness_seconds", "0.02") == 0
    assert await bucket(backend, "croncord_run_start_lateness_seconds", "0.1") == 1
    assert await bucket(backend, "croncord_run_duration_seconds", "5") == before
    assert await bucket(backend, "croncord_run_duration_seconds", "30") == before + 1
