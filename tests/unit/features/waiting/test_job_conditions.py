"""Runs that wait for other jobs, through the services and the planner."""

from datetime import timedelta
from types import SimpleNamespace

import msgspec
import pytest
from builders import NOON
from planned_office import planned_office
from sample_services import ADMIN, OPERATOR

from croncord.domain.auth.credentials import Grant
from croncord.errors import Conflict, Invalid, NotFound
from croncord.features.backfills.service import BackfillService
from croncord.features.waiting.service import ReleaseService
from croncord.jobfiles.plan import JobChange, in_saving_order
from croncord.operations.jobs import JobQuery, WhyQuery
from croncord.operations.runs import KillBody, RunKill, RunRef
from croncord.service import Caller
from croncord.service.runs.overdue import stranded_runs
from croncord.state.cluster.feature_level import NeedsUpgrade
from croncord.state.restoring import RestoreParameters, Restoring
from croncord.state.waiting import date_results, progress

TODAY, DAY, HOUR = NOON.date(), timedelta(days=1), 3600
EVERY_NODE = {"every_node": True}
TEAM = Caller(
    "token:shop", "viewer", "", grants=(Grant(role="operator", tags=("shop",), run_as=("*",)),)
)


@pytest.fixture
async def office():
    async with planned_office() as it:
        yield it


async def jobs(office, load=None, **report):
    await office.job("load", **(load or {}))
    await office.job("report", **{"wait_for": [{"job": "load"}], **report})


async def finish(office, name, state="succeeded", **request):
    await office.start(name, **request)
    return await office.end(name, state)


def states(office):
    return ["waiting" if run.is_waiting else run.state for run in office.runs("report")]


async def status(office):
    run = await office.services.runs.get(ADMIN, office.runs("report")[-1].id)
    return run.wait.conditions[0].status


async def rerun(office, run, state="succeeded"):
    await office.wait(1)
    await office.services.reruns.rerun(ADMIN, run.id)
    await office.schedule()
    return await office.end(run.job, state)


async def release(office, run_id, caller=ADMIN):
    view = await office.services.get(ReleaseService).release(caller, RunRef(run=run_id))
    await office.schedule()
    return view


async def test_a_run_waits_until_a_failed_job_is_rerun(office):
    await jobs(office, {"locks": ["db"]}, schedule="0 13 * * *", locks=["db"])
    await office.wait(HOUR)
    assert await status(office) == "it has no run for that date, and none is scheduled"
    failed = await finish(office, "load", "failed")
    await office.wait(5 * HOUR)
    view = await office.services.runs.get(ADMIN, office.runs("report")[0].id)
    assert view.waits_for.endswith(
        f"until {TODAY + DAY} 13:00:00 UTC for job load for {TODAY} (its last run failed)."
    )
    assert view.wait.conditions[0].run == failed.id
    assert stranded_runs(office.services.state_client, ADMIN, ()) == []
    success = await rerun(office, failed)
    (run,) = office.running("report")
    assert (run.wait.conditions[0].met_by, run.due_at) == (success.id, office.clock.now())


async def test_an_hourly_job_counts_after_its_last_run_of_the_date(office):
    await jobs(office, {"schedule": "0 13,14 * * *"})
    await office.start("report")
    await office.wait(HOUR)
    first = await office.end("load")
    assert await status(office) == f"its next run is scheduled for {TODAY} 14:00:00 UTC"
    await office.wait(HOUR)
    await office.services.runs.kill(ADMIN, RunKill(run=office.running("load")[0].id))
    last = await office.end("load", "killed")
    await rerun(office, first)
    assert states(office) == ["waiting"]
    await rerun(office, last)
    assert states(office) == ["running"]


async def test_removing_the_remaining_scheduled_time_meets_the_condition(office):
    await jobs(office, {"schedule": "0 20 * * *"})
    await finish(office, "load")
    await office.start("report")
    assert states(office) == ["waiting"]
    await office.services.jobs.patch(ADMIN, "load", {"schedule": "0 8 * * *"})
    assert states(office) == ["pending"]


