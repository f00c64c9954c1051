"""What people do with jobs, through the services."""

import asyncio
from datetime import UTC, datetime, timedelta

import pytest
from msgspec import to_builtins

from croncord.errors import Conflict, Forbidden, Invalid, NotFound, VersionChanged
from croncord.operations.jobs import JobAnswer, JobFields, JobRef, JobsQuery
from croncord.service.jobs.sorting import KEPT
from croncord.state.runs.scheduling import DecideTicks, JobDecisions
from tests.support.backend.services import ADMIN, OPERATOR, VIEWER, Backend, fast_directory
from tests.support.manual_clock import ManualClock
from tests.support.waiting import eventually

GOOD = {"name": "backup", "script": "true\n", "schedule": "30 2 * * *"}


async def test_a_created_job_comes_back_whole(backend):
    made = await backend.services.jobs.create(OPERATOR, GOOD)
    assert made == await backend.services.jobs.get(VIEWER, "backup")
    assert made == await backend.services.jobs.get(VIEWER, made.id)
    assert made.version == 1
    assert made.updated_by == "user:bob"
    assert made.state == "waiting"
    assert made.next_run.endswith("T02:30:00.000Z")
    assert made.schedule == "30 2 * * *"
    assert made.script_bytes == 5
    assert made.running == 0


async def test_a_viewer_changes_nothing(backend):
    await backend.job()
    jobs = backend.services.jobs
    for change in (
        jobs.create(VIEWER, GOOD),
        jobs.replace(VIEWER, "backup", GOOD),
        jobs.patch(VIEWER, "backup", {"tags": ["a"]}),
        jobs.set_script(VIEWER, "backup", b"true"),
        jobs.delete(VIEWER, "backup"),
        jobs.pause(VIEWER, "backup"),
        jobs.resume(VIEWER, "backup"),
        jobs.run(VIEWER, "backup"),
    ):
        with pytest.raises(Forbidden, match="requires the operator role"):
            await change


async def test_a_taken_name_is_a_conflict_for_create_and_rename(backend):
    await backend.job("a")
    await backend.job("b")
    with pytest.raises(Conflict, match="'a' already exists"):
        await backend.job("a")
    with pytest.raises(Conflict, match="'a' already exists"):
        await backend.services.jobs.patch(ADMIN, "b", {"name": "a"})


async def test_a_name_is_the_same_with_its_accents_apart(backend):
    apart, together = "Ko\u0308ln", "K\u00f6ln"
    assert (await backend.job(apart)).name == together
    with pytest.raises(Conflict, match="already exists"):
        await backend.job(together)
    assert (await backend.services.jobs.get(ADMIN, apart)).name == together


async def test_an_unknown_job_is_not_found_and_a_near_name_is_suggested(backend):
    await backend.job("backup-db")
    with pytest.raises(NotFound) as caught:
        await backend.services.jobs.get(VIEWER, "backup-bd")
    assert caught.value.hint == "Did you mean backup-db?"


async def test_replacing_creates_a_missing_job_under_the_name_in_the_url(backend):
    made = await backend.services.jobs.replace(ADMIN, "new", {"script": "true"})
    assert (made.name, made.version) == ("new", 1)
    with pytest.raises(Invalid, match="'other' in the URL"):
        await backend.services.jobs.replace(ADMIN, "other", GOOD)
    with pytest.raises(VersionChanged):
        await backend.services.jobs.replace(ADMIN, "other", {"script": "true"}, if_match=1)


async def test_replacing_gives_left_out_fields_their_defaults_and_keeps_the_name(backend):
    made = await backend.job(tags=["old"], overlap="allow")
    replaced = await backend.services.jobs.replace(ADMIN, made.id, {"script": "false\n"})
    assert (replaced.name, replaced.tags, replaced.overlap) == ("backup", [], "skip")
    assert replaced.version == 2


async def test_a_job_as_it_was_read_can_be_sent_back(backend):
    made = to_builtins(await backend.job(schedule=["@daily", "@hourly"], environment={"A": "1"}))
    again = to_builtins(await backend.services.jobs.replace(ADMIN, "backup", made, if_match=1))
    changing = {"version", "updated_at", "next_run"}
    assert {k: v for k, v in again.items() if k not in changing} == {
        k: v for k, v in made.items() if k not in changing
    }


