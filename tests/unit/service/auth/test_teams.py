"""Teams that share a cluster and cannot see each other: refusals, the audit trail, secrets, machines."""

import pytest

from croncord.domain.audit.entry import AuditFilter
from croncord.domain.auth.credentials import Grant
from croncord.errors import Conflict, Forbidden, Invalid
from croncord.features.audit.service import AuditService
from croncord.features.secrets.operations import SecretDefinition
from croncord.operations import Input, ReadInput
from croncord.operations.auth import Creation
from croncord.operations.jobs import JobRef, JobsQuery, WhyQuery
from croncord.operations.runs import RunsQuery
from croncord.service import Caller
from croncord.service.jobs.why import WhyService
from croncord.state.runs.results import ConcludeRuns, Conclusion
from tests.support.backend.services import ADMIN, PASSWORD

HERE = "127.0.0.1"
HIDDEN = "payroll"


def operator(run_as=("*",), **limits):
    grant = Grant(role="operator", run_as=run_as, **limits)
    return Caller("token:a", "viewer", HERE, grants=(grant,))


TEAM_A = operator(tags=("team-a",))


@pytest.fixture
async def shared(backend):
    """Jobs of two teams, tied to each other by an admin: grab, then payroll, then report."""
    await backend.job("grab", tags=["team-a"])
    await backend.job(HIDDEN, tags=["team-b"], after=[{"job": "grab"}])
    await backend.job("report", tags=["team-a"], after=[{"job": HIDDEN}])
    return backend


async def test_a_list_contains_nothing_from_the_earlier_request_of_another_user(shared):
    for caller, before in ((ADMIN, [HIDDEN]), (TEAM_A, []), (ADMIN, [HIDDEN])):
        (report,) = (await shared.services.jobs.list(caller, JobsQuery(q="report"))).items
        assert [entry.job for entry in report.after] == before


async def test_a_refusal_names_no_job_that_the_caller_does_not_see(shared):
    jobs = shared.services.jobs
    with pytest.raises(Invalid, match="after a job that you cannot access after grab") as refused:
        await jobs.patch(TEAM_A, "grab", {"after": [{"job": "report"}]})
    assert HIDDEN not in f"{refused.value} {refused.value.hint}"
    with pytest.raises(Conflict, match=f"{HIDDEN} depends on 'grab'"):
        await jobs.delete(ADMIN, "grab")
    seen = await shared.services.get(AuditService).page(TEAM_A, AuditFilter())
    outcomes = [entry.outcome for entry in seen.items]
    assert outcomes[:2] == ["reason hidden because it may name jobs that you cannot access"] * 2
    assert HIDDEN not in str(seen)
    await shared.job("follower", tags=["team-a"], after=[{"job": "grab"}])
    with pytest.raises(Conflict, match=r"^job follower depends on 'grab'$"):
        await jobs.delete(TEAM_A, "grab")


async def test_a_taken_name_and_a_changed_version_are_still_reported(shared):
    jobs = shared.services.jobs
    with pytest.raises(Conflict, match="'payroll' already exists"):
        await jobs.patch(TEAM_A, "grab", {"name": HIDDEN})
    with pytest.raises(Conflict, match="version"):
        await jobs.delete(TEAM_A, "grab", if_match=7)


async def test_a_job_that_follows_a_hidden_one_does_not_name_it_and_keeps_following_it(shared):
    services, state = shared.services, shared.replica.state
    await shared.ran(HIDDEN)
    (run,) = (await services.runs.list(TEAM_A, RunsQuery(job="report"))).items
    told = [
        await services.jobs.get(TEAM_A, "report"),
        await services.jobs.patch(TEAM_A, "report", {"after": [{"job": "grab"}]}),
        await services.jobs.restore(TEAM_A, "report", 1),
        (await services.jobs.versions(TEAM_A, JobRef(job="report"))).items,
        await services.runs.get(TEAM_A, run.id),
        await services.get(WhyService).explain(TEAM_A, WhyQuery(job="report")),
        run,
    ]
    upstream = (await services.runs.list(ADMIN, RunsQuery(job=HIDDEN))).items[0].id
    assert HIDDEN not in str(told)
    assert upstream not in str(told)
    assert [entry.job for entry in state.job_named("report").spec.after] == [HIDDEN]
    assert (await services.runs.get(ADMIN, run.id)).upstream == upstream


async def test_an_old_version_does_not_name_a_hidden_job_that_is_gone(shared):
    jobs = shared.services.jobs
    await jobs.patch(ADMIN, "report", {"after": [{"job": "grab"}]})
    await jobs.delete(ADMIN, HIDDEN)
    versions = (await jobs.versions(TEAM_A, JobRef(job="report"))).items
    assert HIDDEN not in str(versions)
    assert [it.job for it in versions[0].definition.after] == ["grab"]
    assert HIDDEN in str((await jobs.versions(ADMIN, JobRef(job="report"))).items)


