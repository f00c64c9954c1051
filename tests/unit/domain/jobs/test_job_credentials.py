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