async def test_a_patch_merges_objects_and_null_gives_the_default_back(backend):
    await backend.job(environment={"A": "1", "B": "2"}, timeout_seconds=60)
    patch = {"environment": {"A": None, "C": "3"}, "timeout_seconds": None}
    patched = await backend.services.jobs.patch(ADMIN, "backup", patch)
    assert patched.environment == {"B": "2", "C": "3"}
    assert patched.timeout_seconds is None


async def test_a_patch_of_what_the_cluster_adds_is_refused(backend):
    await backend.job()
    with pytest.raises(Invalid, match="next_run: is read-only"):
        await backend.services.jobs.patch(ADMIN, "backup", {"next_run": None})


async def test_a_patch_to_an_older_version_is_refused(backend):
    await backend.job()
    await backend.services.jobs.patch(ADMIN, "backup", {"tags": ["a"]}, if_match=1)
    for change in (
        backend.services.jobs.patch(ADMIN, "backup", {"tags": ["b"]}, if_match=1),
        backend.services.jobs.replace(ADMIN, "backup", GOOD, if_match=1),
        backend.services.jobs.set_script(ADMIN, "backup", b"true", if_match=1),
        backend.services.jobs.delete(ADMIN, "backup", if_match=1),
    ):
        with pytest.raises(VersionChanged, match="version 2"):
            await change


async def test_two_patches_at_once_are_not_both_lost_in_each_other(backend):
    await backend.job()
    jobs = backend.services.jobs
    results = await asyncio.gather(
        *(jobs.patch(ADMIN, "backup", {"environment": {f"A{n}": "1"}}) for n in range(5)),
        return_exceptions=True,
    )
    done = [r for r in results if isinstance(r, JobAnswer)]
    refused = [r for r in results if isinstance(r, VersionChanged)]
    assert len(done) + len(refused) == 5
    kept = (await jobs.get(ADMIN, "backup")).environment
    assert len(kept) == len(done)


async def test_the_script_may_be_sent_as_a_file(backend):
    await backend.job()
    changed = await backend.services.jobs.set_script(
        ADMIN, "backup", b"#!/bin/sh\r\necho \xc3\xa9\r\n"
    )
    assert changed.script == "#!/bin/sh\necho é\n"
    with pytest.raises(Invalid, match="not valid UTF-8"):
        await backend.services.jobs.set_script(ADMIN, "backup", b"\xff")


async def test_versions_show_the_author_and_the_change(backend):
    await backend.services.jobs.create(OPERATOR, GOOD)
    await backend.services.jobs.patch(ADMIN, "backup", {"script": "false\n", "tags": ["x"]})
    newest, oldest = (await backend.services.jobs.versions(VIEWER, JobRef(job="backup"))).items
    assert (newest.version, newest.updated_by) == (2, "user:ada")
    assert newest.changed == ["script", "tags"]
    assert newest.definition.script == "false\n"
    assert (oldest.version, oldest.updated_by, oldest.changed) == (1, "user:bob", [])


async def test_pausing_takes_the_next_run_away_and_resuming_gives_it_back(backend):
    made = await backend.services.jobs.create(ADMIN, GOOD)
    paused = await backend.services.jobs.pause(OPERATOR, "backup")
    assert (paused.state, paused.paused, paused.next_run) == ("paused", True, None)
    resumed = await backend.services.jobs.resume(OPERATOR, "backup")
    assert (resumed.state, resumed.next_run) == ("waiting", made.next_run)


async def test_a_deleted_job_is_gone_and_its_name_is_free(backend):
    first = await backend.job()
    await backend.services.jobs.delete(OPERATOR, "backup")
    with pytest.raises(NotFound):
        await backend.services.jobs.get(VIEWER, "backup")
    assert (await backend.job()).id != first.id


async def test_an_edit_that_leaves_the_timing_alone_keeps_the_rhythm(backend):
    made = await backend.job(schedule="@every 90s")
    edited = await backend.services.jobs.patch(ADMIN, "backup", {"script": "false\n"})
    assert edited.next_run == made.next_run


@pytest.mark.usefixtures("fixed_date")
async def test_a_schedule_begins_at_start_at_and_ends_before_end_at(backend):
    made = await backend.job(schedule="0 0 * * *", start_at="2190-01-01T00:00:00Z")
    assert made.next_run == "2190-01-01T00:00:00.000Z"
    over = await backend.job("over", schedule="0 0 * * *", end_at="2020-01-01T00:00:00Z")
    assert over.next_run is None


@pytest.fixture
async def manual_backend():
    with fast_directory() as path:
        backend = await Backend.open(path, clock=ManualClock(datetime(2026, 3, 1, tzinfo=UTC)))
        yield backend
        await backend.close()


