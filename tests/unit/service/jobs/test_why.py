"""One test per state and per reason of the contract: `why` tells it, and the rule that made it so."""

from datetime import timedelta
from pathlib import Path

import pytest
from msgspec.structs import replace

from croncord.domain.calendars import read_calendar
from croncord.domain.model import Dependency, Limits, Misfire, Retries, Rollout, Target
from croncord.domain.runs.explanation import explain_reason, explain_run
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.service.runs.pending_reason import waits_for
from croncord.state.calendars import PutCalendar
from croncord.state.cluster.nodes import MarkNodes, PutNode
from croncord.state.cluster.settings import PauseCluster
from croncord.state.jobs import DeleteJob, PauseJob
from croncord.state.runs.approvals import DecideApproval
from croncord.state.runs.kills import RequestKill
from tests.support.builders import NOON, at, node
from tests.support.state.why_cluster import WhyCluster, launched, rules_of, text_of

# States


async def test_a_successful_scheduled_run_is_explained_from_decision_to_end():
    cluster, run = launched()
    cluster.term = 7
    cluster.now = at(65)
    cluster.finish(run)
    told = await cluster.why(at(60))
    assert (told.kind, told.tick, told.reason) == (
        "row",
        "2026-11-24T12:01:00.000Z",
        None,
    )
    assert told.summary == "The run succeeded with exit code 0."
    texts = [sentence.text for sentence in told.sentences]
    assert texts == [
        "The run was scheduled at 2026-11-24 12:01:00 UTC.",
        "The leader n1 decided to start the run.",
        f"The leader n1 assigned the run to {run.node}.",
        f"{run.node} accepted the run, and the cluster confirmed the assignment.",
        f"The script started on {run.node}.",
        "The run succeeded with exit code 0.",
    ]
    decided = told.sentences[1]
    assert (decided.node, decided.term) == ("n1", 1)
    assert decided.at <= told.tick
    assert told.runs[0].id == run.id


async def test_a_scheduled_run_that_failed_reports_the_exit_status():
    cluster, run = launched()
    cluster.finish(run, RunState.FAILED)
    assert (await cluster.why(at(60))).summary == "The run failed with exit code 1."


async def test_a_scheduled_run_that_is_running_names_the_node():
    cluster, run = launched()
    told = await cluster.why(at(60))
    assert told.summary == f"The run is in progress on {run.node}."
    assert f"Run {run.id} is running on {run.node}" in told.now[0].text


async def test_a_running_run_whose_node_is_down_may_have_ended():
    cluster, run = launched()
    assert "is down" not in (await cluster.why(at(60))).now[0].text
    cluster.do(MarkNodes(at=cluster.now, term=cluster.term, down=(run.node,)))
    told = await cluster.why(at(60))
    assert any(it.text.endswith("That node is down, so the run may have ended.") for it in told.now)


async def test_a_pending_scheduled_run_says_what_it_waits_for():
    cluster = WhyCluster()
    cluster.add_job(target=Target(labels={"gpu": "yes"}))
    cluster.run_until(at(60))
    told = await cluster.why(at(60))
    assert told.runs[0].state == "pending"
    assert told.reason == "no_target"
    assert told.summary == (
        "The run is queued: no node of the cluster matches the job's target "
        "(no node is labeled gpu=yes)."
    )


async def test_an_assigned_scheduled_run_waits_for_its_node():
    cluster = WhyCluster()
    cluster.add_job()
    cluster.run_until(at(59.5))
    told = await cluster.why(at(60))
    run = told.runs[0]
    assert told.summary == (
        f"The run is waiting for {run.node} to accept it, and starts no earlier than 2026-11-24 12:01:00 UTC."
    )


async def test_every_attempt_of_a_retried_scheduled_run_is_listed():
    cluster, run = launched(retries=Retries(count=1, delay_seconds=5))
    cluster.finish(run, RunState.FAILED)
    cluster.run_until(at(70))
    (again,) = cluster.claim_all()
    cluster.finish(again)
    told = await cluster.why(at(60))
    assert f"Attempt 1 on {run.node} failed with exit code 1. Another attempt" in text_of(told)
    assert "retries" in rules_of(told)
    assert told.summary == "The run succeeded with exit code 0."


