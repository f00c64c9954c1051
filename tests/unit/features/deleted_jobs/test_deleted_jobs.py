"""Deleting, restoring and purging jobs through the API."""

import asyncio
from datetime import timedelta
from types import SimpleNamespace

import pytest

from croncord.errors import NoLeader
from croncord.features.deleted_jobs import deleting, restoring
from croncord.features.deleted_jobs.tasks import ExpiredJobPurger
from croncord.features.secrets.operations import SecretDefinition, SecretDeletion
from croncord.operations.job_plans import CHANGE_BYTES_MAX
from croncord.service.plans.commit import in_parts
from croncord.state.tables import deleted_table
from tests.support.backend.services import ADMIN
from tests.support.web.access_table import TEAM_OPERATOR

pytestmark = pytest.mark.heavy

DELETED = "/api/v1/deleted-jobs"
PATHS = {"delete": "/api/v1/jobs:delete", "restore": f"{DELETED}:restore"}
PATHS["purge"] = f"{DELETED}:purge"


@pytest.fixture
def state(backend):
    return backend.replica.state


@pytest.fixture
def do(api):
    async def call(action, *jobs, status=200, role="admin", key="", **fields):
        headers = {"Idempotency-Key": key} if key else {}
        body = {"jobs": jobs, **fields}
        response = await api.ask("POST", PATHS[action], role=role, json=body, headers=headers)
        assert response.status == status, await response.text()
        return None if status == 204 else await response.json()

    return call


@pytest.fixture
async def chain(backend):
    """Create jobs of which each depends on the one before, against the order of their names."""
    for name, upstream in zip("edcba", ["", *"edcb"], strict=True):
        await backend.job(name, tags=["team-a"], after=[{"job": it} for it in upstream])
    return "cadeb"


@pytest.fixture
async def team(api):
    fields = {"name": "team", "grants": TEAM_OPERATOR}
    api.tokens["team"] = (await api.backend.services.users.create_token(ADMIN, fields)).token
    return "team"


def definitions(state):
    return {it.id: (it.version, it.spec) for it in state.jobs.values()}


@pytest.mark.parametrize("limit", [2000, 2])
async def test_workflow_is_deleted_and_restored_in_any_order(
    api, do, state, chain, team, monkeypatch, limit
):
    monkeypatch.setattr("croncord.service.plans.commit.CHANGES_MAX", limit)
    before = definitions(state)
    result = await do("delete", *chain, role=team)
    assert (len(state.jobs), result["restorable"]) == (0, 5)
    page = await api.get(f"{DELETED}?deletion={result['deletion']}&limit=3", role=team)
    assert (len(page["items"]), page["total"]) == (3, 5)
    await do("restore", *chain, role=team)
    assert definitions(state) == before


def test_parts_respect_the_size_limit():
    half = CHANGE_BYTES_MAX // 2
    assert in_parts("abcd", [half, half, 1, half]) == [["a", "b"], ["c", "d"]]


async def test_one_rejected_job_prevents_the_whole_deletion(do, state, chain):
    problem = await do("delete", "a", "c", status=409)
    assert problem["detail"].startswith("c: job b depends on 'c'")
    await do("delete", "a", "b", versions={"b": 7}, status=412)
    assert (await do("delete", *chain, dry_run=True))["restorable"] == 5
    assert len(state.jobs) == 5


async def test_bulk_deletion_kills_runs_only_on_request(backend, do, state):
    runs = {}
    for name in "abcd":
        await backend.job(name)
        runs[name] = (await backend.run(name)).id
        await backend.launch(runs[name])
    killed, spared = await do("delete", "a", "b", kill=True), await do("delete", "c", "d")
    assert [it for it in "abcd" if state.open_runs[runs[it]].kill] == ["a", "b"]
    assert killed["items"][0]["warnings"] == []
    assert spared["items"][0]["warnings"] == ["1 run is still active."]


