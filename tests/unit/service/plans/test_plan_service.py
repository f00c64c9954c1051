"""Planning and applying changes to jobs."""

import dataclasses
from datetime import UTC, datetime

import msgspec
import pytest

from croncord.domain.auth.credentials import Grant
from croncord.errors import Conflict, Invalid, NoLeader, TooLarge, VersionChanged
from croncord.features.secrets.operations import SecretDefinition
from croncord.jobfiles.export import job_fields
from croncord.operations.job_plans import DesiredJobs, Location, PlanRequest
from croncord.service import Caller
from tests.support.backend.services import ADMIN, Backend, fast_directory
from tests.support.manual_clock import ManualClock

NOW = datetime(2027, 3, 24, 12, tzinfo=UTC)  # Berlin changes its clocks on March 28
GRANT = Grant(role="operator", tags=("shop",), run_as=("*",))
TEAM = Caller("token:shop", "viewer", "", grants=(GRANT,))


@pytest.fixture
async def backend():
    with fast_directory() as path:
        backend = await Backend.open(path, clock=ManualClock(NOW))
        yield backend
        await backend.close()


def job(name, **fields):
    return {"name": name, "script": f"echo {name}\n", **fields}


def request(jobs, *, brief=False, **options):
    locations = tuple(Location(file="jobs.toml", line=n + 1) for n in range(len(jobs)))
    return PlanRequest(body=DesiredJobs(jobs=jobs, locations=locations, **options), brief=brief)


async def plan(backend, *jobs, caller=ADMIN, **options):
    before = backend.replica.state.digest()
    result = await backend.services.plans.plan(caller, request(jobs, **options))
    assert backend.replica.state.digest() == before
    assert result.can_apply == (not result.errors)
    return result


async def apply(backend, *jobs, caller=ADMIN, **options):
    return await backend.services.plans.apply(caller, request(jobs, **options))


def changes(result):
    assert result.errors == []
    return {it.job: it.change for it in result.items}


def errors(result):
    return [(it.job, it.field) for it in result.errors]


async def test_plan_shows_changed_fields_and_script_lines(backend):
    await apply(backend, job("same"), job("edited"), job("gone"), job("kept"))
    edited = job("edited", script="echo edited\r\ndate\r\n", environment={"A": "1"})
    result = await plan(backend, job("same"), edited, job("new"), prune=True, keep=("kept",))
    assert changes(result) == {
        "same": "unchanged",
        "edited": "update",
        "new": "create",
        "gone": "delete",
    }
    item = result.items[1]
    assert (item.file, item.line, item.version, item.runs) == ("jobs.toml", 2, 1, None)
    assert [it.field for it in item.differences] == ["script", "environment.A"]
    assert item.script_diff == "--- before\n+++ after\n@@ -1 +1,2 @@\n echo edited\n+date\n"


async def test_diff_shows_a_removed_final_newline(backend):
    await apply(backend, job("a"))
    (item,) = (await plan(backend, job("a", script="echo a"))).items
    assert item.script_diff.endswith("-echo a\n+echo a\n\\ No newline at end of file\n")


async def test_long_diff_is_cut_and_brief_plan_has_none(backend):
    large = job("a", script="true\n" * 100_000, schedule="@daily")
    (item,) = (await plan(backend, large)).items
    assert len(item.script_diff) < 65_000
    assert item.script_diff.endswith("too long\n")
    (item,) = (await plan(backend, large, brief=True)).items
    assert (item.script_diff, item.runs) == ("", None)


async def test_unchanged_apply_proposes_nothing(backend):
    await apply(backend, job("a"), versions={"a": 0})
    commands = []
    backend.replica.subscribe(lambda *entry: commands.append(entry))
    result = await apply(backend, job("a"), versions={"a": 0}, delete=("absent",))
    assert (result.applied, changes(result), commands) == (True, {"a": "unchanged"}, [])


