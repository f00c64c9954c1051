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

    api.backend.replica.barrier, api.backend.replica.own_term = barrier, lambda: 0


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


async def test_edit_on_a_lagging_node_keeps_the_latest_values_of_other_fields(api):
    await api.backend.job()
    replica, barrier = api.backend.replica, api.backend.replica.barrier

    async def catch_up(**options):
        replica.barrier = barrier
        await api.ask("PATCH", JOB, json={"description": "newer"})
        await barrier(**options)

    replica.barrier, replica.own_term = catch_up, lambda: 0
    assert (await api.ask("PATCH", JOB, json={"owner": "ada"})).status == 200
    spec = replica.state.job_named("backup").spec
    assert (spec.description, spec.owner) == ("newer", "ada")


async def test_edit_that_races_with_another_does_not_undo_it(api):
    await api.backend.job()
    before_next_proposal(api, lambda: api.ask("PATCH", JOB, json={"description": "newer"}))
    assert (await api.ask("PATCH", JOB, json={"owner": "ada"})).status == 412
    assert api.backend.replica.state.job_named("backup").spec.description == "newer"


@pytest.mark.parametrize("method", ["PUT", "PATCH", "DELETE"])
async def test_write_without_a_leader_is_not_judged_by_the_local_copy(api, method):
    await lose_leader(api)
    answer = await api.ask(method, JOB, headers={"If-Match": '"1"'}, json={"script": "true"})
    assert answer.status == 503


@pytest.mark.parametrize("method", ["PUT", "PATCH", "DELETE"])
async def test_write_without_a_leader_has_no_effect(api, method):
    await api.backend.job()
    before = api.backend.replica.state.digest()
    await lose_leader(api)
    answer = await api.ask(method, JOB, json={"script": "date"})
    assert (answer.status, api.backend.replica.state.digest()) == (503, before)


async def test_post_that_is_judged_by_the_local_copy_is_marked_as_stale(api):
    await lose_leader(api)
    answer = await api.ask("POST", f"{JOB}/run")
    assert (answer.status, "Croncord-Stale" in answer.headers) == (404, True)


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
