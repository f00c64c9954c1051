"""What is told of a job, as a table: what was, what the row says, what is told and remembered."""

import msgspec
import pytest

from croncord.domain.model import Target
from croncord.domain.notifications.alert_rules import Owed, judge_run
from croncord.domain.notifications.model import JOB_KINDS, AlertState, Notify, NotifySettings, Route
from croncord.domain.notifications.routing import (
    channels_of,
    is_overdue,
    kinds_of,
    next_try,
    without_unused_alerts,
)
from croncord.domain.runs.lifecycle import RunState, Trigger
from tests.support.builders import NOON, Cluster, at

DEFAULTS = NotifySettings()


def judge(row, before, job, settings):
    wanted, owed = kinds_of(job, settings), Owed(failures=0, is_reduced=False)
    return judge_run(row, before, job, wanted=wanted, others=(), at=at(60), owed=owed)


def job_and_row(state="failed", *, trigger="schedule", lane="", **fields):
    cluster = Cluster()
    job = cluster.add_job("backup", "@manual", **fields)
    run = cluster.trigger(job)
    return job, msgspec.structs.replace(
        run, state=RunState(state), trigger=Trigger(trigger), target=lane, finished_at=at(60)
    )


@pytest.mark.parametrize(
    ("trouble", "late", "state", "told", "left"),
    [
        ("", False, "succeeded", "", ""),
        ("", False, "failed", "failure", "failure"),
        ("", False, "timed_out", "failure", "failure"),
        ("", False, "lost", "lost", "lost"),
        ("", False, "missed", "missed", "missed"),
        ("", False, "killed", "", ""),
        ("", False, "skipped", "", ""),
        ("failure", False, "failed", "failure", "failure"),
        ("failure", False, "missed", "missed", "missed"),
        ("failure", False, "succeeded", "recovery", ""),
        ("missed", False, "succeeded", "recovery", ""),
        ("lost", False, "succeeded", "recovery", ""),
        ("too_long", False, "succeeded", "recovery", ""),
        ("failure", False, "killed", "", "failure"),
        ("failure", False, "skipped", "", "failure"),
        ("", True, "succeeded", "recovery", ""),
        ("failure", True, "succeeded", "recovery", ""),
        ("", True, "failed", "failure", "failure"),
        ("", True, "skipped", "", ""),
    ],
)
def test_events_of_a_final_run_record(trouble, late, state, told, left):
    job, row = job_and_row(state, expect_within_seconds=60)
    before = AlertState(trouble={"": trouble} if trouble else {}, since=NOON, is_late=late)
    judged = judge(row, before, job, DEFAULTS)
    assert judged.kinds == ((told,) if told else ())
    assert judged.alert_state.trouble == ({"": left} if left else {})
    assert judged.alert_state.is_late == (late and state != "succeeded")
    assert judged.alert_state.since == (at(60) if state == "succeeded" else NOON)


@pytest.mark.parametrize(
    ("notify", "default", "state", "trouble", "told"),
    [
        (Notify(on=("failure",)), JOB_KINDS, "failed", "", ("failure",)),
        (Notify(on=("failure",)), JOB_KINDS, "missed", "", ()),
        (Notify(on=("recovery",)), JOB_KINDS, "succeeded", "failure", ()),
        (Notify(on=("failure", "recovery")), (), "succeeded", "failure", ("recovery",)),
        (Notify(), ("missed",), "failed", "", ()),
        (Notify(), ("missed",), "missed", "", ("missed",)),
        (Notify(muted=True), JOB_KINDS, "failed", "", ()),
        (Notify(on=("success",)), (), "succeeded", "", ("success",)),
        (Notify(on=("success",)), (), "succeeded", "failure", ("success",)),
        (Notify(), JOB_KINDS, "succeeded", "", ("success",)),
        (Notify(), JOB_KINDS, "succeeded", "failure", ("recovery",)),
    ],
)
def test_the_events_of_a_job_override_those_of_the_cluster(notify, default, state, trouble, told):
    job, row = job_and_row(state, notify=notify)
    before = AlertState(trouble={"": trouble} if trouble else {})
    assert judge(row, before, job, NotifySettings(on=default)).kinds == told


@pytest.mark.parametrize(
    ("name", "fields", "told"),
    [
        ("backup", {}, ("chat",)),
        ("backup", {"tags": ("db",)}, ("dba",)),
        ("etl-load", {"tags": ("x",)}, ("etl", "dba")),
        ("etl-load", {"tags": ("db",)}, ("dba", "etl")),
        ("my-etl-load", {}, ("chat",)),
        ("etl-load", {"notify": Notify(channels=("own",))}, ("own",)),
    ],
)
def test_jobs_notify_the_channels_of_their_tag_or_name(name, fields, told):
    routes = (
        Route(tag="db", channels=("dba",)),
        Route(prefix="etl-", channels=("etl", "dba")),
        Route(tag="nobody", prefix="etl-", channels=("gone",)),
    )
    job = Cluster().add_job(name, "@manual")
    job = msgspec.structs.replace(job, spec=msgspec.structs.replace(job.spec, **fields))
    assert channels_of(job, NotifySettings(channels=("chat",), routes=routes)) == told


def test_a_backfilled_success_ends_an_alert_but_is_no_sign_of_life():
    job, row = job_and_row("succeeded", trigger="backfill", expect_within_seconds=60)
    judged = judge(row, AlertState(since=NOON, is_late=True), job, DEFAULTS)
    assert judged.kinds == ()
    assert judged.alert_state == AlertState(since=NOON, is_late=True)


def test_a_stored_alert_of_one_node_ends_only_with_a_success_there():
    fields = {"target": Target(every_node=True)}
    before = AlertState(trouble={"n1": "failure", "n2": "failure"})
    job, row = job_and_row("succeeded", lane="n3", **fields)
    assert judge(row, before, job, DEFAULTS).kinds == ()
    job, row = job_and_row("succeeded", lane="n1", **fields)
    judged = judge(row, before, job, DEFAULTS)
    assert (judged.kinds, judged.alert_state.trouble) == (("recovery",), {"n2": "failure"})


@pytest.mark.parametrize(
    ("seconds", "alert_state", "fields", "is_late"),
    [
        (61, AlertState(since=NOON), {}, True),
        (60, AlertState(since=NOON), {}, False),
        (61, AlertState(since=NOON, is_late=True), {}, False),
        (61, AlertState(), {}, False),
        (61, AlertState(since=NOON), {"paused": True}, False),
        (61, AlertState(since=NOON), {"expect_within_seconds": None}, False),
    ],
)
def test_a_job_is_late_once_when_nothing_succeeded_for_too_long(
    seconds, alert_state, fields, is_late
):
    job, _ = job_and_row(**{"expect_within_seconds": 60} | fields)
    assert is_overdue(job, alert_state, at(seconds)) == is_late


def test_a_job_that_runs_on_one_node_keeps_no_alert_of_a_node():
    job, _ = job_and_row(expect_within_seconds=60)
    old = AlertState(since=NOON, is_late=True, trouble={"": "failure", "n1": "failure"})
    assert without_unused_alerts(job, old) == AlertState(
        since=NOON, is_late=True, trouble={"": "failure"}
    )


def test_a_channel_that_answers_and_refuses_is_asked_ever_more_rarely():
    waits = [(next_try(NOON, n, reached=False) - NOON).total_seconds() for n in range(1, 7)]
    assert waits == [15, 30, 60, 120, 120, 120]
    waits = [(next_try(NOON, n, reached=True) - NOON).total_seconds() for n in (4, 7, 10**9)]
    assert waits == [120, 900, 900]
