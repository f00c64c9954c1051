"""Dry runs and validation refuse exactly what saving refuses, and change nothing."""

import json

import pytest
from msgspec import to_builtins

from croncord.domain.auth.credentials import Grant
from croncord.domain.jobs.dependency_order import upstream_first
from croncord.errors import CronCordError, Invalid
from croncord.features.imports.operations import ImportWish, JobImport
from croncord.features.secrets.operations import SecretDefinition
from croncord.operations.jobs import ChangesCheck, JobChanges, JobFields, JobQuery
from croncord.protocol.ports import AuditFilter
from croncord.service import Caller
from croncord.state.cluster.nodes import DrainNode
from croncord.state.state import ClusterState
from tests.support.backend.services import ADMIN, VIEWER

TEAM = Caller(
    "user:tina", "viewer", "", grants=(Grant(role="operator", tags=("a",), run_as=("*",)),)
)


def job(name, *after, **fields):
    return {"name": name, "script": "true\n", "after": [{"job": it} for it in after], **fields}


async def check(backend, *save, caller=ADMIN, **changes):
    before = backend.replica.state.digest()
    report = await backend.services.jobs.checks.changes(
        caller, ChangesCheck(body=JobChanges(save=save, **changes))
    )
    assert backend.replica.state.digest() == before
    return report.items


@pytest.mark.parametrize(
    ("caller", "fields", "message"),
    [
        (ADMIN, job("x", secrets=["NONE"]), "no secret is named 'NONE'"),
        (ADMIN, job("x", secrets=["OF_B"]), "OF_B is only for jobs with the tags b"),
        (TEAM, job("y", secrets=["OF_B"], tags=["a"]), "no secret is named 'OF_B'"),
        (ADMIN, job("x", calendars=["none"]), "no calendar is named"),
        (ADMIN, job("x", notify={"channels": ["none"]}), "no channel is named"),
        (ADMIN, job("x", "waiting"), "cycle: x after waiting after x"),
        (ADMIN, job("x\u200by"), "invisible"),
        (ADMIN, job("0123456789abcdef"), "must not look like a job ID"),
        (ADMIN, job("x", parameters=[{"name": "A", "pattern": "a", "default": "b"}]), "pattern"),
        (TEAM, job("x", tags=["b"]), "requires the operator role"),
        (TEAM, job("x", "waiting", tags=["a"]), "does not exist, or you cannot access it"),
        (TEAM, job("waiting", tags=["a"]), "already exists"),
    ],
)
async def test_all_checks_agree_with_saving(backend, caller, fields, message):
    await backend.secrets.put(
        ADMIN, SecretDefinition(secret="OF_B", body={"value": "a value", "tags": ["b"]})
    )
    await backend.job(**job("waiting", "x", tags=["b"]))
    (checked,) = await check(backend, fields, caller=caller)
    report = await backend.services.jobs.checks.validate(caller, JobFields(body=fields))
    wish = ImportWish(text=json.dumps({"jobs": [fields]}), kind="json", dry_run=True)
    (imported,) = (await backend.imports.import_jobs(caller, JobImport(body=wish))).items
    with pytest.raises(CronCordError, match=message) as refused:
        await backend.services.jobs.replace(caller, fields["name"], fields)
    assert (checked.error, checked.status) == (refused.value.message, refused.value.status)
    assert imported.refused == refused.value.message
    assert message in str(report.errors)
    assert not report.valid


async def test_a_feature_of_a_later_cluster_feature_level_is_refused(backend, monkeypatch):
    monkeypatch.setattr("croncord.state.cluster.feature_level.needed_level", lambda _command: 8)
    backend.replica.state.level = 7
    (checked,) = await check(backend, job("x"))
    assert checked.status == 409
    assert "This feature needs" in checked.error