async def test_a_retry_that_a_pause_holds_says_so():
    cluster, run = launched(retries=Retries(count=3, delay_seconds=50))
    cluster.finish(run, RunState.FAILED)
    cluster.do(PauseJob(at=at(70), by="user:ada", job_id=run.job_id, paused=True))
    assert (await cluster.why(at(60))).summary == "The run is held until the job is resumed."


async def test_a_held_rollout_names_the_node_and_the_ways_out():
    cluster, run = launched(target=Target(every_node=True), rollout=Rollout(batch=1))
    cluster.finish(run)
    cluster.leader, cluster.silent = "n3", {run.node: 100}
    cluster.decide()
    (held,) = [it for it in cluster.open_runs() if it.reason == "rollout_held"]
    text = waits_for(cluster.state, held, cluster.now, "n3").text
    assert "is held because n1 is down" in text
    assert f"`croncord run kill {held.id} --group`" in text


def test_every_reason_has_a_test_that_names_it():
    text = "".join(path.read_text() for path in Path(__file__).parent.glob("test_why*.py"))
    missing = [r for r in Reason if f'"{r}"' not in text and f"Reason.{r.name}" not in text]
    assert missing == []


# Reasons


async def reason_told(cluster, reason, rule, when=NOON + timedelta(seconds=60), job="job"):
    told = await cluster.why(when, job)
    assert told.reason == reason
    explanation = explain_reason(Reason(reason), None)
    assert explanation.split(";")[0].split(" passed")[0][:20] in text_of(told)
    assert rule in rules_of(told)
    return told


async def test_an_unreported_run_is_not_said_to_have_started_or_not():
    cluster, run = launched()
    cluster.run_until(at(120))
    skipped = cluster.state.recent[run.job_id][-1]
    lost = replace(skipped, state=RunState.LOST, reason=Reason.UNREPORTED, delegated_to="n1")
    _, decision, end = explain_run(lost, None)
    assert "n1 itself decides" in decision.text
    assert "has not reported whether it started" in end.text


async def test_overlap_names_the_run_that_was_active():
    cluster, run = launched()
    cluster.run_until(at(120))
    told = await reason_told(cluster, "overlap", "overlap", at(120))
    assert f"run {run.id} was still active" in told.summary


async def test_cluster_delay_says_what_was_late():
    cluster, run = launched()
    cluster.scripts = {}
    cluster.run_until(at(151))
    told = await reason_told(cluster, "cluster_delay", "cluster delay", at(120))
    assert f"run {run.id} had no result from node {run.node} yet" in told.summary


async def test_paused_names_the_user_who_paused():
    cluster = WhyCluster()
    job = cluster.add_job()
    cluster.do(PauseJob(at=NOON, by="user:ada", job_id=job.id, paused=True))
    cluster.run_until(at(61))
    told = await reason_told(cluster, "paused", "paused")
    assert told.now[0].text.startswith("The job has been paused by user:ada since 2026-11-24 12:00")
    assert told.next.text == "No run is scheduled."


async def test_a_pause_after_the_decision_names_the_user_who_ended_it():
    cluster = WhyCluster()
    job = cluster.add_job()
    cluster.run_until(at(59.5))
    cluster.do(PauseJob(at=at(59.6), by="user:ada", job_id=job.id, paused=True))
    told = await reason_told(cluster, "paused", "paused")
    assert told.summary == "The run was skipped by user:ada: the job was paused."


async def test_cluster_paused():
    cluster = WhyCluster()
    cluster.add_job()
    cluster.do(PauseCluster(at=NOON, paused=True))
    cluster.run_until(at(61))
    told = await reason_told(cluster, "cluster_paused", "cluster pause")
    assert told.now[0].text == "The cluster is paused."


async def test_queue_full():
    cluster, _ = launched(overlap="queue_one")
    cluster.run_until(at(181))
    await reason_told(cluster, "queue_full", "overlap", at(180))


async def test_replaced():
    cluster, _ = launched(overlap="replace")
    cluster.run_until(at(181))
    await reason_told(cluster, "replaced", "overlap", at(120))