async def test_a_change_of_timing_waits_until_what_was_due_is_decided(manual_backend):
    backend = manual_backend
    made = await backend.job(schedule="@every 1s")
    job = backend.replica.state.jobs[made.id]
    await backend.clock.advance((job.next_due - backend.clock.now()).total_seconds())
    patching = asyncio.create_task(
        backend.services.jobs.patch(ADMIN, "backup", {"schedule": "30 2 * * *"})
    )
    await eventually(lambda: backend.clock._sleepers or patching.done(), "a pause before a retry")
    assert not patching.done()
    decided = JobDecisions(
        job_id=job.id,
        job_version=1,
        due=job.next_due,
        next_due=job.next_due + timedelta(hours=1),
        decisions=(),
    )
    await backend.do(DecideTicks(at=backend.clock.now(), term=1, jobs=(decided,)))
    await backend.clock.advance(1)
    assert (await patching).schedule == "30 2 * * *"


async def test_a_manual_run_waits_for_a_node_and_counts_as_active(backend):
    await backend.job()
    run = await backend.services.jobs.run(
        OPERATOR, "backup", environment={"MONTH": "10"}, node="n2"
    )
    assert (run.state, run.trigger, run.by) == ("pending", "manual", "user:bob")
    assert (run.environment, run.target) == ({"MONTH": "10"}, "n2")
    job = await backend.services.jobs.get(VIEWER, "backup")
    assert (job.running, job.state) == (1, "waiting")
    await backend.launch(run.id)
    assert (await backend.services.jobs.get(VIEWER, "backup")).state == "running"


async def test_the_same_idempotency_key_gives_the_first_run_even_when_it_has_long_ended(backend):
    await backend.job()
    first = await backend.services.jobs.run(ADMIN, "backup", idempotency_key="once")
    assert (await backend.services.jobs.run(ADMIN, "backup", idempotency_key="once")) == first
    await backend.launch(first.id)
    await backend.finish(first.id)
    for _ in range(6):
        await backend.ran()
    again = await backend.services.jobs.run(ADMIN, "backup", idempotency_key="once")
    assert (again.id, again.state) == (first.id, "succeeded")
    assert len({(await backend.run()).id for _ in range(3)}) == 3


@pytest.mark.parametrize(
    ("wanted", "field"),
    [
        ({"node": "n9"}, "node"),
        ({"node": "n1"}, "node"),
        ({"environment": {"CRONCORD_X": "1"}}, "environment.CRONCORD_X"),
        ({"idempotency_key": "x" * 129}, "idempotency_key"),
        ({"idempotency_key": "a\nb"}, "idempotency_key"),
    ],
)
async def test_a_run_that_cannot_be_is_refused_with_the_field(backend, wanted, field):
    await backend.job(target={"nodes": ["n2"]})
    with pytest.raises(Invalid) as caught:
        await backend.services.jobs.run(ADMIN, "backup", **wanted)
    assert [e.field for e in caught.value.errors] == [field]


async def test_the_list_leaves_scripts_out_and_shows_the_last_run(backend):
    await backend.job()
    run_id = await backend.ran(state="failed")
    (item,) = (await backend.services.jobs.list(VIEWER, JobsQuery())).items
    assert "script" not in to_builtins(item)
    assert item.state == "failed"
    assert item.last_run.id == run_id
    assert item.last_run.exit_code == 1


@pytest.mark.parametrize(
    ("where", "names"),
    [
        ({}, ["a", "b", "c"]),
        ({"q": "NIGHT"}, ["a"]),
        ({"q": "rsync"}, ["b"]),
        ({"q": "ops prod"}, ["a"]),
        ({"q": "nothing"}, []),
        ({"tag": "prod"}, ["a", "b"]),
        ({"state": "paused"}, ["c"]),
        ({"state": "waiting"}, ["a", "b"]),
        ({"node": "n2"}, ["b", "c"]),
        ({"sort": "-name"}, ["c", "b", "a"]),
        ({"sort": "next_run"}, ["b", "a", "c"]),
        ({"sort": "-next_run"}, ["a", "b", "c"]),
        ({"sort": "last_run"}, ["a", "b", "c"]),
    ],
)
@pytest.mark.usefixtures("fixed_date")
async def test_jobs_are_found_and_sorted(backend, where, names):
    await backend.job(
        "a",
        description="every night",
        owner="ops",
        tags=["prod"],
        schedule="@yearly",
        target={"labels": {"disk": "n1"}},
    )
    await backend.job("b", script="rsync -a / /backup", tags=["prod"], schedule="* * * * *")
    await backend.job("c", paused=True)
    ids = {job.id: job.name for job in backend.replica.state.jobs.values()}
    page = await backend.services.jobs.list(VIEWER, JobsQuery(**where))
    found = [item.name for item in page.items]
    if where.get("sort") == "last_run":  # none has run: by id
        assert sorted(found) == names
        assert found == [ids[job_id] for job_id in sorted(ids)]
    else:
        assert found == names
    assert page.total == len(names)


