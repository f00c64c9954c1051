"""Runs that wait for other jobs, through the services and the planner."""

from datetime import timedelta
from types import SimpleNamespace

import msgspec
import pytest

from croncord.domain.auth.credentials import Grant
from croncord.errors import Conflict, Invalid, NotFound
from croncord.features.backfills.service import BackfillService
from croncord.features.waiting.service import ReleaseService
from croncord.jobfiles.plan import JobChange, in_saving_order
from croncord.operations.jobs import JobQuery, WhyQuery
from croncord.operations.runs import KillBody, RunKill, RunRef
from croncord.service import Caller
from croncord.service.jobs.why import WhyService
from croncord.service.runs.overdue import stranded_runs
from croncord.state.restoring import RestoreParameters, Restoring
from croncord.state.waiting import date_results, progress
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN, OPERATOR
from tests.support.builders import NOON

TODAY, DAY, HOUR = NOON.date(), timedelta(days=1), 3600
EVERY_NODE = {"every_node": True}
TEAM = Caller(
    "token:shop", "viewer", "", grants=(Grant(role="operator", tags=("shop",), run_as=("*",)),)
)


@pytest.fixture
async def backend():
    async with planner_backend() as it:
        yield it


async def jobs(backend, load=None, **report):
    await backend.job("load", **(load or {}))
    await backend.job("report", **{"wait_for": [{"job": "load"}], **report})


async def finish(backend, name, state="succeeded", **request):
    await backend.start(name, **request)
    return await backend.end(name, state)


def states(backend):
    return ["waiting" if run.is_waiting else run.state for run in backend.runs("report")]


async def status(backend):
    run = await backend.services.runs.get(ADMIN, backend.runs("report")[-1].id)
    return run.wait.conditions[0].status


async def rerun(backend, run, state="succeeded"):
    await backend.wait(1)
    await backend.services.reruns.rerun(ADMIN, run.id)
    await backend.schedule()
    return await backend.end(run.job, state)


async def release(backend, run_id, caller=ADMIN):
    view = await backend.services.get(ReleaseService).release(caller, RunRef(run=run_id))
    await backend.schedule()
    return view


async def test_a_run_waits_until_a_failed_job_is_rerun(backend):
    await jobs(backend, {"locks": ["db"]}, schedule="0 13 * * *", locks=["db"])
    await backend.wait(HOUR)
    assert await status(backend) == "it has no run for that date, and none is scheduled"
    failed = await finish(backend, "load", "failed")
    await backend.wait(5 * HOUR)
    view = await backend.services.runs.get(ADMIN, backend.runs("report")[0].id)
    assert view.waits_for.endswith(
        f"until {TODAY + DAY} 13:00:00 UTC for job load for {TODAY} (its last run failed)."
    )
    assert view.wait.conditions[0].run == failed.id
    assert stranded_runs(backend.services.state_client, ADMIN, ()) == []
    success = await rerun(backend, failed)
    (run,) = backend.running("report")
    assert (run.wait.conditions[0].met_by, run.due_at) == (success.id, backend.clock.now())


async def test_an_hourly_job_counts_after_its_last_run_of_the_date(backend):
    await jobs(backend, {"schedule": "0 13,14 * * *"})
    await backend.start("report")
    await backend.wait(HOUR)
    first = await backend.end("load")
    assert await status(backend) == f"its next run is scheduled for {TODAY} 14:00:00 UTC"
    await backend.wait(HOUR)
    await backend.services.runs.kill(ADMIN, RunKill(run=backend.running("load")[0].id))
    last = await backend.end("load", "killed")
    await rerun(backend, first)
    assert states(backend) == ["waiting"]
    await rerun(backend, last)
    assert states(backend) == ["running"]


async def test_run_scheduled_at_midnight_belongs_to_the_next_date(backend):
    await jobs(backend, {"schedule": "0 0 * * *"})
    await finish(backend, "load")
    await backend.start("report")
    assert states(backend) == ["running"]


@pytest.mark.parametrize(
    ("load", "report", "state"),
    [
        # 23:00 in New York is 04:00 UTC: after the report's date, but within the load's.
        ({"schedule": "0 23 * * *", "timezone": "America/New_York"}, {}, "waiting"),
        # 01:00 UTC is within the report's date in New York, but after the load's.
        ({"schedule": "0 1 * * *"}, {"timezone": "America/New_York"}, "running"),
    ],
)
async def test_the_date_ends_in_the_time_zone_of_the_awaited_job(backend, load, report, state):
    await jobs(backend, load, **report)
    await finish(backend, "load")
    await backend.start("report")
    assert states(backend) == [state]


