import pytest

from tests.support.state.notifier_cluster import open_harness


@pytest.fixture
async def harness():
    async with open_harness() as opened:
        yield opened
