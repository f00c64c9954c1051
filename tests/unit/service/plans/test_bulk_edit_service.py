"""Bulk edit: merge patches, atomicity, concurrent changes and the limits of one change."""

import pytest

from croncord.domain.auth.credentials import Grant
from croncord.errors import Invalid, OutcomeUnknown, TooLarge
from croncord.operations.bulk_edit import BulkChanges, BulkEdit, BulkEditBody, BulkTarget
from croncord.service import Caller
from croncord.service.plans.bulk_edit import BulkEditService
from croncord.state.jobs import PutJob
from croncord.state.plans.batch import ApplyJobs
from tests.support.backend.services import ADMIN

OWNER = {"owner": "ops"}
PIPELINE = Caller("token:ci", "operator", "", scopes=("edit",))


@pytest.fixture(autouse=True)
async def jobs(backend):
    for name in "abc":
        await backend.job(name, tags=[name], environment={"KEEP": "1", "DROP": "2"})


async def edit(backend, *targets, caller=ADMIN, **fields):
    jobs = tuple(BulkTarget(job=it) if isinstance(it, str) else it for it in targets or "abc")
    request = BulkEdit(body=BulkEditBody(jobs=jobs, **fields))
    return await backend.services.get(BulkEditService).edit(caller, request)


def results(report):
    return [it.result for it in report.items]


def values(backend, field):
    return [getattr(backend.replica.state.job_named(name).spec, field) for name in "abc"]


def intercept(backend, interfere=None, *, before=1):
    """Return the list of saving commands. `interfere()` is awaited before the nth is committed."""
    propose, commands = backend.replica.propose, []

    async def recording(command, **options):
        if isinstance(command, ApplyJobs | PutJob):
            commands.append(type(command))
            if interfere and len(commands) == before:
                await interfere()
        return await propose(command, **options)

    backend.replica.propose = recording
    return commands


async def test_changes_and_patches_are_saved_with_one_command(backend):
    commands = intercept(backend)
    report = await edit(
        backend,
        "a",
        BulkTarget(job="b", patch={"retries": 5, "after": ["c"]}),
        "c",
        "a",
        changes=BulkChanges(add_tags=("new",)),
        patch={"retries": 2, "environment": {"DROP": None}},
    )
    assert (results(report), report.notes, commands) == (["updated"] * 4, [], [ApplyJobs])
    assert [it.count for it in values(backend, "retries")] == [2, 5, 2]
    assert values(backend, "environment") == [{"KEEP": "1"}] * 3
    assert values(backend, "tags") == [(name, "new") for name in "abc"]
    assert {it.field: (it.before, it.after) for it in report.items[0].diff} == {
        "tags": (["a"], ["a", "new"]),
        "retries.count": (0, 2),
        "environment.DROP": ("2", None),
    }


async def test_repeated_edit_changes_nothing(backend):
    await edit(backend, BulkTarget(job="a", version=1), patch=OWNER)
    commands = intercept(backend)
    report = await edit(backend, BulkTarget(job="a", version=1), patch=OWNER)
    assert (results(report), report.items[0].error, commands) == (["unchanged"], None, [])


@pytest.mark.parametrize(
    ("bad", "status"),
    [
        (BulkTarget(job="missing"), 404),
        (BulkTarget(job="c", version=7), 412),
        (BulkTarget(job="c", patch={"calendars": ["missing"]}), 422),
        (BulkTarget(job="c", patch={"colour": "red"}), 422),
    ],
)
async def test_one_rejected_job_stops_an_edit_with_a_patch(backend, bad, status):
    report = await edit(backend, "a", "b", bad, patch=OWNER)
    assert (results(report), report.items[2].status) == (["planned", "planned", "rejected"], status)
    assert all(it.error for it in report.items)
    assert values(backend, "owner") == [""] * 3


