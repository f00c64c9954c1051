"""`why` for ticks that the schedule never had, for those to come, and for what keeps a job from running."""

from datetime import UTC, datetime

import pytest

from croncord.domain.model import Dependency, Retries, Target
from croncord.domain.runs.lifecycle import RunState
from croncord.errors import Invalid, NotFound
from croncord.state.cluster.nodes import DrainNode, PutNode
from tests.support.builders import NOON, at, node
from tests.support.state.why_cluster import WhyCluster, launched, rules_of, text_of

# Ticks that the schedule never had


BERLIN = {"timezone": "Europe/Berlin", "schedule": "30 2 * * *"}


async def test_a_skipped_wall_time_is_dst_gap():
    cluster = WhyCluster(now=datetime(2026, 3, 28, tzinfo=UTC))
    cluster.add_job(**BERLIN, dst="skip")
    cluster.run_until(datetime(2026, 3, 28, 12, tzinfo=UTC))
    told = await cluster.why("2026-03-29T02:30")
    assert (told.kind, told.reason) == ("clock_change", "dst_gap")
    assert told.summary == (
        "Sun 29 Mar 2026: 02:30 does not exist in Europe/Berlin: that run is skipped."
    )
    assert rules_of(told) == {"dst skip"}


async def test_a_skipped_wall_time_that_ran_at_the_change_shows_its_record():
    cluster = WhyCluster(now=datetime(2026, 3, 29, tzinfo=UTC))
    cluster.add_job(**BERLIN, dst="once")
    cluster.run_until(datetime(2026, 3, 29, 1, tzinfo=UTC))
    (run,) = cluster.claim_all()
    cluster.finish(run)
    told = await cluster.why("2026-03-29T02:30")
    assert (told.kind, told.reason) == ("clock_change", "dst_gap")
    assert [row.id for row in told.runs] == [run.id]
    assert told.summary == "The run succeeded with exit code 0."


async def test_a_repeated_wall_time_is_dst_repeat():
    cluster = WhyCluster(now=datetime(2026, 10, 24, 12, tzinfo=UTC))
    cluster.add_job(**BERLIN, dst="once")
    first = await cluster.why("2026-10-25T00:30:00Z")
    second = await cluster.why("2026-10-25T01:30:00Z")
    assert (first.kind, first.reason) == ("future", None)
    assert (second.kind, second.reason) == ("clock_change", "dst_repeat")
    assert "runs once, the first time (CEST)" in second.summary


async def test_a_time_between_scheduled_times_names_its_neighbours():
    cluster = WhyCluster()
    cluster.add_job(schedule="*/5 * * * *")
    cluster.run_until(at(301))
    told = await cluster.why(at(390))
    assert told.sentences[0].text == (
        "No run is scheduled at 2026-11-24 12:06:30 UTC: the previous scheduled time is "
        "2026-11-24 12:05:00 UTC and the next scheduled time is 2026-11-24 12:10:00 UTC. "
        "Showing the nearest scheduled time, 2026-11-24 12:05:00 UTC."
    )
    assert told.kind == "row"


async def test_a_coming_scheduled_time_is_said_to_be_in_the_future():
    cluster = WhyCluster("n1", "n2", "n3")
    cluster.add_job()
    cluster.do(DrainNode(at=NOON, name="n2", draining=True))
    told = await cluster.why(at(600))
    assert told.kind == "future"
    assert told.next.at == "2026-11-24T12:01:00.000Z"
    assert told.next.text == (
        "The next run is scheduled for 2026-11-24 12:01:00 UTC, on one of n1, n3; "
        "3 of 3 nodes match, 2 available for new runs."
    )


async def test_a_scheduled_time_before_the_job_existed():
    cluster = WhyCluster()
    cluster.add_job()
    assert (await cluster.why(at(-600))).kind == "before_creation"


async def test_a_scheduled_time_before_the_schedule_was_changed():
    cluster = WhyCluster()
    cluster.add_job(schedule="0 13 * * *")
    cluster.now = at(600)
    cluster.add_job(schedule="* * * * *")
    cluster.state.versions["id-job"] = cluster.state.versions["id-job"][1:]
    assert (await cluster.why(at(300))).kind == "before_edit"


