"""Generated expressions give the same times as systemd, numpy and dateutil."""

from random import Random

import pytest

from tests.unit.schedule import extended_oracles as oracles

pytestmark = pytest.mark.heavy


@pytest.mark.full
@pytest.mark.parametrize(
    "count",
    [
        pytest.param(200, marks=pytest.mark.heavy),
        pytest.param(5000, marks=pytest.mark.slow),
    ],
)
@pytest.mark.parametrize(
    "comparison", [oracles.against_systemd, oracles.against_numpy, oracles.against_dateutil]
)
def test_generated_expressions_agree_with_the_reference(comparison, count):
    results = list(comparison(Random(count), count))
    assert [case for verdict, case in results if verdict == oracles.DIFFERENT] == []
    assert sum(verdict == oracles.SAME for verdict, _ in results) > count * 0.6