async def test_unchanged_apply_needs_a_quorum(backend, monkeypatch):
    async def barrier(**_):
        raise NoLeader("no quorum")

    monkeypatch.setattr(backend.replica, "barrier", barrier)
    with pytest.raises(NoLeader):
        await apply(backend)


async def test_refused_apply_names_the_file_and_changes_nothing(backend):
    with pytest.raises(Invalid, match=r"jobs\.toml:2: b: secrets: no secret is named 'KEY'"):
        await apply(backend, job("a"), job("b", secrets=["KEY"]))
    assert not backend.replica.state.jobs


@pytest.mark.parametrize("version", [0, 2])
async def test_unexpected_version_is_refused(backend, version):
    await apply(backend, job("a"))
    with pytest.raises(VersionChanged, match="a: the job is at version 1"):
        await apply(backend, job("a", owner="ada"), versions={"a": version})


async def test_change_that_is_too_large_to_commit_fails_the_plan(backend, monkeypatch):
    monkeypatch.setattr("croncord.service.plans.commit.CHANGES_MAX", 1)
    (error,) = (await plan(backend, job("a"), job("b"))).errors
    assert (error.status, error.message) == (413, "the change affects 2 jobs; the limit is 1")
    with pytest.raises(TooLarge, match=r"^jobs: the change affects 2 jobs"):
        await apply(backend, job("a"), job("b"))


async def test_every_missing_reference_is_reported(backend):
    broken = job("a", secrets=["X", "Y"], calendars=["c"], notify={"channels": ["ops"]})
    result = await plan(backend, broken, job("a"))
    assert [(it.line, it.message) for it in result.errors] == [
        (1, "no calendar is named 'c'"),
        (1, "no channel is named 'ops'"),
        (1, "no secret is named 'X'"),
        (1, "no secret is named 'Y'"),
        (2, "a is defined twice, also in jobs.toml:1"),
    ]


@pytest.mark.parametrize("caller", [ADMIN, TEAM])
@pytest.mark.parametrize("broken", [{"schedule": "61 * * * *"}, {"secrets": ["KEY"]}])
async def test_rejected_job_causes_no_other_errors(backend, caller, broken):
    shop = {"tags": ["shop"]}
    await apply(backend, job("gone", **shop), job("old", after=["gone"], **shop))
    result = await plan(
        backend,
        job("waits", wait_for=[{"job": "new"}, {"job": "renamed"}], **shop),
        job("joins", after=["new", "renamed"], after_mode="all", **shop),
        job("new", after=["renamed"], **broken, **shop),
        job("renamed", renamed_from="old", **broken, **shop),
        caller=caller,
        prune=True,
    )
    assert errors(result) == [("new", *broken), ("renamed", *broken)]
    assert [(it.job, it.warnings) for it in result.items] == [
        ("waits", []),
        ("joins", []),
        ("gone", []),
    ]


@pytest.mark.parametrize("name", [None, 7, ""])
async def test_definition_without_a_name_prunes_nothing(backend, name):
    await apply(backend, job("a"))
    result = await plan(backend, job(name), prune=True)
    assert (errors(result), result.items) == ([("", "name")], [])


async def test_pruning_all_jobs_is_refused_unless_they_are_named(backend):
    await apply(backend, job("a"), job("b"))
    assert errors(await plan(backend, prune=True, keep=("missing",))) == [("", "prune")]
    assert changes(await plan(backend, prune=True, keep=("a",))) == {"b": "delete"}
    with pytest.raises(Conflict, match="would delete all jobs") as refusal:
        await apply(backend, prune=True)
    assert "name the jobs in `delete`" in refusal.value.hint
    assert len(backend.replica.state.jobs) == 2
    await apply(backend, prune=True, delete=("a", "b"))
    assert changes(await apply(backend, prune=True)) == {}


