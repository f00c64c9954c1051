"""Writes that race with other writes or with the loss of the leader."""

import pytest

from croncord.errors import NoLeader

JOB = "/api/v1/jobs/backup"
CREATE = {"headers": {"If-None-Match": "*"}, "json": {"script": "true"}}


def before_next_proposal(door, action):
    replica, propose = door.office.replica, door.office.replica.propose

    async def delayed(command, **options):
        replica.propose = propose
        await action()
        return await propose(command, **options)

    replica.propose = delayed


async def lose_leader(door):
    async def barrier(**_options):
        raise NoLeader("no quorum")

    door.office.replica.barrier = barrier


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("PATCH", "", {"json": {"owner": "ada"}}),
        ("PUT", "/script", {"data": b"date"}),
        ("POST", "/versions/1/restore", {}),
    ],
)
async def test_edit_of_an_older_copy_does_not_replace_the_required_version(
    door, method, path, body
):
    await door.office.job()
    before_next_proposal(door, lambda: door.ask("PATCH", JOB, json={"paused": True}))
    answer = await door.ask(method, JOB + path, headers={"If-Match": '"2"'}, **body)
    assert answer.status == 412


@pytest.mark.parametrize("method", ["PUT", "PATCH", "DELETE"])
async def test_write_without_a_leader_is_not_judged_by_the_local_copy(door, method):
    await lose_leader(door)
    answer = await door.ask(method, JOB, headers={"If-Match": '"1"'}, json={"script": "true"})
    assert answer.status == 503


async def test_committed_write_succeeds_if_the_leader_is_lost_before_the_response(door):
    before_next_proposal(door, lambda: lose_leader(door))
    answer = await door.ask("PUT", "/api/v1/nodes/n1/log-level", json={"level": "debug"})
    assert answer.status == 200


async def test_loser_of_two_creations_gets_412(door):
    before_next_proposal(door, door.office.job)
    assert (await door.ask("PUT", JOB, **CREATE)).status == 412


async def test_creation_does_not_reuse_the_id_of_a_job_that_was_just_deleted(door):
    old = await door.office.job()
    before_next_proposal(door, lambda: door.ask("DELETE", JOB))
    answer = await door.ask("PUT", JOB, **CREATE)
    assert answer.status == 201
    assert (await answer.json())["id"] != old.id