async def test_previous_skips_the_weekend_and_holidays(office):
    await office.put_calendar("holidays", {"dates": ["2026-01-02"]})
    wait_for = [{"job": "load", "date": "previous"}]
    await jobs(office, wait_for=wait_for, business_days={"calendars": ["holidays"]})
    await office.start("report", business_date="2026-01-05")
    for day in ("05", "04", "02", "01"):
        assert states(office) == ["waiting"]
        await finish(office, "load", business_date=f"2026-01-{day}")
    assert states(office) == ["running"]


async def test_a_met_condition_opens_again_when_its_job_runs_again(office):
    await office.job("rates")
    await jobs(office, wait_for=[{"job": "load"}, {"job": "rates"}])
    await office.start("report")
    await finish(office, "load")
    await office.start("load")
    await finish(office, "rates")
    assert await status(office) == "its run is running"
    await office.end("load", "failed")
    assert states(office) == ["waiting"]
    await finish(office, "load")
    assert states(office) == ["running"]


async def test_nothing_to_do_neither_meets_a_condition_nor_undoes_a_success(office):
    await jobs(office, {"exit_codes": {"nothing": [1]}}, overlap="allow")
    for expected in (["waiting"], ["running", "running"]):
        await office.start("load")
        await office.end("load", "failed")
        await office.start("report")
        assert states(office) == expected
        await finish(office, "load")


@pytest.mark.parametrize("is_saved_later", [False, True])
@pytest.mark.parametrize("more", [{}, {"rollout": {"batch": 2}}])
async def test_a_job_must_succeed_on_all_nodes(office, more, is_saved_later):
    await office.job("load", target=EVERY_NODE, **more)
    await office.job("report", wait_for=[] if is_saved_later else [{"job": "load"}])
    await office.start("load")
    failed = await office.end("load", "failed", on="n2")
    other, _ = await office.end_all()
    await office.services.jobs.patch(ADMIN, "report", {"wait_for": [{"job": "load"}]})
    await office.start("report")
    await rerun(office, other)
    await finish(office, "load", node="n1")
    assert states(office) == ["waiting"]
    await rerun(office, failed)
    assert states(office) == ["running"]


async def test_a_success_on_one_chosen_node_is_not_enough(office):
    await jobs(office, {"target": EVERY_NODE})
    await office.start("report")
    await finish(office, "load", node="n2")
    assert await status(office) == "its last run succeeded on only one node"


async def test_a_backfill_uses_records_without_a_business_date(office, monkeypatch):
    monkeypatch.setattr(date_results, "DATES_KEPT", 1)
    await office.job("load", schedule="0 3 * * *")
    backfills = office.services.get(BackfillService)
    period = {"since": NOON - 300 * DAY, "until": NOON - 297 * DAY}
    await backfills.start(ADMIN, "load", **period)
    await office.schedule()
    ended = [await office.end("load", it) for it in ("failed", "succeeded", "succeeded")]
    office.ledger.put(
        [msgspec.structs.replace(it, business_date=None) for it in office.runs("load")]
    )
    await office.job("report", schedule="0 6 * * *", wait_for=[{"job": "load"}])
    await backfills.start(ADMIN, "report", **period)
    await office.schedule()
    assert states(office) == ["waiting", "running", "pending"]
    await rerun(office, ended[0])
    await office.end_all()
    assert states(office) == ["succeeded"] * 3
    await finish(office, "load")
    assert len(date_results.RESULTS.of(office.state)) == 1


async def test_a_result_outlasts_its_run_record(office):
    await jobs(office)
    await office.ledger.delete([(await finish(office, "load")).id])
    await office.start("report")
    assert states(office) == ["running"]


@pytest.mark.parametrize("overlap", ["skip", "queue_one", "replace"])
async def test_dates_wait_independently_and_then_queue(office, overlap):
    await jobs(office, schedule="0 13 * * *", overlap=overlap, wait_until="7d")
    for hours in (1, 24, 24):
        await office.wait(hours * HOUR)
    await finish(office, "load")
    assert states(office) == ["waiting", "waiting", "running"]
    for day in (TODAY, TODAY + DAY):
        await finish(office, "load", business_date=str(day))
    await office.wait(3 * HOUR)
    assert not office.running("report")[0].kill
    await office.end_all()
    assert states(office) == ["succeeded"] * 3


