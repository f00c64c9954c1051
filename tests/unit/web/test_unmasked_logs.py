"""A log that was stored with its credentials is masked for callers who cannot edit the job."""

import re

import pytest

from croncord.domain.feature_level import LEVEL, OLDEST_LEVEL
from croncord.state.cluster.feature_level import RaiseLevel
from tests.support.backend.services import ADMIN, STDERR

pytestmark = pytest.mark.heavy

PASSWORD = "Zq7hunter2Wx"
SHOWN = "a ********warning\n**** b\nAPI_TOKEN=*********\n"
EVENTS = {"Accept": "text/event-stream"}


async def printed(backend):
    run_id = (await backend.run()).id
    await backend.launch(run_id)
    await backend.write(run_id, b"a Zq7hunte")
    await backend.write(run_id, b"warning\n", stream=STDERR)
    await backend.write(run_id, b"r2Wx b\nAPI_TOKEN=From7File\n")
    await backend.finish(run_id, "failed", error=f"denied: {PASSWORD}")
    return f"/api/v1/runs/{run_id}"


@pytest.fixture
async def old_run(api):
    backend = api.backend
    state = backend.replica.state
    state.level = OLDEST_LEVEL
    await backend.job(environment={"PGPASSWORD": PASSWORD})
    path = await printed(backend)
    await backend.do(RaiseLevel(at=backend.clock.now(), term=state.term, level=LEVEL))
    assert state.level == LEVEL
    return path


async def read(api, path, role="viewer", **options):
    return await (await api.ask("GET", path, role=role, **options)).text()


async def test_a_viewer_reads_stars_and_an_editor_the_stored_log(api, old_run):
    assert await read(api, f"{old_run}/log") == SHOWN
    assert await read(api, f"{old_run}/log?tail=2") == "**** b\nAPI_TOKEN=*********\n"
    assert await read(api, f"{old_run}/log?stream=stdout&offset=8&limit=6") == "******"
    assert PASSWORD in await read(api, f"{old_run}/log?stream=stdout", "operator")


async def test_resuming_inside_a_credential_shows_none_of_it(api, old_run):
    offsets = re.findall(r"id: (\d+)", await read(api, f"{old_run}/log", headers=EVENTS))
    rest = await read(api, f"{old_run}/log", headers=EVENTS | {"Last-Event-ID": offsets[1]})
    assert '"text":"**** b' in rest
    assert "warning" not in rest


@pytest.mark.parametrize("query", ["q=hunte", "q=r2.x&regex=true", "q=from7&ignore_case=true"])
async def test_a_viewer_cannot_search_for_a_credential(api, old_run, query):
    for where in ("", f"&run={old_run.rpartition('/')[2]}"):
        assert '"items":[]' in await read(api, f"/api/v1/logs/search?{query}{where}")
        assert '"items":[]' not in await read(
            api, f"/api/v1/logs/search?{query}{where}", "operator"
        )


async def test_a_viewer_gets_no_digest_to_guess_with(api, old_run):
    log = (await (await api.ask("GET", old_run, role="viewer")).json())["log"]
    assert (log["sha256"], log["copies"]) == ("***", ["n1"])


async def test_all_is_withheld_once_the_job_version_is_gone(api, old_run):
    await api.backend.services.jobs.patch(ADMIN, "backup", {"environment": None})
    for number in range(25):
        await api.backend.services.jobs.patch(ADMIN, "backup", {"script": f"echo {number}"})
    assert {*await read(api, f"{old_run}/log")} == {"*", "\n"}
    assert PASSWORD not in await read(api, old_run)


async def test_a_later_log_is_served_as_stored_unless_its_job_has_too_many(api, old_run):
    assert "From7File" in await read(api, f"{await printed(api.backend)}/log")
    script = "".join(f"mysql -pZq7x{it}Wk;" for it in range(251))
    await api.backend.services.jobs.patch(ADMIN, "backup", {"script": script})
    assert {*await read(api, f"{await printed(api.backend)}/log")} == {"*", "\n"}
