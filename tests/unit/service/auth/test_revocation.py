"""A right ends with its reason: sessions, links and requests under way are looked at again."""

import pytest

from croncord.errors import Conflict, Forbidden, NotFound, Unauthenticated
from croncord.features.saved_views.operations import ViewBody, ViewDefinition
from croncord.operations import Input
from croncord.operations.auth import TokenRef, UserRef, UserUpdate
from croncord.operations.jobs import JobsQuery
from croncord.service.auth.authentication import AccessService
from croncord.service.state_client import StateClient, caller_check
from croncord.state.cluster.settings import PauseCluster
from tests.support.backend.services import ADMIN, ADMIN_TOKEN, PASSWORD
from tests.support.manual_clock import ManualClock

HERE = "127.0.0.1"


async def test_a_session_of_the_node_s_own_token_ends_when_the_file_is_replaced(backend):
    access = backend.services.access
    _, cookie = await access.sign_in_token(ADMIN_TOKEN, HERE)
    assert access.session(cookie, HERE).may("admin")
    replaced = AccessService(
        access._state_client,
        backend.services.users,
        backend.services.audit_events,
        "0" * 64,
        policy=access._policy,
    )
    assert replaced.session(cookie, HERE) is None


async def test_a_link_signs_in_as_its_creator_and_ends_with_that_user(backend):
    access, users = backend.services.access, backend.services.users
    await backend.add_user("ada", "admin")
    ada, _ = await access.sign_in("ada", PASSWORD, HERE)
    used, unused = await access.make_link(ada, "signin"), await access.make_link(ada, "signin")
    caller, cookie = await access.use_link(used, HERE)
    assert (caller.name, caller.role) == ("user:ada", "admin")
    assert access.session(cookie, HERE) == caller
    setup = await access.make_link(ada, "setup")
    await backend.add_user("zoe", "admin")
    await users.remove_user(ADMIN, UserRef(name="ada"))
    assert access.session(cookie, HERE) is None
    with pytest.raises(NotFound, match="no longer has admin access"):
        await access.use_link(unused, HERE)
    with pytest.raises(NotFound, match="no longer has admin access"):
        await access.set_up(setup, "eve", PASSWORD, HERE)
    assert set(backend.replica.state.users) == {"zoe"}


@pytest.mark.heavy
async def test_an_admin_ends_all_sessions_and_links_at_once(backend):
    access, users = backend.services.access, backend.services.users
    await backend.add_user("eve", "viewer")
    admin, of_file = await access.sign_in_token(ADMIN_TOKEN, HERE)
    eve, of_eve = await access.sign_in("eve", PASSWORD, HERE)
    links = [await access.make_link(maker, "setup") for maker in (admin, None)]
    with pytest.raises(Forbidden):
        await users.end_all_sessions(eve, Input())
    await users.end_all_sessions(admin, Input())
    assert [access.session(cookie, HERE) for cookie in (of_file, of_eve)] == [None, None]
    with pytest.raises(Unauthenticated, match="no longer valid"):
        access.confirm(eve)
    for link in links:
        with pytest.raises(NotFound):
            await access.set_up(link, "zoe", PASSWORD, HERE)
    _, again = await access.sign_in("eve", PASSWORD, HERE)
    assert access.session(again, HERE).name == "user:eve"


async def lowered(backend, _token):
    await backend.services.users.change_user(ADMIN, UserUpdate(name="eve", body={"role": "viewer"}))


async def removed(backend, _token):
    await backend.services.users.remove_user(ADMIN, UserRef(name="eve"))


async def signed_out(backend, _token):
    await backend.services.users.end_sessions(ADMIN, UserRef(name="eve"))


async def revoked(backend, token):
    await backend.services.users.revoke_token(ADMIN, TokenRef(id=token.id))


async def rotated(backend, token):
    await backend.services.users.rotate_token(ADMIN, TokenRef(id=token.id))


@pytest.mark.parametrize(
    ("by", "ends", "error"),
    [
        ("password", lowered, Conflict),
        ("password", removed, Unauthenticated),
        ("password", signed_out, Unauthenticated),
        ("token", revoked, Unauthenticated),
        ("token", rotated, Unauthenticated),
    ],
)
async def test_a_request_under_way_is_refused_once_its_reason_has_ended(backend, by, ends, error):
    access = backend.services.access
    await backend.add_user("eve", "operator")
    token = await backend.services.users.create_token(ADMIN, {"name": "t", "role": "operator"})
    if by == "password":
        caller, _ = await access.sign_in("eve", PASSWORD, HERE)
    else:
        caller = await access.authenticate_token(token.token, HERE)
    job = {"name": "late", "script": "true\n"}
    await ends(backend, token)
    before = backend.replica.state.digest()
    message = "permissions changed" if error is Conflict else "no longer valid"
    set_back = caller_check.set(lambda: access.confirm(caller))
    try:
        for ask in (
            backend.services.jobs.create(caller, job),
            backend.services.jobs.list(caller, JobsQuery()),
        ):
            with pytest.raises(error, match=message):
                await ask
    finally:
        caller_check.reset(set_back)
    assert backend.replica.state.digest() == before


async def test_tokens_of_one_name_are_distinguished_and_leave_nothing_to_the_next(backend):
    users, access = backend.services.users, backend.services.access
    made = [await users.create_token(ADMIN, {"name": name}) for name in ("ci", "ci", "admin")]
    assert [token.name for token in made] == ["ci", "ci (2)", "admin (2)"]
    first = await access.authenticate_token(made[0].token, HERE)
    await backend.views.put(
        first, ViewDefinition(listing="jobs", view="mine", body=ViewBody(query="state=failed"))
    )
    await users.revoke_token(ADMIN, TokenRef(id=made[0].id))
    again = await users.create_token(ADMIN, {"name": "ci"})
    assert again.name == "ci"
    heir = await access.authenticate_token(again.token, HERE)
    assert backend.replica.state.views.get(heir.name) is None


async def test_a_change_waits_to_be_up_to_date_unless_its_request_has_just_read(
    backend, monkeypatch
):
    waits, barrier = [], backend.replica.barrier

    async def counted(**arguments):
        waits.append(arguments)
        await barrier(**arguments)

    monkeypatch.setattr(backend.replica, "barrier", counted)
    clock = ManualClock(backend.clock.now())
    client = StateClient(backend.replica, clock)

    async def change(pause_seconds=0.0, *, is_read=True):
        waits.clear()
        set_back = caller_check.set(lambda: None)
        try:
            if is_read:
                await client.read()
            clock.step(pause_seconds)
            await client.propose(lambda at: PauseCluster(at=at, by="eve", paused=True))
        finally:
            caller_check.reset(set_back)
        return len(waits)

    assert await change() == 1
    assert await change(60) == 2, "it stood still in between"
    assert await change(is_read=False) == 1, "another request's reading says nothing of this one"
