"""Explanations, warnings and `doctor` checks for nodes that lack a capability."""

import pytest
from msgspec.structs import replace

from croncord.domain.auth.credentials import Grant
from croncord.domain.model import Container
from croncord.errors import Invalid
from croncord.operations import ReadInput
from croncord.operations.jobs import JobFields, JobQuery
from croncord.service.auth.rbac import Caller
from croncord.service.cluster.job_checks import JobChecksService
from croncord.state.cluster.nodes import PutNode
from croncord.state.secrets import PutSecret
from tests.support.backend.services import ADMIN
from tests.support.builders import at, secret
from tests.support.state.why_cluster import WhyCluster

TEAM = Caller(
    "user:tina", "viewer", "", grants=(Grant(role="operator", tags=("a",), run_as=("*",)),)
)
IMAGE = {"image": "busybox"}
MISSING = "n2 is missing the setting container_runtime"


async def enable_containers(backend, name):
    node = replace(backend.replica.state.nodes[name], capabilities=("containers",))
    await backend.do(PutNode(at=backend.clock.now(), node=node))


async def doctor(backend, caller=ADMIN):
    checks = (await backend.services.get(JobChecksService).checks(caller, ReadInput())).items
    assert all(it.verdict == "warning" and it.advice for it in checks)
    return [it.message for it in checks]


async def test_why_names_the_node_the_setting_and_the_next_step():
    cluster = WhyCluster("n2")
    cluster.add_job(container=Container(**IMAGE))
    cluster.run_until(at(61))
    job, run = (step.text for step in (await cluster.why()).now)
    assert all(MISSING in it and "restart that node" in it for it in (job, run))


async def test_a_request_for_a_node_without_the_setting_is_rejected(backend):
    await backend.job(container=IMAGE)
    with pytest.raises(Invalid, match=MISSING):
        await backend.run(node="n2")


async def test_an_every_node_job_warns_about_the_nodes_that_it_leaves_out(backend):
    await enable_containers(backend, "n1")
    await backend.job("each", container=IMAGE, target={"every_node": True})
    await backend.job("any", container=IMAGE)
    (warning,) = (await backend.services.jobs.checks.warnings(ADMIN, JobQuery(job="each"))).warnings
    assert MISSING in warning
    assert await doctor(backend) == [f"each: does not run on every node, because {MISSING}"]
    await enable_containers(backend, "n2")
    assert await doctor(backend) == []


async def test_a_preview_reveals_no_reference_and_no_secret_of_another_team(backend):
    async def preview():
        job = {"name": "job", "script": "true", "tags": ["a"], "secrets": ["DB"]}
        report = await backend.services.jobs.checks.validate(TEAM, JobFields(body=job))
        return replace(report, ticks=None)

    without_secret, now = await preview(), backend.clock.now()
    await backend.do(PutSecret(at=now, secret=secret("DB", "vault:kv/payroll#key", ("b",))))
    assert await preview() == without_secret
    await backend.do(PutSecret(at=now, secret=secret("DB", "vault:kv/payroll#key", ("a",))))
    assert "vault_address" in (await preview()).placement
    assert "payroll" not in repr(await preview())


async def test_doctor_groups_the_visible_unpaused_jobs_without_a_node(backend):
    await backend.job("ours", container=IMAGE, tags=["a"])
    await backend.job("theirs", container=IMAGE)
    await backend.job("paused", container=IMAGE, paused=True)
    await backend.job("gpu", target={"labels": {"gpu": "yes"}})
    assert [it.partition(":")[0] for it in await doctor(backend)] == ["ours, theirs", "gpu"]
    assert [it.partition(":")[0] for it in await doctor(backend, TEAM)] == ["ours"]


@pytest.mark.parametrize(
    ("script", "has_advice"),
    [
        ("docker run --rm report", True),
        ("#!/bin/sh\ncd /srv && sudo /usr/bin/podman container run \\\n report", True),
        ("# docker run report\ntrue", False),
        ("docker system prune; ./no-docker run now", False),
    ],
)
async def test_doctor_advises_against_starting_containers_in_scripts(backend, script, has_advice):
    await backend.job(script=script)
    assert bool(await doctor(backend)) == has_advice


async def test_doctor_names_each_visible_active_job_whose_pipe_hides_a_failure(backend):
    for name in "abcde":
        await backend.job(name, script="#!/bin/sh\npg_dump shop | gzip >shop.gz", tags=[name])
    await backend.job("paused", script="#!/bin/sh\npg_dump shop | gzip >shop.gz", paused=True)
    assert [it.partition(":")[0] for it in await doctor(backend)] == ["a, b, c, d, e"]
    assert [it.partition(":")[0] for it in await doctor(backend, TEAM)] == ["a"]