async def test_removing_the_remaining_scheduled_time_meets_the_condition(backend):
    await jobs(backend, {"schedule": "0 20 * * *"})
    await finish(backend, "load")
    await backend.start("report")
    assert states(backend) == ["waiting"]
    await backend.services.jobs.patch(ADMIN, "load", {"schedule": "0 8 * * *"})
    assert states(backend) == ["pending"]


async def test_previous_skips_the_weekend_and_holidays(backend):
    await backend.put_calendar("holidays", {"dates": ["2026-01-02"]})
    wait_for = [{"job": "load", "date": "previous"}]
    await jobs(backend, wait_for=wait_for, business_days={"calendars": ["holidays"]})
    await backend.start("report", business_date="2026-01-05")
    for day in ("05", "04", "02", "01"):
        assert states(backend) == ["waiting"]
        await finish(backend, "load", business_date=f"2026-01-{day}")
    assert states(backend) == ["running"]


async def test_a_met_condition_opens_again_when_its_job_runs_again(backend):
    await backend.job("rates")
    await jobs(backend, wait_for=[{"job": "load"}, {"job": "rates"}])
    await backend.start("report")
    await finish(backend, "load")
    await backend.start("load")
    await finish(backend, "rates")
    assert await status(backend) == "its run is running"
    await backend.end("load", "failed")
    assert states(backend) == ["waiting"]
    await finish(backend, "load")
    assert states(backend) == ["running"]


async def test_nothing_to_do_neither_meets_a_condition_nor_undoes_a_success(backend):
    await jobs(backend, {"exit_codes": {"nothing": [1]}}, overlap="allow")
    for expected in (["waiting"], ["running", "running"]):
        await backend.start("load")
        await backend.end("load", "failed")
        await backend.start("report")
        assert states(backend) == expected
        await finish(backend, "load")


@pytest.mark.parametrize("is_saved_later", [False, True])
@pytest.mark.parametrize("more", [{}, {"rollout": {"batch": 2}}])
async def test_a_job_must_succeed_on_all_nodes(backend, more, is_saved_later):
    await backend.job("load", target=EVERY_NODE, **more)
    await backend.job("report", wait_for=[] if is_saved_later else [{"job": "load"}])
    await backend.start("load")
    failed = await backend.end("load", "failed", on="n2")
    other, _ = await backend.end_all()
    await backend.services.jobs.patch(ADMIN, "report", {"wait_for": [{"job": "load"}]})
    await backend.start("report")
    await rerun(backend, other)
    await finish(backend, "load", node="n1")
    assert states(backend) == ["waiting"]
    await rerun(backend, failed)
    assert states(backend) == ["running"]


async def test_a_success_on_one_chosen_node_is_not_enough(backend):
    await jobs(backend, {"target": EVERY_NODE})
    await backend.start("report")
    await finish(backend, "load", node="n2")
    assert await status(backend) == "its last run succeeded on only one node"


async def test_a_backfill_uses_records_without_a_business_date(backend, monkeypatch):
    monkeypatch.setattr(date_results, "DATES_KEPT", 1)
    await backend.job("load", schedule="0 3 * * *")
    backfills = backend.services.get(BackfillService)
    period = {"since": NOON - 300 * DAY, "until": NOON - 297 * DAY}
    await backfills.start(ADMIN, "load", **period)
    await backend.schedule()
    ended = [await backend.end("load", it) for it in ("failed", "succeeded", "succeeded")]
    backend.run_history.put(
        [msgspec.structs.replace(it, business_date=None) for it in backend.runs("load")]
    )
    await backend.job("report", schedule="0 6 * * *", wait_for=[{"job": "load"}])
    await backfills.start(ADMIN, "report", **period)
    await backend.schedule()
    assert states(backend) == ["waiting", "pending", "pending"]
    await rerun(backend, ended[0])
    await backend.end_all()
    assert states(backend) == ["succeeded"] * 3
    await finish(backend, "load")
    assert len(date_results.RESULTS.of(backend.state)) == 1


async def test_a_result_outlasts_its_run_record(backend):
    await jobs(backend)
    await backend.run_history.delete([(await finish(backend, "load")).id])
    await backend.start("report")
    assert states(backend) == ["running"]