async def test_prune_keeps_a_job_of_the_team_that_the_caller_could_not_save(backend):
    ours = {"tags": ["shop"], "user": "shop"}
    await apply(backend, job("old", **ours), job("as root", tags=["shop"], user="root"))
    team = dataclasses.replace(TEAM, grants=(msgspec.structs.replace(GRANT, run_as=("shop",)),))
    result = await apply(backend, job("new", **ours), prune=True, caller=team)
    assert changes(result) == {"new": "create", "old": "delete"}


@pytest.mark.parametrize("field", ["after", "wait_for"])
async def test_cycle_is_reported_once(backend, field):
    jobs = [job(name, **{field: [{"job": upstream}]}) for name, upstream in ("ab", "bc", "ca")]
    (error,) = (await plan(backend, *jobs)).errors
    assert "cycle: a after b after c after a" in error.message


async def test_workflow_can_be_reversed_and_deleted(backend):
    await apply(backend, job("b", wait_for=[{"job": "a"}]), job("a"))
    await apply(backend, job("a", after=["b"]), job("b"))
    assert errors(await plan(backend, delete=("b",))) == [("b", "")]
    await apply(backend, delete=("b", "a"))
    assert not backend.replica.state.jobs


async def test_rename_keeps_the_id_and_can_be_repeated(backend):
    state = backend.replica.state
    await apply(backend, job("old"), *(job(it, after=["old"]) for it in ("b", "c", "other")))
    job_id = state.job_named("old").id
    jobs = (
        job("b", after=["new"]),
        job("c", after=["new"], owner="ada"),
        job("new", renamed_from="old"),
    )
    result = await apply(backend, *jobs, versions={"new": 1, "b": 1, "c": 1})
    assert set(changes(result).values()) == {"update"}
    assert result.items[2].renamed_from == "old"
    assert result.items[2].warnings == ["The rename also updates the dependencies of other."]
    assert [it.name for it in state.versions[job_id]] == ["old", "new"]
    assert state.job_named("b").version == 2
    assert set(changes(await apply(backend, *jobs)).values()) == {"unchanged"}


@pytest.mark.parametrize(
    ("jobs", "message"),
    [
        ([job("b", renamed_from="a")], "both jobs exist"),
        ([job("x", renamed_from="a"), job("y", renamed_from="a")], "both 'x' and 'y'"),
        ([job("x", renamed_from="a"), job("a")], "'a' is still defined"),
        ([job("a", renamed_from="a")], "own name"),
        ([job("x", renamed_from=["a"])], "must be a string"),
        ([job("x", renamed_from="a"), job("y", after=["a"])], "'a' is renamed to 'x'"),
    ],
)
async def test_ambiguous_rename_is_refused(backend, jobs, message):
    await apply(backend, job("a"), job("b"))
    (error,) = (await plan(backend, *jobs, prune=True)).errors
    assert message in error.message


async def test_likely_rename_suggests_renamed_from(backend):
    await apply(backend, job("old"))
    result = await plan(backend, job("old") | {"name": "new"}, prune=True)
    assert "set renamed_from to 'old'" in result.items[0].warnings[0]


@pytest.mark.parametrize("caller", [ADMIN, TEAM])
async def test_exported_jobs_are_unchanged(backend, caller):
    ours = job(
        "ours",
        tags=["shop"],
        script="true\r\r\n",
        after=["hidden", "first"],
        wait_for=[{"job": "hidden"}],
        after_mode="all",
        for_each={"from": "hidden"},
        start_at="2027-01-01T00:00:00.123456+02:00",
    )
    await apply(backend, job("hidden"), job("first", tags=["shop"]), ours)
    exported = job_fields(msgspec.to_builtins(await backend.services.jobs.get(caller, "ours")))
    assert changes(await plan(backend, exported, caller=caller)) == {"ours": "unchanged"}
    edited = exported | {"owner": "ada"}
    result = await apply(backend, edited, caller=caller)
    assert caller is ADMIN or "hidden" not in repr(result)
    assert backend.replica.state.job_named("ours").spec.for_each.from_job == "hidden"
    assert changes(await plan(backend, edited, caller=caller)) == {"ours": "unchanged"}