@pytest.mark.parametrize(
    ("policy", "sentence"),
    [
        ("skip", "the misfire policy is skip, so missed runs are not caught up"),
        ("run_once", "the misfire policy is run_once, so only the newest missed run within"),
        (
            "run_all",
            "the misfire policy is run_all, so only missed runs within 100 s are caught up",
        ),
    ],
)
async def test_late_names_the_misfire_policy(policy, sentence):
    cluster = WhyCluster()
    cluster.add_job(misfire=Misfire(policy=policy, window_seconds=100))
    cluster.now = at(300)
    cluster.decide()
    told = await reason_told(cluster, "late", "misfire")
    assert sentence in told.summary


async def test_no_quorum():
    cluster = WhyCluster()
    cluster.add_job(misfire=Misfire(policy="skip"))
    cluster.now = cluster.led_since = at(300)
    cluster.decide()
    await reason_told(cluster, "no_quorum", "misfire")


async def test_a_scheduled_run_that_was_caught_up_says_how_late_and_why():
    cluster = WhyCluster()
    cluster.add_job()
    cluster.now = at(130)
    cluster.add_job("other", "@manual")
    cluster.now = at(165)
    cluster.decide()
    told = await cluster.why(at(120))
    assert "45 s late, because the misfire policy is run_once" in text_of(told)


async def test_no_target_when_the_window_ended():
    cluster = WhyCluster()
    cluster.add_job(
        schedule="1 12 * * *", target=Target(nodes=("n9",)), misfire=Misfire(window_seconds=60)
    )
    cluster.run_until(at(130))
    told = await reason_told(cluster, "no_target", "target")
    assert told.runs[0].state == "missed"
    assert told.next.placement.text == "0 of 3 nodes match"


async def test_no_capacity():
    cluster = WhyCluster("n1", "n2")
    for name in ("n1", "n2"):
        cluster.do(PutNode(at=NOON, node=node(name, max_runs=1)))
    hog = cluster.add_job("hog", "@manual", overlap="allow")
    for key in "ab":
        cluster.trigger(hog, key=key)
    cluster.add_job(schedule="1 12 * * *", misfire=Misfire(window_seconds=60))
    cluster.run_until(at(130))
    await reason_told(cluster, "no_capacity", "node capacity")


async def test_limit_unsupported():
    cluster = WhyCluster("n1", "n2")
    cluster.add_job(
        schedule="1 12 * * *",
        limits=Limits(cpu_percent=50),
        misfire=Misfire(window_seconds=60),
    )
    cluster.run_until(at(130))
    told = await reason_told(cluster, "limit_unsupported", "limits.cpu_percent")
    assert told.runs[0].state == "missed"


async def test_node_down_for_the_run_of_an_unreachable_node():
    cluster = WhyCluster("n1", "n2")
    cluster.add_job(target=Target(every_node=True))
    cluster.silent = {"n2": 10}
    cluster.run_until(at(61))
    told = await reason_told(cluster, "node_down", "node availability")
    assert told.summary == "2 runs: 1 pending, 1 missed."
    assert "for n2 (shard 2 of 2)" in text_of(told)


async def test_node_down_for_a_run_that_was_lost():
    cluster, run = launched()
    cluster.silent = {run.node: 100}
    cluster.decide()
    told = await cluster.why(NOON + timedelta(seconds=60), "job")
    assert told.reason == "node_down"
    assert "node availability" in rules_of(told)
    assert f"may or may not have finished: {run.node} stopped responding." in told.summary


@pytest.mark.parametrize(
    ("state", "reason", "rule"),
    [
        (RunState.LOST, Reason.NODE_RESTARTED, "delivery"),
        (RunState.FAILED, Reason.START_FAILED, None),
        (RunState.FAILED, Reason.LIMIT_MEMORY, "limits.memory_bytes"),
        (RunState.KILLED, Reason.LIMIT_LOG, "limits.log_bytes"),
        (RunState.FAILED, Reason.LIMIT_PROCESSES, "limits.processes"),
        (RunState.FAILED, Reason.LOG_TEXT, "fail_on_text"),
        (RunState.FAILED, Reason.LOG_NOT_SEARCHED, "fail_on_text"),
        (RunState.FAILED, Reason.ARTIFACT_NOT_STORED, "artifacts"),
        (RunState.LOST, Reason.RUNNER_KILLED, None),
        (RunState.FAILED, Reason.NODE_STOPPED, "shutdown_wait_seconds"),
        (RunState.TIMED_OUT, Reason.TIMEOUT, "timeout_seconds"),
        (RunState.TIMED_OUT, None, "timeout_seconds"),
    ],
)
async def test_what_a_node_reports_is_shown(state, reason, rule):
    cluster, run = launched(timeout_seconds=30)
    cluster.finish(run, state, reason=reason, detail="what the node saw")
    told = await reason_told(cluster, reason or "timeout", rule)
    assert "(what the node saw)" in told.summary