async def test_interrupted_restore_says_so_and_continues(do, state, chain, monkeypatch):
    monkeypatch.setattr("croncord.service.plans.commit.CHANGES_MAX", 2)
    before, commit = definitions(state), restoring.commit_changes
    await do("delete", *chain)

    async def commit_once(*arguments, **options):
        if state.jobs:
            raise NoLeader("no quorum")
        await commit(*arguments, **options)

    monkeypatch.setattr(restoring, "commit_changes", commit_once)
    problem = await do("restore", *before, key="k", status=503)
    assert problem["detail"].startswith("2 of 5 jobs were restored")
    monkeypatch.setattr(restoring, "commit_changes", commit)
    assert len((await do("restore", *before, key="k"))["items"]) == 5
    assert definitions(state) == before


async def test_repeated_requests_do_not_undo_later_changes(do, state, chain):
    await do("delete", *chain, key="1")
    await do("restore", *chain, key="2")
    await do("delete", *chain, key="1")
    assert len(state.jobs) == 5
    await do("delete", *chain)
    await do("restore", *chain, key="2")
    assert len(state.jobs) == 0


async def test_restore_succeeds_if_another_one_ends_during_its_checks(
    do, state, chain, monkeypatch
):
    ids, save = list(state.jobs), restoring.JobDraft.save
    await do("delete", *chain)

    async def overtaken(draft, *arguments):
        monkeypatch.undo()
        await do("restore", *ids)
        await save(draft, *arguments)

    monkeypatch.setattr(restoring.JobDraft, "save", overtaken)
    assert len((await do("restore", *ids))["items"]) == len(ids)


async def test_concurrent_restores_both_succeed(do, state, chain):
    ids = list(state.jobs)
    await do("delete", *chain)
    await asyncio.gather(do("restore", *ids), do("restore", *ids))
    assert set(state.jobs) == set(ids)


async def test_name_selects_the_latest_job_and_a_taken_name_needs_another(api, backend, do, state):
    for script in ("echo 1\n", "echo 2\n"):
        await backend.job(script=script, paused=True)
        await do("delete", "backup")
    assert (await api.get(f"{DELETED}/backup"))["definition"]["script"] == "echo 2\n"
    assert (await api.get(f"{DELETED}?q=ECHO+1"))["total"] == 1
    assert "2 deleted jobs have the name" in (await do("purge", "backup", status=409))["detail"]
    assert (await do("restore", "backup"))["items"][0]["warnings"] == ["The job is still paused."]
    assert "--as NAME" in (await do("restore", "backup", status=409))["hint"]
    await do("restore", "backup", name="a\nb", status=422)
    await do("restore", "backup", name="older")
    scripts = {it.name: it.spec.script for it in state.jobs.values()}
    assert scripts == {"backup": "echo 2\n", "older": "echo 1\n"}
    assert "is not deleted" in (await do("restore", "backup", status=404))["detail"]


async def test_missing_secret_and_upstream_job_are_named(backend, do, state, chain):
    await backend.secrets.put(ADMIN, SecretDefinition(secret="KEY", body={"value": "long enough"}))
    await backend.job(secrets=["KEY"])
    await do("delete", "backup", *chain)
    await backend.secrets.delete(ADMIN, SecretDeletion(secret="KEY"))
    problem = await do("restore", "backup", "e", "c", status=409)
    assert problem["detail"] == (
        "backup: secrets: no secret is named 'KEY'; c: the upstream job 'd' is also deleted"
    )
    assert "create the secret" in problem["hint"]
    assert len(state.jobs) == 0


