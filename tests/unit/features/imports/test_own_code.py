"""A repeated import gives no other user and no other nodes to code that was edited in the cluster."""

import json

import pytest

from croncord.domain.jobs.imported_lines import digest_of
from croncord.domain.model import JobSpec
from croncord.features.imports.crontab.origin import CODE_FIELDS
from tests.support.backend.services import ADMIN
from tests.unit.features.imports.test_atomic_imports import imported

TEXTS = {
    "system-crontab": "0 3 * * * USER /opt/report.sh\n",
    "systemd": "# report.timer\n[Timer]\nOnCalendar=daily\n\n"
    "# report.service\n[Service]\nUser=USER\nExecStart=/opt/report.sh\n",
    "dkron": json.dumps(
        [
            {
                "name": "report",
                "schedule": "@daily",
                "executor": "shell",
                "executor_config": {"command": "true", "su": "USER"},
            }
        ]
    ),
}
HOOK = {"environment": {"BASH_ENV": "/srv/hook"}}
WITHOUT_CODE = """
    name description owner tags schedule timezone dst start_at end_at jitter_seconds user target
    overlap misfire delivery timeout_seconds kill_grace_seconds retries limits nice ionice paused
    pause_after_failures recovery after after_mode calendars locks secrets notify origin
    expect_within_seconds must_end_by approver approve_in_workflow exit_codes business_days
    day_starts_at wait_for wait_until wait_expired for_each rollout heartbeat ping_grace_seconds
    run_like autonomous retention fail_on_text warn_on_text
"""
"""Only admins set the values of secrets. Items and upstream results get fixed variable names."""


async def import_as(backend, kind, user):
    found = await imported(backend, TEXTS[kind].replace("USER", user), kind=kind)
    [item] = found.values()
    return item


def job(backend):
    [found] = backend.replica.state.jobs.values()
    return found.spec


async def edit(backend, fields):
    await backend.services.jobs.patch(ADMIN, job(backend).name, fields)


def test_each_field_of_a_job_is_classified():
    assert sorted([*CODE_FIELDS, *WITHOUT_CODE.split()]) == sorted(JobSpec.__struct_fields__)


@pytest.mark.parametrize(
    ("kind", "fields"),
    [
        ("system-crontab", {"script": "id\n"}),
        ("system-crontab", HOOK),
        ("systemd", {"script": "id\n"}),
        ("dkron", HOOK),
    ],
)
async def test_edited_code_gets_another_user_only_through_an_edit(backend, kind, fields):
    await import_as(backend, kind, "nobody")
    await edit(backend, fields)
    name = job(backend).name

    refusal = (await import_as(backend, kind, "root")).refused
    assert f"has its own {next(iter(fields))}, which this import would run as root" in refusal
    assert f"`croncord job edit {name} --user root`" in refusal
    assert job(backend).user == "nobody"

    await edit(backend, {"user": "root"})
    assert not (await import_as(backend, kind, "root")).refused


@pytest.mark.parametrize("kind", TEXTS)
async def test_a_job_without_edited_code_gets_the_new_user(backend, kind):
    await import_as(backend, kind, "nobody")
    await edit(backend, {"tags": ["team-a"], "retries": {"count": 2}})
    assert (await import_as(backend, kind, "root")).done
    assert job(backend).user == "root"


async def test_a_false_digest_does_not_take_edited_code_to_other_nodes(backend):
    await import_as(backend, "system-crontab", "nobody")
    await edit(backend, {"script": "id\n", "target": {"labels": {"team": "a"}}})
    await edit(backend, {"origin": {"imported": {"target": digest_of(job(backend).target)}}})
    assert "run on other nodes" in (await import_as(backend, "system-crontab", "nobody")).refused
    assert job(backend).target.labels == {"team": "a"}
