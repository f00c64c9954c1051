"""A definition is masked only where it has a credential."""

import pytest

from croncord.domain.jobs.credentials import MASKED, credentials_in_job, masked_job
from croncord.domain.model import Container, JobSpec


def test_a_plain_job_has_nothing_to_mask():
    spec = JobSpec(
        name="report",
        script='echo "*** start ***"; curl -u "ada:$TOKEN" https://example.com/report',
        description="Token: see the runbook\nhttps://docs.example.com/d/1BxiMVs0XRA5nFMdKvBdBZjgmUUqptlbs74",
        environment={"AUTH_BACKEND": "ldap", "TOKEN_FILE": "/etc/token"},
    )
    assert masked_job(spec) is spec
    assert not any(it.is_searched for it in credentials_in_job(spec))


@pytest.mark.parametrize(
    ("field", "value", "expected"),
    [
        ("script", "mysql -pab; echo ab", f"mysql -p{MASKED}; echo ab"),
        ("script", "PGPASSWORD=hunter2 psql # hunter2", f"PGPASSWORD={MASKED} psql # {MASKED}"),
        ("description", "Test with PGPASSWORD=hunter2", f"Test with PGPASSWORD={MASKED}"),
        ("environment", {"PGPASSWORD": "abc"}, {"PGPASSWORD": MASKED}),
        (
            "container",
            Container(args=("--password", "ab", "sh", "-c", "mysql -pcd shop")),
            Container(args=("--password", MASKED, "sh", "-c", f"mysql -p{MASKED} shop")),
        ),
    ],
)
def test_credentials_are_masked_in_place(field, value, expected):
    spec = JobSpec(**{"name": "dump", "script": "true", field: value})
    assert getattr(masked_job(spec), field) == expected


def test_the_end_of_a_long_definition_is_scanned():
    filler = "# it's a filler\n" * 8000
    spec = JobSpec(
        name="dump",
        script=f"{filler}PGPASSWORD='Two7\nLines7' psql\nmysql \\\n  -pLate7x shop\n",
        environment={f"FILL{it}": "x" * 30_000 for it in range(3)} | {"TOKEN": "Long7" * 6100},
        container=Container(args=(*["x" * 4000] * 20, "--password", "Last7x")),
    )
    found = {it.value for it in credentials_in_job(spec)}
    assert found == {"Two7\nLines7", "Late7x", "Long7" * 6100, "Last7x"}
    shown = masked_job(spec)
    assert shown.script == f"{filler}PGPASSWORD={MASKED} psql\nmysql \\\n  -p{MASKED} shop\n"
    assert (shown.environment["TOKEN"], shown.container.args[-1]) == (MASKED, MASKED)


@pytest.mark.parametrize(
    "script",
    [
        "".join(f"mysql -pZq7x{it}Wk;" for it in range(251)),
        "mysql -pZq7xWk;" * 5000 + "mysql -pLate7x; echo Late7x",
        "mysql -p" + "Zq7x" * 17_000,
    ],
    ids=["distinct", "repeated", "long"],
)
def test_a_script_with_too_many_credentials_is_masked_whole(script):
    assert masked_job(JobSpec(name="dump", script=script)).script == MASKED