@pytest.mark.parametrize(
    ("policy", "state"), [("miss", "missed"), ("skip", "skipped"), ("run", "running")]
)
async def test_the_wait_expires_on_the_jobs_clock(office, policy, state):
    await jobs(office, timezone="Etc/GMT-2", wait_until="15:00", wait_expired=policy)
    await office.start("report")
    await office.wait(HOUR - 2)
    assert states(office) == ["waiting"]
    await office.wait(1)
    assert states(office) == [state]
    sent = [(it.reason, it.detail) for it in office.notifications("report")]
    expected = ("wait_expired", f"still missing: job load for {TODAY}")
    assert sent == ([expected] if policy == "miss" else [])


async def test_a_group_is_released_together_and_expires_with_one_notification(office):
    group = {"for_each": {"items": ["a", "b"]}, "rollout": {"batch": 1}}
    await jobs(office, schedule="0 13,14 * * *", wait_until="2h", **group)
    await office.wait(HOUR)
    await office.wait(HOUR)
    await release(office, office.runs("report")[-1].id)
    assert sorted(states(office)) == ["pending", "running", "waiting", "waiting"]
    await office.end_all()
    await office.wait(HOUR)
    assert states(office) == ["missed", "missed", "succeeded", "succeeded"]
    assert len(office.notifications("report")) == 1


async def test_release_is_idempotent_and_a_retry_does_not_wait_again(office):
    await jobs(office, retries={"count": 1, "delay_seconds": 1})
    run_id = await office.start("report")
    await office.start("report")
    for _ in range(2):
        assert (await release(office, run_id)).wait.released_by == ADMIN.name
    await office.end("report", "failed")
    await office.wait(5)
    assert states(office) == ["running", "waiting"]
    with pytest.raises(Conflict, match="not waiting"):
        await release(office, await office.start("load"))


async def test_neither_release_nor_no_wait_for_replaces_an_approval(office):
    await jobs(office)
    await office.start("report", wait_for=False)
    await office.end("report")
    await office.services.jobs.patch(ADMIN, "report", {"approver": "operator"})
    await office.start("report", wait_for=False)
    with pytest.raises(Conflict, match="approval"):
        await release(office, await office.start("report"), OPERATOR)
    assert states(office) == ["succeeded", "pending", "pending"]


async def test_pause_and_kill_end_a_wait(office):
    await jobs(office, schedule="0 13 * * *")
    await office.wait(HOUR)
    manual = await office.start("report")
    await office.services.jobs.pause(ADMIN, "report")
    assert states(office) == ["skipped", "waiting"]
    await office.services.runs.kill(ADMIN, RunKill(run=manual, body=KillBody()))
    await finish(office, "load")
    assert states(office) == ["skipped", "killed"]


async def test_a_waiting_run_keeps_its_conditions_through_a_rename_and_an_edit(office):
    await jobs(office)
    await office.start("report")
    await office.services.jobs.patch(ADMIN, "load", {"name": "import"})
    assert office.state.job_named("report").spec.awaited_jobs == ["import"]
    with pytest.raises(Conflict, match="report depends on 'import'"):
        await office.services.jobs.delete(ADMIN, "import")
    await office.services.jobs.patch(ADMIN, "report", {"wait_for": []})
    assert "1 waiting run" in (await warnings(office))[0]
    await finish(office, "import")
    assert states(office) == ["running"]


async def test_waiting_runs_are_limited(office, monkeypatch):
    monkeypatch.setattr(progress, "WAITING_MAX", 2)
    await jobs(office, schedule="0 * * * *", target=EVERY_NODE)
    for _ in range(3):
        await office.wait(HOUR)
    assert states(office) == [*["waiting"] * 6, "skipped"]
    assert [it.reason for it in office.notifications("report")] == ["queue_full"]
    with pytest.raises(Conflict, match="waiting runs"):
        await office.start("report")


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"wait_for": [{"job": "load"}]}, "cycle: load after load"),
        ({"wait_for": [{"job": "mail"}]}, "cycle: load after mail after report after load"),
        ({"after": [{"job": "report"}]}, "cycle: load after report after load"),
        ({"wait_for": [{"job": "typo"}]}, "no job is named 'typo'"),
        ({"wait_for": [{}]}, "either `job` or `file`"),
        ({"wait_for": [{"job": "mail", "new": True}]}, "only to files"),
        ({"wait_until": "25:00"}, "neither a time of day"),
    ],
)
async def test_invalid_conditions_are_refused(office, change, message):
    await jobs(office)
    await office.job("mail", after=[{"job": "report"}])
    with pytest.raises(Invalid, match=message):
        await office.services.jobs.patch(ADMIN, "load", change)