@pytest.mark.parametrize("overlap", ["skip", "queue_one", "replace"])
async def test_dates_wait_independently_and_then_queue(backend, overlap):
    await jobs(backend, schedule="0 13 * * *", overlap=overlap, wait_until="7d")
    for hours in (1, 24, 24):
        await backend.wait(hours * HOUR)
    await finish(backend, "load")
    assert states(backend) == ["waiting", "waiting", "running"]
    for day in (TODAY, TODAY + DAY):
        await finish(backend, "load", business_date=str(day))
    await backend.wait(3 * HOUR)
    assert not backend.running("report")[0].kill
    await backend.end_all()
    assert states(backend) == ["succeeded"] * 3


@pytest.mark.parametrize(
    ("policy", "state"), [("miss", "missed"), ("skip", "skipped"), ("run", "running")]
)
async def test_the_wait_expires_on_the_jobs_clock(backend, policy, state):
    await jobs(backend, timezone="Etc/GMT-2", wait_until="15:00", wait_expired=policy)
    await backend.start("report")
    await backend.wait(HOUR - 2)
    assert states(backend) == ["waiting"]
    await backend.wait(1)
    assert states(backend) == [state]
    sent = [(it.reason, it.detail) for it in backend.notifications("report")]
    expected = ("wait_expired", f"still missing: job load for {TODAY}")
    assert sent == ([expected] if policy == "miss" else [])


async def test_a_group_is_released_together_and_expires_with_one_notification(backend):
    group = {"for_each": {"items": ["a", "b"]}, "rollout": {"batch": 1}}
    await jobs(backend, schedule="0 13,14 * * *", wait_until="2h", **group)
    await backend.wait(HOUR)
    await backend.wait(HOUR)
    await release(backend, backend.runs("report")[-1].id)
    assert sorted(states(backend)) == ["pending", "running", "waiting", "waiting"]
    await backend.end_all()
    await backend.wait(HOUR)
    assert states(backend) == ["missed", "missed", "succeeded", "succeeded"]
    assert len(backend.notifications("report")) == 1


async def test_release_is_idempotent_and_a_retry_does_not_wait_again(backend):
    await jobs(backend, retries={"count": 1, "delay_seconds": 1})
    run_id = await backend.start("report")
    await backend.start("report")
    for _ in range(2):
        assert (await release(backend, run_id)).wait.released_by == ADMIN.name
    await backend.end("report", "failed")
    await backend.wait(5)
    assert states(backend) == ["running", "waiting"]
    with pytest.raises(Conflict, match="not waiting"):
        await release(backend, await backend.start("load"))


async def test_neither_release_nor_no_wait_for_replaces_an_approval(backend):
    await jobs(backend)
    await backend.start("report", wait_for=False)
    await backend.end("report")
    await backend.services.jobs.patch(ADMIN, "report", {"approver": "operator"})
    await backend.start("report", wait_for=False)
    with pytest.raises(Conflict, match="approval"):
        await release(backend, await backend.start("report"), OPERATOR)
    assert states(backend) == ["succeeded", "pending", "pending"]


async def test_a_kill_ends_a_wait_but_a_pause_does_not(backend):
    await jobs(backend, schedule="0 13 * * *")
    await backend.wait(HOUR)
    manual = await backend.start("report")
    await backend.services.jobs.pause(ADMIN, "report")
    assert states(backend) == ["waiting", "waiting"]
    await backend.services.runs.kill(ADMIN, RunKill(run=manual, body=KillBody()))
    await finish(backend, "load")
    assert states(backend) == ["pending", "killed"]


async def test_a_waiting_run_keeps_its_conditions_through_a_rename_and_an_edit(backend):
    await jobs(backend)
    await backend.start("report")
    await backend.services.jobs.patch(ADMIN, "load", {"name": "import"})
    assert backend.state.job_named("report").spec.awaited_jobs == ["import"]
    with pytest.raises(Conflict, match="report depends on 'import'"):
        await backend.services.jobs.delete(ADMIN, "import")
    await backend.services.jobs.patch(ADMIN, "report", {"wait_for": []})
    assert "1 waiting run" in (await warnings(backend))[0]
    await finish(backend, "import")
    assert states(backend) == ["running"]