async def test_edit_without_a_patch_skips_a_rejected_job(backend):
    commands = intercept(backend)
    stale = BulkTarget(job="b", version=7)
    report = await edit(backend, "a", stale, "c", changes=BulkChanges(**OWNER))
    assert (results(report), commands) == (["updated", "rejected", "updated"], [ApplyJobs])
    assert values(backend, "owner") == ["ops", "", "ops"]


async def test_job_with_two_different_patches_is_rejected(backend):
    report = await edit(backend, "a", BulkTarget(job="a", patch=OWNER))
    assert results(report) == ["rejected"] * 2


@pytest.mark.parametrize("field", ["name", "renamed_from", "version"])
async def test_patch_cannot_rename_or_set_read_only_fields(backend, field):
    with pytest.raises(Invalid, match=f"patch.{field}"):
        await edit(backend, BulkTarget(job="a", patch={field: "x"}))


async def test_patch_that_is_too_large_for_all_jobs_together_is_refused(backend):
    with pytest.raises(TooLarge):
        await edit(backend, *"a" * 200, patch={"script": "#" * 200_000}, dry_run=True)


async def test_concurrent_pause_is_kept(backend):
    intercept(backend, lambda: backend.services.jobs.pause(ADMIN, "c"))
    assert results(await edit(backend, patch=OWNER)) == ["updated"] * 3
    assert values(backend, "paused") == [False, False, True]


async def test_concurrent_edit_stops_everything(backend):
    intercept(backend, lambda: backend.services.jobs.patch(ADMIN, "c", {"owner": "bob"}))
    report = await edit(backend, patch=OWNER)
    assert {(it.result, it.status) for it in report.items} == {("rejected", 412)}
    assert values(backend, "owner") == ["", "", "bob"]


async def test_patch_resumes_a_job_only_with_the_right_to_resume_it(backend):
    await backend.services.jobs.pause(ADMIN, "a")
    report = await edit(backend, "a", patch={"paused": False}, caller=PIPELINE)
    assert report.items[0].status == 403
    assert results(await edit(backend, "a", "b", patch={"paused": None})) == [
        "updated",
        "unchanged",
    ]
    assert values(backend, "paused") == [False] * 3


async def test_patch_is_checked_like_a_single_edit(backend):
    await backend.services.jobs.patch(ADMIN, "a", {"approver": "admin", "user": "app"})
    await backend.services.jobs.patch(ADMIN, "b", {"user": "root"})
    grant = Grant(role="operator", tags=("a", "b"), run_as=("app",))
    team = Caller("user:tina", "viewer", "", grants=(grant,))
    report = await edit(backend, patch={"script": "id"}, caller=team)
    assert [it.status for it in report.items] == [403, 403, 404]
    assert "only an admin can change its script" in report.items[0].error


@pytest.mark.parametrize(
    ("limit", "value", "parts"), [("CHANGES_MAX", 2, 2), ("CHANGE_BYTES_MAX", 1500, 3)]
)
async def test_edit_over_a_limit_is_saved_in_parts(backend, monkeypatch, limit, value, parts):
    for module in ("bulk_edit", "commit"):
        monkeypatch.setattr(f"croncord.service.plans.{module}.{limit}", value)
    commands, patch = intercept(backend), {"script": "#" * 1000, **OWNER}
    preview = await edit(backend, patch=patch, dry_run=True)
    report = await edit(backend, patch=patch)
    assert (values(backend, "owner"), commands) == (["ops"] * 3, [ApplyJobs] * parts)
    assert preview.notes == report.notes
    assert f"not atomic: the jobs are saved in {parts} parts" in report.notes[0]


async def test_failure_between_parts_reports_what_was_saved(backend, monkeypatch):
    async def fail():
        raise OutcomeUnknown("no confirmation")

    monkeypatch.setattr("croncord.service.plans.commit.CHANGES_MAX", 1)
    intercept(backend, fail, before=2)
    assert results(await edit(backend, patch=OWNER)) == ["updated", "unknown", "planned"]
    assert values(backend, "owner") == ["ops", "", ""]
