"""Under overload, reads wait or get 503, and everything else is answered."""

import asyncio

import pytest

from croncord.operations.auth import TokenRef
from croncord.web import reads
from tests.support.backend.services import ADMIN


@pytest.fixture
def admission(api, monkeypatch):
    """Hold all new reads; they are admitted when the returned event is set."""
    is_open = asyncio.Event()
    is_open.reached = asyncio.Event()

    async def admit(_caller):
        is_open.reached.set()
        await is_open.wait()

    monkeypatch.setattr(api.client.app[reads.READS], "admit", admit)
    return is_open


@pytest.mark.usefixtures("admission")
async def test_a_read_that_cannot_start_gets_503_with_retry_after(api, monkeypatch):
    monkeypatch.setattr(reads, "WAIT_SECONDS", 0)
    answer = await api.ask("GET", "/api/v1/jobs")
    assert (answer.status, answer.headers["Retry-After"]) == (503, "5")
    assert "more read requests than it can answer" in (await answer.json())["detail"]


@pytest.mark.usefixtures("admission")
async def test_changes_and_monitoring_do_not_wait_for_reads(api):
    await api.backend.job()
    assert (await api.ask("POST", "/api/v1/jobs/backup/run")).status == 202
    for path in ("/healthz", "/readyz", "/metrics"):
        assert (await api.ask("GET", path)).status == 200
    assert (await api.ask("GET", "/api/v1/ping/a/b")).status == 404


async def test_a_token_that_is_revoked_while_its_read_waits_gets_nothing(api, admission):
    waiting = asyncio.ensure_future(api.ask("GET", "/api/v1/me", role="viewer"))
    await admission.reached.wait()
    (token,) = (it for it in api.backend.replica.state.tokens.values() if it.role == "viewer")
    await api.backend.services.users.revoke_token(ADMIN, TokenRef(id=token.id))
    admission.set()
    assert (await waiting).status == 401


@pytest.mark.heavy
async def test_a_flood_of_reads_is_answered_in_full(api):
    answers = await asyncio.gather(*(api.get("/api/v1/nodes") for _ in range(200)))
    assert len(answers) == 200
    assert "croncord_http_reads_queued 0" in await (await api.ask("GET", "/metrics")).text()
