"""Who comes in, and how."""

from datetime import UTC, datetime, timedelta

import msgspec
import pytest

from croncord.clock import SystemClock
from croncord.config.security_policy import SecurityPolicy
from croncord.errors import Conflict, Forbidden, Invalid, NotFound, NotReady, Unauthenticated
from croncord.operations.auth import Creation, PageQuery, TokenRef, UserRef, UserUpdate
from croncord.service.auth.authentication import AccessService
from croncord.service.auth.rbac import Caller
from croncord.service.auth.sessions import SESSION_SECONDS
from croncord.service.auth.throttle import Throttled
from croncord.service.auth.users import UserService
from croncord.service.auth.visibility import sees_all
from croncord.service.state_client import StateClient
from croncord.state.auth import sessions
from tests.support.backend.services import (
    ADMIN,
    ADMIN_TOKEN,
    OPERATOR,
    PASSWORD,
    VIEWER,
    Backend,
    fast_directory,
)
from tests.support.backend.solo_replica import SoloReplica
from tests.support.manual_clock import ManualClock

pytestmark = pytest.mark.heavy

HERE = "127.0.0.1"


@pytest.fixture
async def timed():
    clock = ManualClock(datetime(2026, 11, 24, 12, tzinfo=UTC))
    with fast_directory() as path:
        backend = await Backend.open(path, clock=clock)
        yield backend
        await backend.close()


async def test_the_admin_token_of_the_node_opens_everything(backend):
    caller = await backend.services.access.authenticate_token(ADMIN_TOKEN, HERE)
    assert (caller.name, caller.role, caller.address) == ("token:admin", "admin", HERE)


@pytest.mark.parametrize("token", ["", "x", ADMIN_TOKEN + "x", ADMIN_TOKEN[:-1], "\udcff", "é"])
async def test_an_unknown_token_opens_nothing(backend, token):
    with pytest.raises(Unauthenticated):
        await backend.services.access.authenticate_token(token, HERE)


async def test_a_token_is_shown_once_and_kept_as_a_digest(backend):
    access, users = backend.services.access, backend.services.users
    made = await users.create_token(ADMIN, {"name": "deploy", "role": "operator"})
    caller = await access.authenticate_token(made.token, HERE)
    assert (caller.name, caller.role) == ("token:deploy", "operator")
    (listed,) = (await users.list_tokens(ADMIN, PageQuery())).items
    assert "token" not in msgspec.to_builtins(listed)
    assert made.token not in str(backend.replica.state.tokens.copy_entries())
    await users.revoke_token(ADMIN, TokenRef(id=made.id))
    with pytest.raises(Unauthenticated):
        await access.authenticate_token(made.token, HERE)
    with pytest.raises(NotFound):
        await users.revoke_token(ADMIN, TokenRef(id=made.id))


async def test_a_token_ends_when_it_was_said_to(timed):
    access, users = timed.services.access, timed.services.users
    ends = (timed.clock.now() + timedelta(hours=1)).isoformat()
    made = await users.create_token(ADMIN, {"name": "deploy", "expires_at": ends})
    await access.authenticate_token(made.token, HERE)
    await timed.clock.advance(3600)
    with pytest.raises(Unauthenticated, match="expired"):
        await access.authenticate_token(made.token, HERE)
    with pytest.raises(Invalid, match="expires_at: must be in the future"):
        await users.create_token(ADMIN, {"name": "old", "expires_at": ends})


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({}, "name"),
        ({"name": ""}, "name"),
        ({"name": "a", "role": "god"}, "role"),
        ({"name": "a", "roles": "admin"}, "roles"),
        ({"name": "a", "expires_at": "later"}, "expires_at"),
    ],
)
async def test_a_wrong_token_is_refused_with_the_field(backend, fields, field):
    with pytest.raises(Invalid) as caught:
        await backend.services.users.create_token(ADMIN, fields)
    assert [e.field for e in caught.value.errors] == [field]


async def test_only_admins_see_and_change_users(backend):
    access, users = backend.services.access, backend.services.users
    for caller in (VIEWER, OPERATOR):
        for ask in (
            users.list_users(caller, PageQuery()),
            users.create_user(caller, Creation(body={"name": "a", "password": PASSWORD})),
            users.remove_user(caller, UserRef(name="a")),
            access.make_link(caller, "setup"),
        ):
            with pytest.raises(Forbidden):
                await ask


