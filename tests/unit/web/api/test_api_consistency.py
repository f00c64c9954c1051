"""Writes that race with other writes or with the loss of the leader."""

import pytest

from croncord.errors import NoLeader

JOB = "/api/v1/jobs/backup"
CREATE = {"headers": {"If-None-Match": "*"}, "json": {"script": "true"}}


def before_next_proposal(api, action):
    replica, propose = api.backend.replica, api.backend.replica.propose

    async def delayed(command, **options):
        replica.propose = propose
        await action()
        return await propose(command, **options)

    replica.propose = delayed


async def lose_leader(api):
    async def barrier(**_options):
        raise NoLeader("no quorum")

    api.backend.replica.barrier = barrier


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("PATCH", "", {"json": {"owner": "ada"}}),
        ("PUT", "/script", {"data": b"date"}),
        ("POST", "/versions/1/restore", {}),
    ],
)
async def test_edit_of_an_older_copy_does_not_replace_the_required_version(api, method, path, body):
    await api.backend.job()
    before_next_proposal(api, lambda: api.ask("PATCH", JOB, json={"paused": True}))
    answer = await api.ask(method, JOB + path, headers={"If-Match": '"2"'}, **body)
    assert answer.status == 412


@pytest.mark.parametrize("method", ["PUT", "PATCH", "DELETE"])
async def test_write_without_a_leader_is_not_judged_by_the_local_copy(api, method):
    await lose_leader(api)
    answer = await api.ask(method, JOB, headers={"If-Match": '"1"'}, json={"script": "true"})
    assert answer.status == 503


async def test_committed_write_succeeds_if_the_leader_is_lost_before_the_response(api):
    before_next_proposal(api, lambda: lose_leader(api))
    answer = await api.ask("PUT", "/api/v1/nodes/n1/log-level", json={"level": "debug"})
    assert answer.status == 200


async def test_loser_of_two_creations_gets_412(api):
    before_next_proposal(api, api.backend.job)
    assert (await api.ask("PUT", JOB, **CREATE)).status == 412


async def test_creation_does_not_reuse_the_id_of_a_job_that_was_just_deleted(api):
    old = await api.backend.job()
    before_next_proposal(api, lambda: api.ask("DELETE", JOB))
    answer = await api.ask("PUT", JOB, **CREATE)
    assert answer.status == 201
    assert (await answer.json())["id"] != old.id