async def test_changes_are_checked_on_top_of_each_other(backend):
    await backend.job("old")
    items = await check(backend, job("a", "b"), job("b", "a"), job("c", "old"), delete=("old",))
    assert [item.error for item in items] == [
        None,
        "after: would create a dependency cycle: b after a after b",
        None,
        "job c depends on 'old'; edit or delete the downstream jobs first",
    ]
    assert items[0].warnings == ["Upstream job 'b' does not exist yet."]


async def test_warnings_consider_the_other_jobs_of_the_file(backend):
    await backend.job("nightly", schedule="@daily")
    *others, apart, both = await check(
        backend,
        job("join", "left", "right", after_mode="all"),
        job("left", "nightly"),
        job("right", "nightly"),
        job("hourly", schedule="@hourly"),
        job("apart", "left", "hourly", after_mode="all"),
        job("both", "left", schedule="@daily"),
    )
    assert not any(item.warnings or item.error for item in others)
    assert "would never start" in "".join(apart.warnings)
    assert "both on its schedule and after its upstream jobs" in "".join(both.warnings)


async def test_a_viewer_gets_the_other_checks_and_learns_nothing_about_secrets(backend):
    await backend.secrets.put(ADMIN, SecretDefinition(secret="REAL", body={"value": "a value"}))
    real, missing, calendar = await check(
        backend,
        job("a", secrets=["REAL"]),
        job("a", secrets=["FAKE"]),
        job("b", calendars=["none"]),
        caller=VIEWER,
    )
    assert repr(real).replace("REAL", "FAKE") == repr(missing)
    assert (real.error, calendar.status) == (None, 422)


@pytest.mark.heavy
@pytest.mark.parametrize("exists", [False, True], ids=["create", "update"])
async def test_checking_a_workflow_looks_up_each_job_a_fixed_number_of_times(
    backend, monkeypatch, exists
):
    chain = [job("j0"), job("j1", "j0")]
    chain += [job(f"j{n}", f"j{n - 1}", f"j{n - 2}", after_mode="all") for n in range(2, 200)]
    for fields in chain if exists else ():
        await backend.job(**fields)
    lookups, job_named = [], ClusterState.job_named
    monkeypatch.setattr(
        ClusterState, "job_named", lambda self, name: lookups.append(1) or job_named(self, name)
    )
    assert not any(item.error or item.warnings for item in await check(backend, *chain))
    assert len(lookups) < 30 * len(chain)


def test_upstream_jobs_come_first_and_cycles_end():
    after = {"c": ["b"], "b": ["a"], "x": ["y"], "y": ["x"]}
    assert upstream_first("dcx", lambda name: after.get(name, ())) == [*"dabcyx"]


async def test_a_limited_user_renames_a_job_that_has_hidden_dependents(backend):
    ours = to_builtins(await backend.job("ours", tags=["a"]))
    await backend.job(**job("theirs", "ours", tags=["b"]))
    await backend.job(**job("report", "theirs", tags=["a"]))
    jobs, state = backend.services.jobs, backend.replica.state
    with pytest.raises(Invalid, match="new after report after a job that you cannot access after"):
        await jobs.patch(TEAM, "ours", {"name": "new", "after": [{"job": "report"}]})
    assert (await jobs.checks.validate(TEAM, JobFields(body=ours | {"name": "new"}))).valid
    assert "theirs" not in str(await jobs.patch(TEAM, "ours", {"name": "new"}))
    assert state.job_named("theirs").spec.after[0].job == "new"
    assert "theirs" not in str([it async for it in backend.audit_service.all(TEAM, AuditFilter())])
    assert (await jobs.checks.warnings(TEAM, JobQuery(job="report"))).warnings == []


async def test_a_run_that_waits_for_a_drained_node_says_so(backend):
    await backend.job(target={"nodes": ["n2"]})
    await backend.do(DrainNode(at=backend.clock.now(), name="n2", draining=True))
    run = await backend.services.runs.get(ADMIN, (await backend.run()).id)
    assert "is waiting: n2, the only node for this job, is drained" in run.waits_for