async def test_hidden_job_is_like_a_missing_one(backend):
    async def attempt():
        jobs = (
            job("a", renamed_from="x", script="echo x\n", tags=["shop"]),
            job("b", after=["y"], tags=["shop"]),
        )
        return await plan(backend, *jobs, delete=("y",), prune=True, caller=TEAM)

    without = await attempt()
    await apply(backend, job("x"), job("y"))
    assert await attempt() == without


async def test_plan_scope_checks_grants_and_secrets(backend):
    await backend.secrets.put(ADMIN, SecretDefinition(secret="REAL", body={"value": "a value"}))
    jobs = (
        job("a", tags=["shop"], secrets=["REAL"]),
        job("b", tags=["shop"], secrets=["NO"]),
        job("c"),
    )
    result = await plan(backend, *jobs, caller=dataclasses.replace(TEAM, scopes=("plan",)))
    assert errors(result) == [("b", "secrets"), ("c", "tags")]


async def test_keep_paused_applies_only_if_paused_is_omitted(backend):
    await apply(backend, job("a", paused=True), job("b", paused=True))
    result = await plan(backend, job("a"), job("b", paused=False), keep_paused=True)
    assert changes(result) == {"a": "unchanged", "b": "update"}


@pytest.mark.parametrize(
    "ended",
    [
        {"schedule": "@at 2020-01-01T00:00:00Z"},
        {"schedule": "@oncalendar 2020-01-01 05:00"},
        {"schedule": "@rrule DTSTART:20200101T070000 RRULE:FREQ=DAILY;COUNT=3"},
        {"schedule": "@daily", "end_at": "2020-01-01T00:00:00Z"},
    ],
)
async def test_ended_schedule_is_only_a_warning(backend, ended):
    for change, owner in (("create", ""), ("unchanged", ""), ("update", "ada")):
        (item,) = (await apply(backend, job("a", owner=owner, **ended))).items
        assert (item.change, item.warnings) == (change, ["The schedule has no future run times."])


@pytest.mark.parametrize(
    ("edit", "gained", "lost", "first_lost"),
    [
        ({"schedule": "0 3 * * MON-FRI"}, 0, 2, "03-27T02"),
        ({"paused": True}, 0, 7, "03-25T02"),
        ({"calendars": ["holidays"]}, 0, 1, "03-26T02"),
        ({"timezone": "Africa/Lagos"}, 4, 4, "03-28T01"),
    ],
)
async def test_runs_gained_and_lost(backend, edit, gained, lost, first_lost):
    await backend.put_calendar("holidays", {"dates": ["2027-03-26"]})
    daily = job("a", schedule="0 3 * * *", timezone="Europe/Berlin")
    assert (await apply(backend, daily)).items[0].runs.gained.count == 7
    runs = (await plan(backend, daily | edit)).items[0].runs
    assert (runs.until, runs.gained.count, runs.lost.count) == (
        "2027-03-31T12:00:00.000Z",
        gained,
        lost,
    )
    assert runs.lost.first[0] == f"2027-{first_lost}:00:00.000Z"


async def test_frequent_job_is_compared_over_a_shorter_period(backend):
    await apply(backend, job("a", schedule="@every 2s"), brief=True)
    runs = (await plan(backend, job("a", schedule="@every 1s"))).items[0].runs
    assert (runs.until, runs.gained.count, runs.lost.count) == ("2027-03-24T15:03:20.000Z", 5500, 0)


async def test_unknown_run_times_are_not_shown(backend):
    result = await plan(backend, job("a", schedule="H 3 * * *"), job("b", schedule="@after-end 1m"))
    spread, after_end = (it.runs for it in result.items)
    assert (spread.gained.count, spread.gained.first, after_end) == (7, [], None)


async def test_a_token_stores_a_repeated_scope_once(backend):
    token = await backend.services.users.create_token(ADMIN, {"name": "ci", "scopes": ["run"] * 5})
    assert token.scopes == ["run"]