async def test_requested_names_the_user_who_killed_the_run():
    cluster, run = launched()
    cluster.do(RequestKill(at=at(61), by="user:ada", run_id=run.id))
    cluster.finish(run, RunState.KILLED)
    told = await reason_told(cluster, "requested", "requested")
    assert "user:ada requested to kill the run." in text_of(told)


@pytest.mark.parametrize("reason", ["expired", "refused"])
async def test_a_run_that_was_not_approved(reason):
    cluster = WhyCluster()
    run = cluster.trigger(cluster.add_job("job", "@manual", approver="admin"))
    told = await cluster.why(NOON)
    assert "The run is waiting for an admin of the job other than user:ada, until" in text_of(told)
    if reason == "refused":
        cluster.do(DecideApproval(at=NOON, by="user:eve", run_id=run.id, is_approved=False))
    cluster.run_until(at(86400))
    await reason_told(cluster, reason, "approver", NOON)


async def test_permission_revoked_names_the_requester():
    cluster = WhyCluster()
    cluster.trigger(cluster.add_job("job", "@manual"), run_at=at(60))
    cluster.run_until(at(60))
    told = await reason_told(cluster, "permission_revoked", None)
    assert "user:ada was removed" in told.summary


async def test_deleted():
    cluster = WhyCluster()
    job = cluster.add_job()
    cluster.run_until(at(59.5))
    kept = cluster.state.jobs[job.id]
    cluster.do(DeleteJob(at=at(59.6), by="user:ada", job_id=job.id))
    cluster.state.put_job(kept)
    await reason_told(cluster, "deleted", None)


async def test_calendar_names_the_calendar():
    cluster = WhyCluster()
    spec = read_calendar({"name": "lunch", "times": ["12:00-12:30"]})
    cluster.do(PutCalendar(at=NOON, calendar=spec))
    cluster.add_job(calendars=("lunch",))
    cluster.run_until(at(61))
    told = await reason_told(cluster, "calendar", "calendars")
    assert "(the calendar lunch)" in told.summary
    assert told.next.at == "2026-11-24T12:30:00.000Z"


@pytest.mark.parametrize("overlap", ["skip", "queue_one"])
async def test_lock_held_names_the_lock_and_its_holder(overlap):
    cluster = WhyCluster()
    other = cluster.add_job("other", "@manual", locks=("db",))
    held = cluster.trigger(other)
    cluster.add_job(locks=("db",), overlap=overlap)
    cluster.run_until(at(60))
    told = await reason_told(cluster, "lock_held", "locks")
    assert f"the lock db is held by run {held.id}" in told.summary
    waits = f"is waiting: the lock db is held by run {held.id}."
    assert waits in told.now[0].text


async def test_outside_dates_names_the_date_that_stopped_a_step():
    cluster = WhyCluster()
    cluster.add_job("first", "1 12 * * *")
    cluster.add_job("job", "@manual", after=(Dependency(job="first"),), end_at=at(30))
    cluster.run_until(at(60))
    cluster.finish(*cluster.claim_all())
    cluster.decide()
    told = await reason_told(cluster, "outside_dates", "start_at and end_at")
    assert "(end_at) has passed" in told.summary


async def test_dependency_failed_names_the_run_that_failed():
    cluster = WhyCluster()
    cluster.add_job("first", "1 12 * * *")
    cluster.add_job("job", "@manual", after=(Dependency(job="first"),))
    cluster.run_until(at(60))
    (run,) = cluster.claim_all()
    cluster.finish(run, RunState.FAILED)
    told = await reason_told(cluster, "dependency_failed", "after")
    assert f"(run {run.id} of first ended as failed)" in told.summary
    assert told.now[0].text == "The job runs after an upstream job (first) finishes."


@pytest.mark.heavy
async def test_the_moment_at_which_the_clock_was_set_back_is_reported():
    cluster, _run = launched()
    cluster.be_ahead(2 * 86400)
    back = cluster.rows[-1].nominal_time
    await reason_told(cluster, "clock_set_back", "clock", back)
