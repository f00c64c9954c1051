"""A job variable that refers to another variable gets a warning, because it is not expanded."""

import pytest

from croncord.operations.jobs import JobQuery
from tests.support.backend.services import ADMIN


@pytest.mark.parametrize(
    ("name", "value", "reference"),
    [
        ("PATH", "$PATH:/opt/bin", "$PATH"),
        ("CACHE", "${HOME}/cache", "$HOME"),
        ("CACHE", "${base}/cache", "a reference to another variable"),
        ("CACHE", "$BASE/cache", "a reference to another variable"),
        ("PASSWORD", "x${Tr0ub}4dor", "a reference to another variable"),
        ("PASSWORD", "pa$WORD_1", ""),
        ("PASSWORD", "$Ecret$", ""),
        ("HASH", "$2b$12$Ab3dEf", ""),
        ("PRICE", "5$ or $5", ""),
        ("PS4", "+ $LINENO ", ""),
    ],
)
async def test_reference_to_another_variable(backend, name, value, reference):
    await backend.job(environment={name: value})
    found = await backend.services.jobs.checks.warnings(ADMIN, JobQuery(job="backup"))
    warned = [it.partition(",")[0] for it in found.warnings if "not expanded" in it]
    assert warned == ([f"The variable {name} contains {reference}"] if reference else [])