async def test_a_password_opens_a_session_that_names_its_user(backend):
    await backend.add_user("eve", "viewer")
    caller, cookie = await backend.services.access.sign_in("eve", PASSWORD, HERE)
    again = backend.services.access.session(cookie, "10.0.0.9")
    assert (again.name, again.role, again.csrf) == ("user:eve", "viewer", caller.csrf)
    assert len(again.csrf) > 20
    assert again.csrf not in cookie


async def test_two_sessions_have_different_csrf_tokens(backend):
    await backend.add_user("eve")
    first, _ = await backend.services.access.sign_in("eve", PASSWORD, HERE)
    second, _ = await backend.services.access.sign_in("eve", PASSWORD, HERE)
    assert first.csrf != second.csrf


@pytest.mark.parametrize("change", [lambda c: c[:-1], lambda c: "1." + c, lambda c: c[2:]])
async def test_a_cookie_that_was_tampered_with_is_no_session(backend, change):
    await backend.add_user("eve")
    _, cookie = await backend.services.access.sign_in("eve", PASSWORD, HERE)
    assert backend.services.access.session(change(cookie), HERE) is None


@pytest.mark.parametrize("cookie", ["", ".", "1.", "1..", "1.e30.", "é", "1.\udcff.x", "1." * 9999])
async def test_garbage_is_no_session(backend, cookie):
    assert backend.services.access.session(cookie, HERE) is None


async def test_a_session_ends_with_its_time(timed):
    await timed.add_user("eve")
    _, cookie = await timed.services.access.sign_in("eve", PASSWORD, HERE)
    await timed.clock.advance(SESSION_SECONDS - 1)
    assert timed.services.access.session(cookie, HERE)
    await timed.clock.advance(1)
    assert timed.services.access.session(cookie, HERE) is None


async def test_a_session_of_a_clock_that_was_ahead_is_not_good_for_days(timed):
    await timed.add_user("eve")
    timed.clock.step(2 * 86400)
    _, cookie = await timed.services.access.sign_in("eve", PASSWORD, HERE)
    assert timed.services.access.session(cookie, HERE)
    timed.clock.step(-2 * 86400)
    assert timed.services.access.session(cookie, HERE) is None


async def test_a_session_follows_its_user(backend):
    await backend.add_user("ada", "admin")
    await backend.add_user("eve", "admin")
    _, cookie = await backend.services.access.sign_in("eve", PASSWORD, HERE)
    await backend.add_user("eve", "viewer", "another password")
    assert backend.services.access.session(cookie, HERE) is None, "the password was changed"
    _, cookie = await backend.services.access.sign_in("eve", "another password", HERE)
    assert backend.services.access.session(cookie, HERE).role == "viewer"
    await backend.services.users.remove_user(ADMIN, UserRef(name="eve"))
    assert backend.services.access.session(cookie, HERE) is None, "the user was removed"


async def test_wrong_names_and_wrong_passwords_get_the_same_error(backend):
    await backend.add_user("eve")
    for name, password in (("eve", "wrong"), ("nobody", PASSWORD), ("", ""), ("\udcff", "\udcff")):
        with pytest.raises(Unauthenticated, match="incorrect username or password"):
            await backend.services.access.sign_in(name, password, f"the place of {name!r}")


async def test_guessing_is_slowed_down_and_the_wait_is_reported(timed):
    await timed.add_user("eve")
    access = timed.services.access
    known = access.known_browser_cookie("eve")
    for browser, free in (("", 50), (known, 5)):
        for _ in range(free):
            with pytest.raises(Unauthenticated):
                await access.sign_in("eve", "wrong", HERE, browser)
        with pytest.raises(Throttled) as caught:
            await access.sign_in("eve", PASSWORD, HERE, browser)
        assert caught.value.retry_after_seconds == 1
        assert "Wait 1 seconds" in caught.value.hint
    await timed.clock.advance(1)
    await access.sign_in("eve", PASSWORD, HERE)