async def test_other_teams_learn_nothing_about_a_deleted_job(api, backend, do, team):
    await backend.job("theirs", tags=["team-b"])
    await backend.job("ours", tags=["team-a"], after=[{"job": "theirs"}])
    run = await backend.ran("theirs")
    await do("delete", "ours", "theirs")
    assert [it["name"] for it in (await api.get(DELETED, role=team))["items"]] == ["ours"]
    assert (await api.get(f"{DELETED}/ours", role=team))["definition"]["after"] == []
    assert "theirs" not in str(await do("restore", "ours", role=team, status=409))
    assert (await api.get("/api/v1/runs?job=theirs", role=team))["items"] == []
    assert (await api.problem("GET", f"/api/v1/runs/{run}", role=team))[0] == 404
    for name, role in (("ours", team), ("theirs", team), ("ours", "viewer")):
        _, problem = await api.problem("GET", f"/api/v1/jobs/{name}", role=role)
        assert ("job restore" in problem["hint"]) == ((name, role) == ("ours", team))


async def test_team_sees_and_kills_the_runs_of_its_job_until_it_is_purged(api, backend, do, team):
    await backend.job(tags=["team-a"])
    run = (await backend.run()).id
    await backend.launch(run)
    await do("delete", "backup", role=team)
    listed = await api.get("/api/v1/runs?job=backup", role=team)
    assert [it["id"] for it in listed["items"]] == [run]
    assert (await api.ask("POST", f"/api/v1/runs/{run}/kill", role=team)).ok
    await do("purge", "backup", role=team, status=204)
    assert (await api.get("/api/v1/runs?job=backup", role=team))["items"] == []
    assert (await api.problem("GET", f"/api/v1/runs/{run}", role=team))[0] == 404
    assert (await api.get(f"/api/v1/runs/{run}", role="viewer"))["kill"]


async def test_only_an_admin_purges_a_job_that_admins_approve(backend, do, state):
    await backend.job(approver="admin")
    await do("delete", "backup")
    await do("purge", "backup", role="operator", status=403)
    await do("purge", "backup", status=204)
    assert (len(state.deleted_jobs), len(state.versions)) == (0, 0)


async def test_no_undo_is_promised_beyond_the_limit(do, state, chain, monkeypatch):
    for module in (deleting, deleted_table):
        monkeypatch.setattr(module, "DELETED_JOBS_MAX", 3)
    await do("delete", "a")
    for dry_run in (True, False):
        result = await do("delete", *"bcde", dry_run=dry_run)
        assert result["restorable"] == 3
        assert result["undo"].startswith("The deletion of 1 job cannot be undone")
        assert ("purged to make room" in result["undo"]) == dry_run
    assert {it.job.name for it in state.deleted_jobs.values()} == set("cde")


@pytest.mark.parametrize(("days", "aged_days", "left"), [(29, 29, 1), (400, 1, 1), (31, 31, 0)])
async def test_expiry_follows_the_retention_clock(backend, do, monkeypatch, days, aged_days, left):
    await backend.job()
    await do("delete", "backup")
    now = backend.clock.now()
    backend.services.ages = SimpleNamespace(now=lambda: now + timedelta(days=aged_days))
    monkeypatch.setattr(backend.clock, "now", lambda: now + timedelta(days=days))
    await ExpiredJobPurger(backend.services).run_once()
    assert len(backend.replica.state.deleted_jobs) == left


async def test_job_is_not_silently_attached_to_a_new_job_with_its_upstream_name(backend, do, chain):
    await do("delete", *chain)
    await backend.job("e", tags=["team-b"])
    assert "--as NAME" in str(await do("restore", "d", status=409))
    await do("purge", "e", status=204)
    (restored,) = (await do("restore", "d"))["items"]
    assert restored["warnings"] == ["The upstream job 'e' is now another job of that name."]


async def test_team_cannot_purge_a_job_that_it_cannot_restore(api, backend, do):
    team, fields = "team", {"name": "team", "grants": [{"role": "operator", "tags": ["team-a"]}]}
    api.tokens[team] = (await backend.services.users.create_token(ADMIN, fields)).token
    await backend.job("root", tags=["team-a"], user="root")
    await do("delete", "root", role=team)
    for action in ("restore", "purge"):
        assert f"Ask an admin to {action}" in str(await do(action, "root", role=team, status=403))
