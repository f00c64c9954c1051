"""A team cannot leave its grants through the container fields."""

import pytest
from msgspec.structs import replace

from croncord.domain.auth.credentials import Grant
from croncord.domain.jobs.eligibility import may_run
from croncord.errors import Forbidden, Invalid
from croncord.operations.jobs import JobFields
from croncord.service.auth.rbac import Caller
from croncord.state.cluster.nodes import PutNode
from tests.support.backend.services import ADMIN

TEAM = Caller(
    "user:tina", "viewer", "", grants=(Grant(role="operator", tags=("a",), run_as=("deploy",)),)
)
OFFERED = ("containers", "container-volume:own@a", "container-volume:other@b")


@pytest.fixture
async def jobs(backend):
    node = replace(backend.replica.state.nodes["n1"], capabilities=OFFERED)
    await backend.do(PutNode(at=backend.clock.now(), node=node))
    await backend.job("own", tags=["a"], user="deploy", container="busybox")
    await backend.job("shared", tags=["a", "b"], user="deploy", container="busybox")
    return backend.services.jobs


def mounting(name):
    return {"container": {"volumes": [f"{name}:/data"]}}


async def test_team_cannot_choose_the_user_of_the_image(jobs):
    with pytest.raises(Forbidden, match="must run as deploy"):
        await jobs.patch(TEAM, "own", {"container": {"user": "0"}})


async def test_adding_the_tag_of_another_team_does_not_open_its_volume(jobs, backend):
    state = backend.replica.state
    for name, is_allowed in (("own", True), ("other", False)):
        await jobs.patch(TEAM, "own", {"tags": ["a", "b"]} | mounting(name))
        assert may_run(state.job_named("own"), state.nodes["n1"], {}) is is_allowed


async def test_team_adds_only_its_own_volumes_to_a_shared_job(jobs):
    for name in ("other", "unknown"):
        with pytest.raises(Invalid, match="not for your tags"):
            await jobs.patch(TEAM, "shared", mounting(name))
    await jobs.patch(TEAM, "shared", mounting("own"))
    await jobs.patch(ADMIN, "shared", mounting("other"))
    await jobs.patch(TEAM, "shared", {"owner": "tina"})


async def test_script_is_not_removed_unnoticed(jobs):
    with pytest.raises(Invalid, match="omit the script"):
        await jobs.set_script(ADMIN, "own", b"")
    misplaced = {"name": "own", "container": "busybox", "environment": {"script": "true"}}
    report = await jobs.checks.validate(ADMIN, JobFields(body=misplaced))
    assert "`script` is inside [environment]" in " ".join(report.warnings)