async def test_a_lock_that_a_hidden_run_holds_is_reported_without_that_run(backend):
    services, now = backend.services, backend.clock.now()
    await backend.job(HIDDEN, tags=["team-b"], locks=["db"])
    await backend.job("ours", tags=["team-a"], locks=["db"])
    await backend.job("ours too", tags=["team-a"], locks=["db"])
    holder = (await backend.run(HIDDEN)).id
    await backend.launch(holder)
    waits, skipped = (await backend.run("ours")).id, (await backend.run("ours too")).id
    blocker = backend.replica.state.lock_blocker(skipped, ["db"])
    assert holder in blocker
    conclusion = Conclusion(
        run_id=skipped, attempt=1, state="skipped", reason="lock_held", detail=blocker
    )
    term = backend.replica.state.term
    await backend.do(ConcludeRuns(at=now, term=term, conclusions=(conclusion,)))

    async def told(caller):
        return [
            (await services.runs.get(caller, waits)).waits_for,
            (await services.get(WhyService).explain(caller, WhyQuery(job="ours"))).now[-1].text,
            (await services.runs.get(caller, skipped)).detail,
            (await services.get(WhyService).explain(caller, WhyQuery(job="ours too"))).summary,
        ]

    assert all(f"the lock db is held by run {holder}" in text for text in await told(ADMIN))
    for text in await told(TEAM_A):
        assert "the lock db is held by a run of a job that you cannot access" in text
    assert waits in (await told(TEAM_A))[1]


async def test_numbers_are_of_jobs_in_reach(backend):
    for name, tag in (("ours", "team-a"), (HIDDEN, "team-b"), ("ledger", "team-b")):
        await backend.job(name, tags=[tag])
        await backend.run(name)
    for caller, count in ((TEAM_A, 1), (ADMIN, 3)):
        told = await backend.services.cluster.show(caller, ReadInput())
        families = {it.name: it for it in await backend.services.metrics.families(caller)}
        figures = {
            name: sum(sample.value for sample in families[name].samples)
            for name in ("croncord_jobs", "croncord_open_runs")
        }
        assert (told.jobs, told.open_runs) == (count, count)
        assert figures == {"croncord_jobs": count, "croncord_open_runs": count}
        assert ("croncord_runs_ended_total" in families) == (caller is ADMIN)


async def test_a_secret_for_two_teams_serves_both_and_no_third(backend):
    await backend.secrets.put(
        ADMIN, SecretDefinition(secret="DB", body={"value": "long enough", "tags": ["a", "b"]})
    )
    for team in ("a", "b"):
        caller = operator(tags=(team,))
        job = {"name": team, "script": "true\n", "tags": [team], "secrets": ["DB"]}
        assert (await backend.services.jobs.create(caller, job)).secrets == ["DB"]
        (told,) = (await backend.secrets.list_secrets(caller, Input())).items
        assert (told.jobs, told.tags) == ([team], [team])
    third = operator(tags=("c",))
    assert (await backend.secrets.list_secrets(third, Input())).items == []
    with pytest.raises(Invalid, match="no secret is named 'DB'"):
        await backend.services.jobs.create(third, job | {"name": "c", "tags": ["c", "a"]})


DEPLOY = operator(tags=("team-a",), run_as=("deploy", "www"))
OWN_NODES = operator(tags=("team-a",), run_on=("team=a",))


@pytest.mark.parametrize(
    ("caller", "fields", "may"),
    [
        (DEPLOY, {"user": "deploy"}, True),
        (DEPLOY, {"user": "root"}, False),
        (DEPLOY, {}, False),
        (OWN_NODES, {"target": {"labels": {"team": "a", "disk": "fast"}}}, True),
        (OWN_NODES, {"target": {"labels": {"team": "b"}}}, False),
        (OWN_NODES, {"target": {"nodes": ["n1"]}}, False),
        (OWN_NODES, {}, False),
        (TEAM_A, {"user": "root"}, True),
        (ADMIN, {"user": "root"}, True),
    ],
)
async def test_a_grant_says_as_whom_and_where_a_team_s_jobs_run(backend, caller, fields, may):
    jobs, job = (
        backend.services.jobs,
        {"name": "x", "script": "true\n", "tags": ["team-a"], **fields},
    )
    if may:
        await jobs.create(caller, job)
        await jobs.run(caller, "x", environment={"BASH_ENV": "y"})
        return
    with pytest.raises(Forbidden, match="is not allowed to run a job as"):
        await jobs.create(caller, job)
    await jobs.create(ADMIN, job)
    with pytest.raises(Forbidden, match="is not allowed to run a job as"):
        await jobs.patch(caller, "x", {"script": "id\n"})
    with pytest.raises(Forbidden, match="BASH_ENV"):
        await jobs.run(caller, "x", environment={"BASH_ENV": "y"})
    await jobs.run(caller, "x")


async def test_a_viewer_has_no_jobs_to_limit(backend):
    grants = [{"role": "viewer", "tags": ["team-a"], "run_as": ["deploy"]}]
    with pytest.raises(Invalid, match="only to operator grants"):
        await backend.services.users.create_user(
            ADMIN, Creation(body={"name": "zoe", "password": PASSWORD, "grants": grants})
        )


async def test_a_heartbeat_job_needs_only_the_tag_but_a_conversion_needs_the_grant(backend):
    jobs, caller = backend.services.jobs, operator(("web",), tags=("a",), run_on=("team=a",))
    heartbeat = {"heartbeat": True, "script": "", "user": None, "target": None}
    script = {"heartbeat": False, "script": "id"}
    await jobs.create(caller, {"name": "own", "heartbeat": True, "tags": ["a"]})
    await jobs.patch(caller, "own", {"schedule": "@daily"})
    await backend.job("root", tags=["a"], user="root")
    for name, patch in (("root", heartbeat), ("own", script), ("own", {"tags": ["b"]})):
        with pytest.raises(Forbidden):
            await jobs.patch(caller, name, patch)
    await jobs.patch(caller, "own", script | {"user": "web", "target": {"labels": {"team": "a"}}})
    await jobs.patch(caller, "own", heartbeat)