async def test_waiting_runs_are_limited(backend, monkeypatch):
    monkeypatch.setattr(progress, "WAITING_MAX", 2)
    await jobs(backend, schedule="0 * * * *", target=EVERY_NODE)
    for _ in range(3):
        await backend.wait(HOUR)
    assert states(backend) == [*["waiting"] * 6, "skipped"]
    assert [it.reason for it in backend.notifications("report")] == ["queue_full"]
    with pytest.raises(Conflict, match="waiting runs"):
        await backend.start("report")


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
async def test_invalid_conditions_are_refused(backend, change, message):
    await jobs(backend)
    await backend.job("mail", after=[{"job": "report"}])
    with pytest.raises(Invalid, match=message):
        await backend.services.jobs.patch(ADMIN, "load", change)


async def test_upstream_jobs_are_saved_first_and_deleted_last(backend):
    await jobs(backend)
    specs = {name: backend.state.job_named(name).spec for name in ("report", "load")}
    saves = in_saving_order([JobChange("create", name, spec=it) for name, it in specs.items()], {})
    deletions = in_saving_order(
        [JobChange("delete", it) for it in specs], msgspec.to_builtins(specs)
    )
    assert [it.name for it in (*saves, *deletions)] == ["load", "report", "report", "load"]


async def warnings(backend):
    return (await backend.services.jobs.checks.warnings(ADMIN, JobQuery(job="report"))).warnings


async def test_a_job_that_is_due_on_more_dates_gets_a_warning(backend):
    await jobs(backend, {"schedule": "0 * * * MON-FRI"}, schedule="0 6 * * SAT")
    saturday = TODAY + ((4 - TODAY.weekday()) % 7 + 1) * DAY
    assert f"not scheduled for {saturday}, " in (await warnings(backend))[0]
    change = {"wait_for": [{"job": "load", "date": "previous"}]}
    await backend.services.jobs.patch(ADMIN, "report", change)
    assert await warnings(backend) == []


async def test_a_hidden_upstream_job_stays_hidden(backend):
    services = backend.services
    await jobs(backend, tags=["shop"])
    await backend.job("other", tags=["shop"])
    failed = await finish(backend, "load", "failed")
    expired = await backend.start("report")
    await backend.wait(25 * HOUR)
    answers = [await services.jobs.run(TEAM, "report", business_date=str(TODAY))]
    await backend.schedule()
    answers += [
        await services.runs.get(TEAM, answers[0].id),
        await services.runs.get(TEAM, expired),
        await services.get(WhyService).explain(TEAM, WhyQuery(job="report")),
        await services.jobs.patch(TEAM, "report", {"wait_for": []}),
        await release(backend, answers[0].id, TEAM),
        await services.runs.kill(TEAM, RunKill(run=answers[0].id, body=KillBody())),
    ]
    text = msgspec.json.encode(answers).decode()
    assert [it for it in ('"load"', " load ", failed.id, failed.job_id) if it in text] == []
    assert backend.state.job_named("report").spec.awaited_jobs == ["load"]
    with pytest.raises(Invalid, match="cannot access"):
        await services.jobs.patch(TEAM, "other", {"wait_for": [{"job": "load"}]})
    with pytest.raises(NotFound):
        await release(backend, failed.id, TEAM)


async def test_a_job_that_another_team_deletes_never_meets_the_condition(backend):
    await jobs(backend, {"tags": ["shop"]})
    await backend.services.jobs.delete(TEAM, "load")
    await backend.job("load")
    await backend.start("report")
    await finish(backend, "load")
    assert await status(backend) == "the job was deleted or moved to another team"


async def test_a_restore_skips_waiting_runs_and_forgets_results(backend):
    await jobs(backend)
    await backend.start("report")
    now, nodes = backend.clock.now(), (backend.state.nodes["n1"],)
    parameters = RestoreParameters(
        at=now, backup_at=now, cluster_id="new", session_key=b"s", nodes=nodes, rows_per_job=1
    )
    history = SimpleNamespace(
        row=backend.run_history.get, newest=lambda *_: [], holds=lambda *_: False
    )
    steps = Restoring(backend.state, parameters, history).steps()
    assert [run.reason for step in steps for run in step] == ["restored"]
    assert not date_results.RESULTS.of(backend.state)


@pytest.mark.parametrize("items", [[], ["eu", "us"]])
async def test_a_notification_does_not_name_another_teams_job(backend, items):
    await backend.job("rates", tags=["shop", "bank"])
    conditions = [{"job": "load"}, {"job": "rates"}]
    await jobs(backend, tags=["shop"], wait_for=conditions, for_each={"items": items})
    await backend.start("report")
    await backend.wait(25 * HOUR)
    [notice] = backend.notifications("report")
    assert notice.detail.endswith(f"still missing: another job, job rates for {TODAY}")