@pytest.mark.parametrize("sort", ["name", "-name", "next_run", "-next_run", "updated_at"])
async def test_pages_give_every_job_once_in_any_order(backend, sort):
    for n in range(7):
        await backend.job(f"job {n}", schedule="@daily" if n % 2 else "@manual")
    found, cursor = [], ""
    while True:
        page = await backend.services.jobs.list(
            VIEWER, JobsQuery(sort=sort, limit=3, cursor=cursor)
        )
        assert page.total == 7
        found += [item.name for item in page.items]
        cursor = page.next_cursor
        if not cursor:
            break
    assert sorted(found) == [f"job {n}" for n in range(7)]
    whole = (await backend.services.jobs.list(VIEWER, JobsQuery(sort=sort))).items
    assert found == [item.name for item in whole]


@pytest.mark.parametrize("sort", [sign + key for key in KEPT for sign in ("", "-")])
async def test_the_order_that_is_kept_is_that_of_a_list_sorted_when_asked(backend, sort):
    for name, schedule in zip("fbdaec", ["@daily", "@manual", "@hourly"] * 2, strict=True):
        await backend.job(name, schedule=schedule, tags=["all"])
    for name in "cbfc":
        run = await backend.run(name)
        await backend.launch(run.id)
        await backend.finish(run.id, "failed" if name == "b" else "succeeded")
    await backend.services.jobs.pause(ADMIN, "d")
    await backend.services.jobs.patch(ADMIN, "a", {"name": "z", "schedule": "@yearly"})
    await backend.services.jobs.delete(ADMIN, "f")
    kept = await backend.services.jobs.list(VIEWER, JobsQuery(sort=sort))
    assert kept == await backend.services.jobs.list(VIEWER, JobsQuery(sort=sort, tag=("all",)))
    assert kept.total == 5


async def test_a_list_that_is_requested_again_shows_each_change(backend):
    jobs = backend.services.jobs
    for name in ("a", "b", "c", "d"):
        await backend.job(name, schedule="@manual")
    assert (await jobs.list(VIEWER, JobsQuery())).states == {"waiting": 4}
    runs = {name: (await backend.run(name)).id for name in "abcd"}
    for name in "abc":
        await backend.launch(runs[name])
    await backend.finish(runs["a"], "failed")
    await jobs.pause(ADMIN, "b")
    await jobs.patch(ADMIN, "c", {"tags": ["new"]})
    await jobs.delete(ADMIN, "d")
    page = await jobs.list(VIEWER, JobsQuery())
    assert page.states == {"failed": 1, "paused": 1, "running": 1}
    assert [(job.paused, job.tags) for job in page.items] == [
        (False, []),
        (True, []),
        (False, ["new"]),
    ]


@pytest.mark.usefixtures("fixed_date")
async def test_jobs_that_a_calendar_keeps_from_running_stand_where_they_run_next(backend):
    day = backend.clock.now().date()
    days = [f"{day + timedelta(days=n):%Y-%m-%d}" for n in range(-1, 3)]
    fields = {"dates": [f"{days[0]}/{days[-1]}"]}
    await backend.put_calendar("freeze", fields)
    await backend.job("often", schedule="* * * * *", calendars=["freeze"])
    await backend.job("daily", schedule="@daily")
    await backend.job("yearly", schedule="@at 2190-01-01T00:00:00Z")
    for sort, names in (("next_run", "daily often yearly"), ("-next_run", "yearly often daily")):
        found, cursor = [], ""
        while cursor is not None:
            page = await backend.services.jobs.list(
                VIEWER, JobsQuery(sort=sort, limit=1, cursor=cursor)
            )
            found += [item.name for item in page.items]
            cursor = page.next_cursor
        assert " ".join(found) == names