async def test_guessing_does_not_lock_out_a_user_who_knows_the_password(timed):
    access = timed.services.access
    for name in ("eve", "bob"):
        await timed.add_user(name)
    known = access.known_browser_cookie("eve")
    for _ in range(30):
        with pytest.raises(Unauthenticated):
            await access.sign_in("eve", "wrong", HERE)
    await access.sign_in("eve", PASSWORD, HERE)
    for _ in range(50):
        with pytest.raises(Unauthenticated):
            await access.sign_in("eve", "wrong", HERE)
    await access.sign_in("bob", PASSWORD, HERE)
    await access.sign_in("eve", PASSWORD, "10.0.0.9")
    await access.sign_in("eve", PASSWORD, HERE, known)


async def test_a_setup_link_makes_one_admin_and_signs_in(backend):
    access, users = backend.services.access, backend.services.users
    secret = await access.make_link(None, "setup")
    assert access.link_purpose(secret) == "setup"
    for name, password, field in (("ada", "short", "password"), ("a/b", PASSWORD, "name")):
        with pytest.raises(Invalid) as caught:
            await access.set_up(secret, name, password, HERE)
        assert [e.field for e in caught.value.errors] == [field]
    caller, cookie = await access.set_up(secret, "ada", PASSWORD, HERE)
    assert (caller.name, caller.role) == ("user:ada", "admin")
    assert access.session(cookie, HERE) == caller
    with pytest.raises(NotFound, match="already used"):
        await access.set_up(secret, "bob", PASSWORD, HERE)
    assert [user.name for user in (await users.list_users(ADMIN, PageQuery())).items] == ["ada"]


async def test_a_taken_name_does_not_use_the_link_up(backend):
    await backend.add_user("ada")
    secret = await backend.services.access.make_link(None, "setup")
    with pytest.raises(Conflict):
        await backend.services.access.set_up(secret, "ada", PASSWORD, HERE)
    assert backend.services.access.link_purpose(secret) == "setup"


async def test_a_signin_link_opens_one_session(backend):
    access = backend.services.access
    secret = await access.make_link(await access.authenticate_token(ADMIN_TOKEN, HERE), "signin")
    caller, cookie = await access.use_link(secret, HERE)
    assert (caller.name, caller.role) == ("token:admin", "admin")
    assert access.session(cookie, HERE) == caller
    with pytest.raises(NotFound):
        await access.use_link(secret, HERE)


async def test_a_link_is_good_for_its_purpose_only(backend):
    access = backend.services.access
    setup = await access.make_link(None, "setup")
    with pytest.raises(NotFound, match="the wrong kind of link"):
        await access.use_link(setup, HERE)
    signin = await access.make_link(None, "signin")
    with pytest.raises(NotFound, match="the wrong kind of link"):
        await access.set_up(signin, "ada", PASSWORD, HERE)


async def test_a_link_expires(timed):
    secret = await timed.services.access.make_link(None, "signin")
    await timed.clock.advance(15 * 60)
    with pytest.raises(NotFound):
        timed.services.access.link_purpose(secret)
    with pytest.raises(NotFound):
        await timed.services.access.use_link(secret, HERE)


async def test_nothing_is_signed_before_the_cluster_has_its_key(backend):
    await backend.add_user("eve")
    backend.replica.state.session_key = b""
    with pytest.raises(NotReady):
        await backend.services.access.sign_in("eve", PASSWORD, HERE)
    assert backend.services.access.session("1.e30.x", HERE) is None


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({"password": PASSWORD}, "name"),
        ({"name": "a"}, "password"),
        ({"name": "a", "password": "short"}, "password"),
        ({"name": "a", "password": "x" * 1025}, "password"),
        ({"name": "a", "password": PASSWORD, "role": "god"}, "role"),
        ({"name": "a\u202e", "password": PASSWORD}, "name"),
    ],
)
async def test_a_wrong_user_is_refused_with_the_field(backend, fields, field):
    with pytest.raises(Invalid) as caught:
        await backend.services.users.create_user(ADMIN, Creation(body=fields))
    assert [e.field for e in caught.value.errors] == [field]


async def test_users_are_created_once_and_their_passwords_never_shown(backend):
    access, users = backend.services.access, backend.services.users
    made = await users.create_user(
        ADMIN, Creation(body={"name": "zoe", "password": PASSWORD, "role": "viewer"})
    )
    assert set(msgspec.to_builtins(made)) == {"name", "role", "grants", "created_at", "provider"}
    with pytest.raises(Conflict):
        await users.create_user(ADMIN, Creation(body={"name": "zoe", "password": PASSWORD}))
    await access.sign_in("zoe", PASSWORD, HERE)
    assert PASSWORD not in str(backend.replica.state.users.copy_entries())


