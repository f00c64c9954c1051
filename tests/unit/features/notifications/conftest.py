import pytest
from notifier_cluster import open_stage


@pytest.fixture
async def stage():
    async with open_stage() as opened:
        yield opened
