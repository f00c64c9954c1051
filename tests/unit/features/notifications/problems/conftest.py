import pytest

from tests.support.state.problem_cluster import ProblemCluster


@pytest.fixture
def cluster():
    return ProblemCluster()