async def test_a_signed_out_session_is_worthless_wherever_its_cookie_is(backend):
    await backend.add_user("eve")
    access = backend.services.access
    caller, cookie = await access.sign_in("eve", PASSWORD, HERE)
    _, other = await access.sign_in("eve", PASSWORD, HERE)
    await access.end_session(caller, cookie)
    assert access.session(cookie, HERE) is None
    assert access.session(other, HERE).name == "user:eve"
    await access.end_session(caller, cookie)
    await access.end_session(caller, "nonsense")


async def test_a_session_that_ended_stays_so_when_the_clock_was_ahead(timed):
    await timed.add_user("eve")
    access = timed.services.access
    caller, cookie = await access.sign_in("eve", PASSWORD, HERE)
    await access.end_session(caller, cookie)
    timed.clock.step(SESSION_SECONDS)
    await access.end_session(*await access.sign_in("eve", PASSWORD, HERE))
    timed.clock.step(-SESSION_SECONDS)
    assert access.session(cookie, HERE) is None


async def test_ended_sessions_are_forgotten_when_their_cookies_have_expired(timed, monkeypatch):
    monkeypatch.setattr(sessions, "ENDED_KEPT", 0)
    await timed.add_user("eve")
    access, state = timed.services.access, timed.replica.state
    for _ in range(3):
        caller, cookie = await access.sign_in("eve", PASSWORD, HERE)
        await access.end_session(caller, cookie)
    assert len(state.ended_sessions) == 3
    await timed.clock.advance(SESSION_SECONDS)
    caller, cookie = await access.sign_in("eve", PASSWORD, HERE)
    await access.end_session(caller, cookie)
    assert len(state.ended_sessions) == 1


async def test_signing_out_everywhere_ends_all_sessions_of_that_user_only(backend):
    for name in ("eve", "bob"):
        await backend.add_user(name)
    access, users = backend.services.access, backend.services.users
    eve, mine = await access.sign_in("eve", PASSWORD, HERE)
    _, also_mine = await access.sign_in("eve", PASSWORD, HERE)
    bob, his = await access.sign_in("bob", PASSWORD, HERE)
    with pytest.raises(Forbidden):
        await users.end_sessions(bob, UserRef(name="eve"))
    await users.end_sessions(eve, UserRef(name="eve"))
    assert access.session(mine, HERE) is None
    assert access.session(also_mine, HERE) is None
    assert access.session(his, HERE)
    _, again = await access.sign_in("eve", PASSWORD, HERE)
    assert access.session(again, HERE)
    await users.end_sessions(ADMIN, UserRef(name="eve"))
    assert access.session(again, HERE) is None
    with pytest.raises(NotFound):
        await users.end_sessions(ADMIN, UserRef(name="nobody"))


async def test_a_rotated_token_has_a_new_secret_and_the_same_reach(backend):
    access, users = backend.services.access, backend.services.users
    grants = [{"role": "operator", "tags": ["team-a"]}]
    made = await users.create_token(ADMIN, {"name": "ci", "grants": grants, "scopes": ["run"]})
    _, cookie = await access.sign_in_token(made.token, HERE)
    again = await users.rotate_token(ADMIN, TokenRef(id=made.id))
    assert again.token != made.token
    assert again.token.startswith(again.prefix)
    assert again.rotated_at
    with pytest.raises(Unauthenticated):
        await access.authenticate_token(made.token, HERE)
    assert access.session(cookie, HERE) is None, "the old secret began it"
    caller = await access.authenticate_token(again.token, HERE)
    assert (caller.grants[0].tags, caller.scopes) == (("team-a",), ("run",))
    with pytest.raises(NotFound):
        await users.rotate_token(ADMIN, TokenRef(id="nope"))


