"""A leader starts runs from its own copy; when it turns out that it led no more, it looks again."""

import pytest

from croncord.errors import LeaderChanged, NotFound
from croncord.service.idempotency import RepeatableRequest, repeatable
from croncord.state.runs.manual import TriggerRun
from tests.support.backend.services import ADMIN, OPERATOR


@pytest.fixture
async def proposals(backend):
    """What is proposed as the leader of a term; the first one is found to be too late."""
    await backend.job("load", schedule="@manual")
    replica, seen = backend.replica, []
    agreed = replica.propose

    async def propose(command, *, own_term=0, **options):
        if isinstance(command, TriggerRun):
            seen.append((own_term, options["request_id"]))
            if len(seen) == 1:
                await backend.meanwhile()
                raise LeaderChanged("another node leads")
        return await agreed(command, own_term=own_term, **options)

    replica.propose = propose
    return seen


async def test_a_run_is_requested_again_once(backend, proposals):
    backend.meanwhile = backend.replica.barrier
    repeatable.set(RepeatableRequest("somebody's key"))
    run = await backend.services.jobs.run(OPERATOR, "load")
    assert list(backend.replica.state.open_runs) == [run.id]
    # Under one id, so that who repeats the request gets the same run.
    same_id = backend.replica.applied_variant(RepeatableRequest("somebody's key").next_id())
    assert same_id is not None
    assert proposals == [(backend.replica.own_term(), same_id)] * 2


async def test_what_changed_meanwhile_counts(backend, proposals):
    backend.meanwhile = lambda: backend.services.jobs.delete(ADMIN, "load")
    with pytest.raises(NotFound):
        await backend.services.jobs.run(OPERATOR, "load")
    assert len(proposals) == 1


async def test_later_changes_are_not_bound_to_that_term(backend):
    seen, agreed = [], backend.replica.propose

    async def propose(command, *, own_term=0, **options):
        seen.append(own_term)
        return await agreed(command, own_term=own_term, **options)

    backend.replica.propose = propose
    with pytest.raises(NotFound):
        await backend.services.jobs.run(OPERATOR, "absent")
    await backend.job("load", schedule="@manual")
    await backend.services.jobs.run(OPERATOR, "load")
    await backend.services.jobs.pause(ADMIN, "load")
    assert seen == [0, backend.replica.own_term(), 0]
