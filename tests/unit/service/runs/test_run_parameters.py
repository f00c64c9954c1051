"""Starting a job with values: through the services, up to what the script gets."""

import pytest

from croncord.domain.audit.entry import AuditFilter
from croncord.errors import Invalid
from croncord.node.agent.inputs import Inputs, attempt_environment, given_secrets
from croncord.node.vault import SecretVault
from croncord.operations.jobs import JobFields
from tests.support.backend.services import ADMIN, OPERATOR

pytestmark = pytest.mark.heavy

VAULT = SecretVault(b"the cluster secret")
HUSH = "correct horse"
ASKED = [
    {"name": "CUSTOMER", "required": True, "pattern": "[a-z]{1,8}-[0-9]+"},
    {"name": "REGION", "kind": "choice", "choices": ["eu", "us"], "default": "eu"},
    {"name": "DRY", "kind": "boolean"},
    {"name": "DAYS", "kind": "number"},
    {"name": "PASSWORD", "kind": "secret"},
]


async def restore(backend, **fields):
    return await backend.job("restore", parameters=ASKED, schedule="@manual", **fields)


def given(backend, run):
    """Return the variables that the script of an open run finds, without CronCord's own."""
    state = backend.replica.state
    row = state.open_runs[run.id]
    found = attempt_environment(row, state.jobs[row.job_id], "n1", Inputs()) | given_secrets(
        row, VAULT
    )
    return {name: value for name, value in found.items() if not name.startswith("CRONCORD_")}


async def test_a_job_is_started_with_values(backend):
    await restore(backend)
    values = {"CUSTOMER": "acme-7", "DRY": True, "DAYS": 1.5, "PASSWORD": HUSH}
    run = await backend.services.jobs.run(OPERATOR, "restore", parameters=values)
    usual = {"CUSTOMER": "acme-7", "REGION": "eu", "DRY": "true", "DAYS": "1.5"}
    assert given(backend, run) == {**usual, "PASSWORD": HUSH}
    assert (run.environment, run.secrets) == (usual, ["PASSWORD"])
    again = await backend.services.reruns.rerun(OPERATOR, run.id)
    assert given(backend, again) == given(backend, run)

    told = await backend.services.jobs.get(ADMIN, "restore")
    state = backend.replica.state
    trail = [entry.detail for entry in backend.audit.page(AuditFilter(), limit=100)[0]]
    assert HUSH not in repr((run, again, told, trail, *state.open_runs.values()))
    inputs = 'with CUSTOMER="acme-7", DAYS="1.5", DRY="true", PASSWORD (secret)'
    assert [inputs in detail for detail in trail[:2]] == [True, True], "the run and its rerun"


async def test_what_is_not_given_has_its_default_also_on_a_schedule(backend):
    asked = [
        {"name": "REGION", "default": "eu"},
        {"name": "NOTE"},
        {"name": "KEY", "kind": "secret"},
    ]
    await backend.job("report", parameters=asked, environment={"A": "1"})
    usual = {"A": "1", "REGION": "eu", "NOTE": "", "KEY": ""}
    assert given(backend, await backend.services.jobs.run(OPERATOR, "report")) == usual
    other = await backend.services.jobs.run(OPERATOR, "report", environment={"REGION": "us"})
    assert given(backend, other) == {**usual, "REGION": "us"}


@pytest.mark.parametrize(
    ("values", "errors"),
    [
        ({}, {"CUSTOMER": "is required"}),
        ({"CUSTOMER": ""}, {"CUSTOMER": "is required"}),
        ({"CUSTOMER": "ACME"}, {"CUSTOMER": "does not match the pattern [a-z]{1,8}-[0-9]+"}),
        ({"CUSTOMER": ["a"]}, {"CUSTOMER": "must be a string, a number, true or false"}),
        (
            {"CUSTOMER": "a-1", "REGION": "asia", "DAYS": "x", "LD_PRELOAD": "y"},
            {
                "LD_PRELOAD": "unknown parameter; the job accepts CUSTOMER, REGION, DRY, DAYS, PASSWORD",
                "REGION": "'asia' is not one of eu, us",
                "DAYS": "'x' is not a number such as 12 or 0.5",
            },
        ),
        ({"CUSTOMER": "a-1", "PASSWORD": "abc"}, {"PASSWORD": "must have at least 4 characters"}),
    ],
)
async def test_each_wrong_value_is_reported(backend, values, errors):
    await restore(backend)
    with pytest.raises(Invalid) as caught:
        await backend.services.jobs.run(OPERATOR, "restore", parameters=values)
    told = {error.field.removeprefix("parameters."): error.message for error in caught.value.errors}
    assert told.keys() == errors.keys()
    assert all(told[name].startswith(message) for name, message in errors.items())


async def test_an_endless_pattern_is_reported_within_seconds(backend):
    slow = {"name": "A", "pattern": "(a|a)*b"}
    await backend.job("slow", parameters=[slow])
    with pytest.raises(Invalid, match="the value of A against its pattern takes too long"):
        await backend.services.jobs.run(OPERATOR, "slow", parameters={"A": "a" * 60})


async def test_a_default_fits_its_pattern(backend):
    wrong = {"name": "A", "pattern": "[0-9]+", "default": "x"}
    with pytest.raises(Invalid, match=r"does not match the pattern \[0-9\]\+"):
        await backend.job("odd", parameters=[wrong])
    fields = {"name": "odd", "script": "true", "parameters": [wrong]}
    assert not (await backend.services.jobs.checks.validate(ADMIN, JobFields(body=fields))).valid