async def test_upstream_jobs_are_saved_first_and_deleted_last(office):
    await jobs(office)
    specs = {name: office.state.job_named(name).spec for name in ("report", "load")}
    saves = in_saving_order([JobChange("create", name, spec=it) for name, it in specs.items()], {})
    deletions = in_saving_order(
        [JobChange("delete", it) for it in specs], msgspec.to_builtins(specs)
    )
    assert [it.name for it in (*saves, *deletions)] == ["load", "report", "report", "load"]


async def warnings(office):
    return (await office.services.jobs.checks.warnings(ADMIN, JobQuery(job="report"))).warnings


async def test_a_job_that_is_due_on_more_dates_gets_a_warning(office):
    await jobs(office, {"schedule": "0 * * * MON-FRI"}, schedule="0 6 * * SAT")
    saturday = TODAY + ((4 - TODAY.weekday()) % 7 + 1) * DAY
    assert f"not scheduled for {saturday}, " in (await warnings(office))[0]
    change = {"wait_for": [{"job": "load", "date": "previous"}]}
    await office.services.jobs.patch(ADMIN, "report", change)
    assert await warnings(office) == []


async def test_a_hidden_upstream_job_stays_hidden(office):
    services = office.services
    await jobs(office, tags=["shop"])
    await office.job("other", tags=["shop"])
    failed = await finish(office, "load", "failed")
    expired = await office.start("report")
    await office.wait(25 * HOUR)
    answers = [await services.jobs.run(TEAM, "report", business_date=str(TODAY))]
    await office.schedule()
    answers += [
        await services.runs.get(TEAM, answers[0].id),
        await services.runs.get(TEAM, expired),
        await services.why.explain(TEAM, WhyQuery(job="report")),
        await services.jobs.patch(TEAM, "report", {"wait_for": []}),
        await release(office, answers[0].id, TEAM),
        await services.runs.kill(TEAM, RunKill(run=answers[0].id, body=KillBody())),
    ]
    text = msgspec.json.encode(answers).decode()
    assert [it for it in ('"load"', " load ", failed.id, failed.job_id) if it in text] == []
    assert office.state.job_named("report").spec.awaited_jobs == ["load"]
    with pytest.raises(Invalid, match="cannot access"):
        await services.jobs.patch(TEAM, "other", {"wait_for": [{"job": "load"}]})
    with pytest.raises(NotFound):
        await release(office, failed.id, TEAM)


async def test_a_job_that_another_team_deletes_never_meets_the_condition(office):
    await jobs(office, {"tags": ["shop"]})
    await office.services.jobs.delete(TEAM, "load")
    await office.job("load")
    await office.start("report")
    await finish(office, "load")
    assert await status(office) == "the job was deleted or moved to another team"


async def test_a_restore_skips_waiting_runs_and_forgets_results(office):
    await jobs(office)
    await office.start("report")
    now, nodes = office.clock.now(), (office.state.nodes["n1"],)
    parameters = RestoreParameters(
        at=now, backup_at=now, cluster_id="new", session_key=b"s", nodes=nodes, rows_per_job=1
    )
    history = SimpleNamespace(row=office.ledger.get, holds=lambda *_: False)
    steps = Restoring(office.state, parameters, history).steps()
    assert [run.reason for step in steps for run in step] == ["restored"]
    assert not date_results.RESULTS.of(office.state)


async def test_waiting_needs_feature_level_4(office):
    office.state.level = 3
    with pytest.raises(NeedsUpgrade):
        await jobs(office)
    with pytest.raises(NeedsUpgrade):
        await release(office, await office.start("load", wait_for=False))


@pytest.mark.parametrize("items", [[], ["eu", "us"]])
async def test_a_notification_does_not_name_another_teams_job(office, items):
    await office.job("rates", tags=["shop", "bank"])
    conditions = [{"job": "load"}, {"job": "rates"}]
    await jobs(office, tags=["shop"], wait_for=conditions, for_each={"items": items})
    await office.start("report")
    await office.wait(25 * HOUR)
    [notice] = office.notifications("report")
    assert notice.detail.endswith(f"still missing: another job, job rates for {TODAY}")
