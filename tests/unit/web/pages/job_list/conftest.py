from datetime import UTC, datetime

import pytest

from tests.support.backend.services import Backend, fast_directory
from tests.support.manual_clock import ManualClock


@pytest.fixture
async def backend():
    with fast_directory() as path:
        backend = await Backend.open(path, clock=ManualClock(datetime(2026, 3, 2, 9, tzinfo=UTC)))
        yield backend
        await backend.close()
