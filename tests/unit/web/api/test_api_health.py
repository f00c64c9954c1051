"""Health, metrics, headers; and answers when nobody leads."""

import pytest

from croncord.errors import NoLeader
from tests.support.backend.services import Backend, fast_directory
from tests.support.backend.solo_replica import SoloReplica
from tests.support.web.api_client import api_client


class Cut(SoloReplica):
    """A node that loses its leader when `cut` is set."""

    cut = False

    def status(self):
        status = super().status()
        if not self.cut:
            return status
        fields = {f: getattr(status, f) for f in status.__struct_fields__}
        return type(status)(
            **fields | {"leader": None, "has_quorum": False, "contact_age_seconds": 12.34}
        )

    async def barrier(self, **_options):
        if self.cut:
            raise NoLeader("no majority answers", hint="Wait.")

    async def propose(self, command, **options):
        if self.cut:
            raise NoLeader("no majority answers", hint="Wait.")
        return await super().propose(command, **options)


@pytest.fixture
async def leaderless_api():
    with fast_directory() as path:
        backend = await Backend.open(path, replica=Cut("n1"))
        async with api_client(backend) as api:
            yield api
        await backend.close()


async def test_without_a_leader_reads_are_answered_and_say_how_old_they_are(leaderless_api):
    await leaderless_api.backend.job()
    await leaderless_api.backend.ran()
    leaderless_api.backend.replica.cut = True
    for path in (
        "/api/v1/jobs",
        "/api/v1/jobs/backup",
        "/api/v1/runs",
        "/api/v1/nodes",
        "/api/v1/nodes/n1",
        "/api/v1/cluster",
    ):
        answer = await leaderless_api.ask("GET", path, role="viewer")
        assert answer.status == 200, path
        assert answer.headers["Croncord-Stale"] == "12.3", path
        assert answer.headers["Croncord-Leader"] == ""


async def test_a_token_that_others_may_know_is_not_refused_permanently(leaderless_api):
    outsider = {"Authorization": "Bearer made-a-moment-ago"}
    leaderless_api.backend.replica.cut = True
    answer = await leaderless_api.ask("GET", "/api/v1/jobs", headers=outsider)
    assert (answer.status, answer.headers["Retry-After"]) == (503, "1")
    assert "no known leader" in (await answer.json())["detail"]
    assert (await leaderless_api.ask("GET", "/healthz", headers=outsider)).status == 200
    leaderless_api.backend.replica.cut = False
    assert (await leaderless_api.ask("GET", "/api/v1/jobs", headers=outsider)).status == 401


async def test_without_a_leader_changes_get_503_and_when_to_come_back(leaderless_api):
    leaderless_api.backend.replica.cut = True
    answer = await leaderless_api.ask("POST", "/api/v1/jobs", json={"name": "a", "script": "x"})
    assert answer.status == 503
    assert answer.headers["Retry-After"] == "1"
    body = await answer.json()
    assert (body["title"], body["hint"]) == ("No leader", "Wait.")


async def test_a_node_is_ready_when_it_has_a_leader(leaderless_api):
    ready = await leaderless_api.ask("GET", "/readyz", role=None)
    told = {"ready": True, "reason": "", "cluster": "ok"}
    assert (ready.status, await ready.json()) == (200, told)
    leaderless_api.backend.replica.cut = True
    ready = await leaderless_api.ask("GET", "/readyz", role=None)
    assert ready.status == 503
    told = {"ready": False, "reason": "no known leader", "cluster": "bad"}
    assert await ready.json() == told
    alive = await leaderless_api.ask("GET", "/healthz", role=None)
    assert (alive.status, await alive.json()) == (200, {"status": "ok"})


async def test_the_local_copy_can_be_requested_explicitly(api):
    await api.backend.job()
    answer = await api.ask("GET", "/api/v1/jobs?stale=allow")
    assert answer.headers["Croncord-Stale"] == "0.0"
    assert (await answer.json())["total"] == 1


async def test_every_response_has_security_headers(api):
    for path, role in (("/healthz", None), ("/api/v1/jobs", "viewer"), ("/api/v1/nope", None)):
        headers = (await api.ask("GET", path, role=role)).headers
        assert headers["Content-Security-Policy"].startswith(
            "default-src 'none'; script-src 'self'"
        )
        assert "unsafe" not in headers["Content-Security-Policy"]
        assert headers["X-Content-Type-Options"] == "nosniff"
        assert headers["X-Frame-Options"] == "DENY"
        assert headers["Referrer-Policy"] == "same-origin"
        assert headers["Cross-Origin-Opener-Policy"] == "same-origin"
        assert headers["Cache-Control"] == "no-store"
        assert headers["Server"] == "CronCord"
        assert "Access-Control-Allow-Origin" not in headers


async def test_metrics_count_what_happened(api):
    await api.backend.job('a "quoted" job')
    await api.backend.job("backup")
    await api.backend.ran("backup")
    await api.backend.ran("backup", state="failed")
    await api.backend.run("backup")
    await api.get("/api/v1/jobs")
    answer = await api.ask("GET", "/metrics", role="viewer")
    assert answer.headers["Content-Type"].startswith("text/plain; version=0.0.4")
    lines = (await answer.text()).splitlines()
    for line in (
        "croncord_is_leader 1",
        "croncord_has_leader 1",
        "croncord_jobs 2",
        'croncord_open_runs{state="pending"} 1',
        'croncord_runs_ended_total{state="succeeded"} 1',
        'croncord_runs_ended_total{state="failed"} 1',
        'croncord_runs_ended_total{state="lost"} 0',
        'croncord_node_up{name="n1"} 1',
        'croncord_http_requests_total{route="api",method="GET",status="200"} 1',
        "# TYPE croncord_runs_ended_total counter",
    ):
        assert line in lines, line
    samples = [line for line in lines if not line.startswith("#")]
    assert len(samples) == len({line.rpartition(" ")[0] for line in samples})


async def test_a_node_is_ready_once_the_cluster_has_it_among_its_nodes(api):
    assert (await api.ask("GET", "/readyz", role=None)).status == 200
    del api.backend.replica.state.nodes["n1"]
    ready = await api.ask("GET", "/readyz", role=None)
    assert (ready.status, "has not finished joining the cluster" in await ready.text()) == (
        503,
        True,
    )