async def test_a_user_s_role_grants_and_password_change_at_once(backend):
    access, users = backend.services.access, backend.services.users
    await backend.add_user("eve", "operator")
    _, cookie = await access.sign_in("eve", PASSWORD, HERE)
    grants = [{"role": "viewer", "tags": ["team-a"]}]
    await users.change_user(ADMIN, UserUpdate(name="eve", body={"grants": grants}))
    assert not sees_all(access.session(cookie, HERE))
    assert not access.session(cookie, HERE).may_some_job("run")
    ended = await users.change_user(
        ADMIN, UserUpdate(name="eve", body={"role": "viewer", "grants": []})
    )
    assert (ended.role, not ended.grants) == ("viewer", True)
    await users.change_user(ADMIN, UserUpdate(name="eve", body={"role": "admin"}))
    assert access.session(cookie, HERE).may("admin")
    await users.change_user(ADMIN, UserUpdate(name="eve", body={"password": "another password"}))
    assert access.session(cookie, HERE) is None
    for fields in ({"role": "admin", "grants": grants}, {"password": "short"}, {"name": "x"}):
        with pytest.raises(Invalid):
            await users.change_user(ADMIN, UserUpdate(name="eve", body=fields))
    with pytest.raises(NotFound):
        await users.change_user(ADMIN, UserUpdate(name="nobody", body={"role": "viewer"}))


async def test_long_lists_of_tokens_and_users_are_paginated(backend):
    users = backend.services.users
    for number in range(5):
        await users.create_token(ADMIN, {"name": f"t{number}"})
        await backend.add_user(f"u{number}")
    for ask in (users.list_tokens, users.list_users):
        first = await ask(ADMIN, PageQuery(limit=3))
        rest = await ask(ADMIN, PageQuery(limit=3, cursor=first.next_cursor))
        names = [it.name[1:] for it in first.items + rest.items]
        assert names == ["0", "1", "2", "3", "4"]
        assert (first.total, rest.next_cursor) == (5, None)


async def test_a_user_changes_their_own_password_with_the_present_one(backend):
    access, state = backend.services.access, backend.replica.state
    await backend.add_user("eve", "viewer")
    eve, mine = await access.sign_in("eve", PASSWORD, HERE)
    _, other = await access.sign_in("eve", PASSWORD, "192.0.2.9")
    new = "a better password"
    for fields, field in (
        ({"current_password": "wrong password", "password": new}, "current_password"),
        ({"current_password": PASSWORD, "password": "short"}, "password"),
    ):
        with pytest.raises(Invalid) as caught:
            await access.change_password(eve, "eve", fields)
        assert [error.field for error in caught.value.errors] == [field]
    assert access.session(mine, HERE)
    again = await access.change_password(
        eve, "eve", {"current_password": PASSWORD, "password": new}
    )
    assert access.session(mine, HERE) is None
    assert access.session(other, HERE) is None
    assert access.session(again, HERE).name == "user:eve"
    await access.sign_in("eve", new, HERE)
    assert new not in str(state.users.copy_entries())


async def test_guessing_the_present_password_is_slowed_down_like_signing_in(timed):
    access = timed.services.access
    await timed.add_user("eve")
    eve, _ = await access.sign_in("eve", PASSWORD, HERE)
    wrong = {"current_password": "a guess", "password": "a better password"}
    for name in ("eve", "eve", "nobody", "eve", "eve"):
        with pytest.raises(Invalid, match="current_password"):
            await access.change_password(eve, name, wrong)
    with pytest.raises(Throttled):
        await access.change_password(eve, "eve", wrong)


async def test_a_token_that_may_only_read_changes_no_password(backend):
    await backend.add_user("eve")
    reader = Caller("token:reader", "admin", HERE, scopes=("read",))
    with pytest.raises(Forbidden, match="scope"):
        await backend.services.access.change_password(
            reader, "eve", {"current_password": PASSWORD, "password": "a better password"}
        )


async def test_before_there_is_a_cluster_no_token_is_rejected_permanently():
    replica = SoloReplica("n1")
    await replica.start()
    state_client, policy = StateClient(replica, SystemClock()), SecurityPolicy()
    users = UserService(state_client, policy)
    access = AccessService(state_client, users, None, "", lambda: "no leader", policy=policy)
    for _ in range(9):  # and no wrong password is counted
        with pytest.raises(NotReady):
            await access.sign_in("ada", PASSWORD, "")
    with pytest.raises(NotReady):
        await access.authenticate_token("token", "")
    await replica.stop()