async def test_a_scheduled_time_that_is_due_and_undecided_is_not_called_missed():
    cluster = WhyCluster()
    cluster.add_job()
    cluster.now = at(300)
    cluster.replica.quorum = False
    told = await cluster.why(at(120))
    assert told.kind == "undecided"
    assert told.now[0].text == (
        "The cluster has no leader or has lost quorum, so no runs can start."
    )


async def test_a_scheduled_run_that_the_history_no_longer_retains():
    cluster, run = launched(overlap="allow")
    cluster.finish(run)
    cluster.run_until(at(600))
    cluster.state.recent.clear()
    cluster.rows.clear()
    for row in cluster.open_runs():
        cluster.state.close_run(row)
    cluster.state.recent.clear()
    assert (await cluster.why(at(60))).kind == "forgotten"


# Now


async def test_a_manual_job_says_that_it_waits_to_be_asked():
    cluster = WhyCluster()
    cluster.add_job(schedule="@manual")
    told = await cluster.why()
    assert told.kind == "none"
    assert told.now[0].text.startswith("The job has no schedule")


async def test_a_boot_job_says_that_it_waits_for_a_boot():
    cluster = WhyCluster()
    cluster.add_job(schedule="@manual", target=Target(on_boot=True))
    assert (await cluster.why()).now[0].text.endswith("It runs when its host boots.")


async def test_a_job_that_is_not_due_says_when_it_is():
    cluster = WhyCluster()
    cluster.add_job(schedule="0 13 * * *")
    told = await cluster.why()
    assert told.now[0].text == (
        "No run is due now. The next scheduled time is 2026-11-24 13:00:00 UTC, in 60 min."
    )


async def test_a_retry_that_waits_is_named():
    cluster, run = launched(retries=Retries(count=1, delay_seconds=50))
    cluster.finish(run, RunState.FAILED)
    told = await cluster.why()
    assert told.now[0].text.startswith(f"Attempt 2 of run {run.id} is queued until")
    assert told.now[0].rule == "retries"


async def test_a_manual_run_names_its_user():
    cluster = WhyCluster()
    job = cluster.add_job(schedule="@manual")
    cluster.trigger(job)
    told = await cluster.why()
    assert "user:ada requested the run." in text_of(told)


async def test_without_a_time_the_last_run_is_explained_even_when_the_next_is_nearer():
    cluster, run = launched()
    cluster.finish(run)
    cluster.now = at(118)
    told = await cluster.why()
    assert (told.kind, told.runs[0].id) == ("row", run.id)
    assert told.sentences[0].text.startswith("The run was scheduled")


async def test_a_run_after_another_names_its_upstream_run():
    cluster = WhyCluster()
    cluster.add_job("first", "1 12 * * *")
    cluster.add_job("job", "@manual", after=(Dependency(job="first"),))
    cluster.run_until(at(60))
    (run,) = cluster.claim_all()
    cluster.finish(run)
    cluster.decide()
    told = await cluster.why()
    assert f"The run was triggered when run {run.id} finished" in text_of(told)
    assert "The leader n1 assigned the run to" in text_of(told)


async def test_a_run_on_a_node_that_joined_says_so():
    cluster = WhyCluster()
    cluster.add_job(schedule="@manual", target=Target(on_join=True))
    cluster.do(PutNode(at=at(5), node=node("n9")))
    told = await cluster.why()
    assert "n9 joined the cluster" in text_of(told)


async def test_a_run_at_the_start_of_a_machine_says_so():
    cluster = WhyCluster()
    cluster.add_job(schedule="@manual", target=Target(on_boot=True))
    for boot in ("one", "two"):
        cluster.do(PutNode(at=at(5), node=node("n9", boot=boot)))
    told = await cluster.why()
    assert "n9 booted" in text_of(told)


async def test_an_invalid_time_and_an_unknown_job_are_reported():
    cluster = WhyCluster()
    cluster.add_job()
    with pytest.raises(Invalid):
        await cluster.why("soon")
    with pytest.raises(NotFound):
        await cluster.why("", job="nope")
