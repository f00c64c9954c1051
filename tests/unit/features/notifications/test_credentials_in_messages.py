"""A job's credentials in the problem list, and in notifications that the state holds unmasked."""

from datetime import UTC, datetime

import pytest

from croncord.domain.notifications.model import Notification, ProblemChange
from croncord.domain.notifications.text import CUT_MARK, payload
from croncord.domain.runs.record import Messages
from croncord.operations.failures import FailuresQuery
from croncord.operations.problems import ProblemsQuery
from croncord.service.problems.masking import masked_notification
from croncord.service.problems.service import ProblemService
from croncord.text.error_line import shortened
from croncord.text.script_outputs import PASSES_CREDENTIAL
from tests.support.backend.services import ADMIN

AT = datetime(2027, 7, 1, 12, tzinfo=UTC)
PASSWORD = "Zq7hunter2Wx9Lm4"
VARIABLES = {"DATABASE_URL": f"postgres://app:{PASSWORD}@db/app"}


async def failed(backend, **result):
    job = await backend.job(environment=VARIABLES)
    run = await backend.run()
    await backend.launch(run.id)
    await backend.finish(run.id, "failed", **result)
    return job, run


def sent(backend, **fields):
    notification = Notification(**{"kind": "failure", "at": AT, "state": "failed"} | fields)
    return masked_notification(
        backend.replica.state, backend.services.run_history.get, notification
    )


async def problem_details(backend):
    page = await backend.services.get(ProblemService).list(ADMIN, ProblemsQuery())
    return [it.detail for it in page.items]


@pytest.mark.parametrize("field", ["error", "excerpt"])
async def test_lists_mask_the_error_also_after_an_edit(backend, field):
    await failed(backend, **{field: f"FATAL: wrong password {PASSWORD}"})
    await backend.services.jobs.patch(ADMIN, "backup", {"environment": None})
    assert await problem_details(backend) == ["FATAL: wrong password ***"]
    (failure,) = (await backend.services.failures.list(ADMIN, FailuresQuery())).items
    assert failure.message == "FATAL: wrong password ***"


@pytest.mark.parametrize(
    ("variables", "warnings", "shown"),
    [(VARIABLES, (), "cannot load ***"), ({}, (PASSES_CREDENTIAL,), "(withheld, because")],
    ids=["of the upstream job", "of its host"],
)
async def test_a_credential_in_an_item_is_masked_downstream(backend, variables, warnings, shown):
    await backend.job("list", environment=variables)
    job = await backend.job(after=[{"job": "list"}], for_each={"from": "list"})
    first = await backend.run("list")
    await backend.launch(first.id)
    await backend.finish(first.id, messages=Messages(items=(PASSWORD,), warnings=warnings))
    (run,) = backend.replica.state.runs_of_job(job.id)
    await backend.launch(run.id)
    error = f"cannot load {PASSWORD}"
    await backend.finish(run.id, "failed", error=error)

    (failure,) = (await backend.services.failures.list(ADMIN, FailuresQuery())).items
    notification = sent(backend, job_id=job.id, run_id=run.id, error=error, work=f"item {PASSWORD}")
    assert (failure.work, notification.work) == ("item ***", "item ***")
    for text in (failure.message, notification.error, *await problem_details(backend)):
        assert text.startswith(shown)


async def test_error_of_a_version_that_is_no_longer_kept_is_withheld(backend):
    await failed(backend, error=PASSWORD)
    for number in range(20):
        await backend.services.jobs.patch(ADMIN, "backup", {"description": str(number)})
    assert await problem_details(backend) == ["exit code 1"]


@pytest.mark.parametrize(
    "fields",
    [
        {"error": shortened(f"{'a' * 271}{PASSWORD}{'b' * 300}")},
        {"error": shortened(f"{'a' * 300}{PASSWORD}{'b' * 112}")},
        {"excerpt": f"{PASSWORD} {'a' * 991}"[-1000:]},
        {"excerpt": f"{CUT_MARK}{PASSWORD[8:]}"},
        {"excerpt": f"{PASSWORD[:8]}\x1b[31m{PASSWORD[8:]}"},
        {"detail": f"{'a' * 492}{PASSWORD}"[:500]},
        {"work": f"DB={PASSWORD[:8]}, REGION=eu"},
    ],
    ids=["error start", "error end", "excerpt", "output", "color", "annotation", "parameter"],
)
async def test_no_part_of_a_cut_or_split_value_is_sent(backend, fields):
    job, run = await failed(backend)
    notification = sent(backend, job_id=job.id, run_id=run.id, **fields)
    body = str(payload("id", notification, cluster_id="c", url=""))
    assert "***" in body
    assert PASSWORD[:8] not in body
    assert PASSWORD[8:] not in body


async def test_stored_cause_is_masked_after_the_job_was_edited_and_deleted(backend):
    job, _ = await failed(backend)
    await backend.services.jobs.patch(ADMIN, "backup", {"environment": None})
    await backend.services.jobs.delete(ADMIN, job.id)
    change = ProblemChange(
        status="open",
        key=f"failure/{job.id}",
        job_id=job.id,
        name=job.name,
        summary="failed",
        detail=f"bad {PASSWORD}",
        since=AT,
    )
    assert sent(backend, kind="problems", problems=(change,)).problems[0].detail == "bad ***"


async def test_log_of_a_purged_job_is_withheld(backend):
    notification = sent(backend, job_id="purged", run_id="gone", error=PASSWORD, excerpt=PASSWORD)
    assert (notification.error, notification.excerpt) == ("", "")