async def test_pages_stay_right_when_jobs_come_and_go_between_them(backend):
    for name in "bdfh":
        await backend.job(name)
    first = await backend.services.jobs.list(VIEWER, JobsQuery(limit=2))
    await backend.services.jobs.delete(ADMIN, "d")
    await backend.job("a")
    await backend.job("e")
    second = await backend.services.jobs.list(VIEWER, JobsQuery(limit=9, cursor=first.next_cursor))
    assert [item.name for item in second.items] == ["e", "f", "h"]


@pytest.mark.parametrize(
    ("where", "field"),
    [
        ({"state": "happy"}, "state"),
        ({"sort": "size"}, "sort"),
        ({"node": "n9"}, "node"),
        ({"limit": 0}, "limit"),
        ({"limit": 1001}, "limit"),
        ({"cursor": "!!"}, "cursor"),
        ({"cursor": "kgGh"}, "cursor"),
        ({"cursor": "AAAA"}, "cursor"),
        ({"cursor": "kgWheA"}, "cursor"),
        ({"cursor": "kqFhoWE", "sort": "next_run"}, "cursor"),
        ({"cursor": "ks9__________6Fh", "sort": "next_run"}, "cursor"),
    ],
)
async def test_a_wrong_question_names_its_field(backend, where, field):
    await backend.job()
    with pytest.raises(Invalid) as caught:
        await backend.services.jobs.list(VIEWER, JobsQuery(**where))
    assert [e.field for e in caught.value.errors] == [field]


async def test_validation_reports_what_will_happen_without_doing_it(backend):
    told = await backend.services.jobs.checks.validate(
        VIEWER,
        JobFields(body={**GOOD, "timezone": "Europe/Berlin", "target": {"labels": {"disk": "n2"}}}),
    )
    assert told.valid
    assert told.errors == told.warnings == []
    assert len(told.next) == 10
    assert told.description == "At 02:30 every day (Europe/Berlin)"
    assert any("does not exist in Europe/Berlin" in note for note in told.notes)
    assert told.matching_nodes == ["n2"]
    assert told.script.interpreter == "/bin/bash"
    assert not backend.replica.state.jobs


async def test_validation_reports_what_it_can_in_spite_of_wrong_fields(backend):
    told = await backend.services.jobs.checks.validate(
        VIEWER, JobFields(body={"name": "a/b", "script": "", "schedule": "@daily", "tags": 3})
    )
    assert not told.valid
    assert {e.field for e in told.errors} == {"name", "script", "tags"}
    assert len(told.next) == 10
    assert told.matching_nodes == ["n1", "n2"]
    wrong_time = await backend.services.jobs.checks.validate(
        VIEWER, JobFields(body={**GOOD, "schedule": "99 * * * *"})
    )
    assert wrong_time.next == []


async def test_validation_of_an_edit_does_not_trip_over_the_jobs_own_name(backend):
    made = await backend.job()
    assert not (await backend.services.jobs.checks.validate(VIEWER, JobFields(body=GOOD))).valid
    assert (
        await backend.services.jobs.checks.validate(VIEWER, JobFields(body={**GOOD, "id": made.id}))
    ).valid


async def test_validation_warns_of_runs_that_take_longer_than_the_interval(backend):
    job = await backend.job(schedule="@daily")
    run = await backend.run()
    await backend.launch(run.id)
    await backend.finish(run.id, took=timedelta(minutes=7))
    for schedule, warned in (("*/5 * * * *", True), ("*/10 * * * *", False)):
        verdict = await backend.services.jobs.checks.validate(
            ADMIN, JobFields(body={**to_builtins(job), "schedule": schedule})
        )
        said = (
            "Recent runs took about 7 min, which is longer than the 5 min between scheduled runs."
        )
        assert (said in verdict.warnings) is warned


async def test_validation_warns_of_what_will_never_run(backend):
    nowhere = await backend.services.jobs.checks.validate(
        VIEWER, JobFields(body={**GOOD, "target": {"nodes": ["n9"]}})
    )
    assert nowhere.valid
    assert nowhere.warnings == [
        "No node currently matches the job's target, so its runs would be missed."
    ]
    past = await backend.services.jobs.checks.validate(
        VIEWER, JobFields(body={**GOOD, "schedule": "@at 2001-01-01T00:00:00Z"})
    )
    assert [it.field for it in past.errors] == ["schedule"]


def test_a_preview_needs_no_node(backend):
    told = backend.services.jobs.preview("0 3 * * *", "Europe/Berlin", n=3)
    assert len(told["times"]) == 3
    with pytest.raises(Invalid, match="n: must be an integer from 1 to 100"):
        backend.services.jobs.preview("0 3 * * *", "UTC", n=101)
