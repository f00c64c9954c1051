"""API tokens that belong to a user, and the last admin."""

import asyncio
from datetime import timedelta

import pytest

from croncord.domain.auth.credentials import Account, Grant
from croncord.domain.auth.identity_provider import ProviderUser
from croncord.errors import Conflict, Forbidden, Invalid, NotFound, Unauthenticated
from croncord.operations.auth import CreatorQuery, PageQuery, TokenRef, UserRef, UserUpdate
from croncord.service.auth.offboarding import OffboardingService
from croncord.service.auth.throttle import Throttled
from croncord.state.auth import tokens as token_commands
from croncord.state.auth.accounts import owners_of
from tests.support.backend.services import ADMIN, OPERATOR, PASSWORD, VIEWER

TEAM = Grant(role="operator", tags=("a",))


@pytest.fixture
async def users(backend):
    for name, role in (("ada", "admin"), ("bob", "operator"), ("eve", "viewer")):
        await backend.add_user(name, role)
    return backend.services.users


async def create(backend, creator, name="laptop", **fields):
    return await backend.services.users.create_token(creator, {"name": name, **fields})


async def caller_of(backend, token):
    return await backend.services.access.authenticate_token(token.token, "")


def in_days(backend, days):
    return (backend.clock.now() + timedelta(days=days)).isoformat()


async def sso_user(backend, role):
    person = ProviderUser(
        account=Account(issuer="https://sso.example.com", subject="1"), name="sam", role=role
    )
    return (await backend.services.access.admit(person, ""))[0]


async def test_token_has_the_current_permissions_of_its_user(backend, users):
    token = await create(backend, OPERATOR)
    before = await caller_of(backend, token)
    assert (token.user, before.name, before.role) == ("bob", "token:bob/laptop", "operator")
    grants = [{"role": "operator", "tags": ["a"]}]
    await users.change_user(ADMIN, UserUpdate(name="bob", body={"grants": grants}))
    after = await caller_of(backend, token)
    assert (after.role, after.grants) == ("viewer", (TEAM,))
    with pytest.raises(Conflict, match="permissions changed"):
        backend.services.access.confirm(before)


async def test_token_and_its_webhooks_end_with_the_user(backend, users):
    job = await backend.job()
    token = await create(backend, ADMIN, user="bob")
    bob = await caller_of(backend, token)
    url = (await backend.webhooks.create(bob, "backup", {"name": "ci"}, "")).url
    query = CreatorQuery(created_by="user:bob")
    listed = await backend.services.get(OffboardingService).created_by(ADMIN, query)
    assert listed.summary("user:bob") == [
        ("API tokens that ended with this user", ["bob/laptop"]),
        ("Webhooks and ping URLs created by this user have stopped working", ["ci (job backup)"]),
    ]
    await users.remove_user(ADMIN, UserRef(name="bob"))
    await backend.add_user("bob", "admin")
    with pytest.raises(Unauthenticated):
        await caller_of(backend, token)
    with pytest.raises(Forbidden):
        await backend.webhooks.webhook(job.id, url.rpartition("/")[2], "")


async def test_program_token_of_a_removed_admin_is_still_listed(backend, users):
    await backend.add_user("zoe", "admin")
    zoe = await caller_of(backend, await create(backend, ADMIN, user="zoe"))
    assert (await create(backend, zoe, "ci")).user is None
    await users.remove_user(ADMIN, UserRef(name="zoe"))
    query = CreatorQuery(created_by="user:zoe")
    listed = await backend.services.get(OffboardingService).created_by(ADMIN, query)
    assert listed.summary("user:zoe") == [("API tokens created by this user remain valid", ["ci"])]


async def test_user_manages_only_their_own_tokens(backend, users):
    own = await create(backend, VIEWER)
    others = [await create(backend, OPERATOR), await create(backend, ADMIN, "ci")]
    assert [it.name for it in (await users.list_tokens(VIEWER, PageQuery())).items] == [own.name]
    for other in others:
        for change in (users.rotate_token, users.revoke_token):
            with pytest.raises(NotFound):
                await change(VIEWER, TokenRef(id=other.id))
        query = CreatorQuery(created_by=f"token:{other.name}")
        with pytest.raises(Forbidden):
            await backend.services.get(OffboardingService).created_by(VIEWER, query)
    rotated = await users.rotate_token(VIEWER, TokenRef(id=own.id))
    await users.revoke_token(await caller_of(backend, rotated), TokenRef(id=own.id))
    assert (await users.list_tokens(ADMIN, PageQuery())).total == 2


@pytest.mark.parametrize(
    "fields", [{"user": "ada"}, {"user": "nobody"}, {"role": "admin"}, {"grants": [{}]}]
)
async def test_only_an_admin_chooses_the_user_or_the_permissions(backend, users, fields):
    with pytest.raises(Forbidden, match="only an admin can choose"):
        await create(backend, VIEWER, **fields)


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"user": "nobody"}, "not found"),
        ({"user": "eve", "role": "admin"}, "has that user's role"),
        ({"user": "eve", "scopes": ["run"]}, "requires the operator role"),
    ],
)
async def test_invalid_token_of_a_user_is_rejected(backend, users, fields, message):
    with pytest.raises(Invalid, match=message):
        await create(backend, ADMIN, **fields)


@pytest.mark.parametrize("fields", [{"user": "bob", "scopes": ["edit"]}, {"role": "operator"}])
async def test_token_with_scopes_or_without_a_user_manages_no_tokens(backend, users, fields):
    wide = await create(backend, OPERATOR)
    caller = await caller_of(backend, await create(backend, ADMIN, "narrow", **fields))
    for request in (
        create(backend, caller),
        users.list_tokens(caller, PageQuery()),
        users.rotate_token(caller, TokenRef(id=wide.id)),
        users.revoke_token(caller, TokenRef(id=wide.id)),
    ):
        with pytest.raises(Forbidden):
            await request


async def test_token_cannot_obtain_one_that_outlives_it(backend, users):
    lasting = await create(backend, OPERATOR, "desk")
    short = await create(backend, OPERATOR, expires_at=in_days(backend, 1))
    caller = await caller_of(backend, short)
    with pytest.raises(Invalid, match="cannot create a token that outlives it"):
        await create(backend, caller, "long", expires_at=in_days(backend, 2))
    with pytest.raises(Forbidden, match="would outlive"):
        await users.rotate_token(caller, TokenRef(id=lasting.id))
    child = await create(backend, caller, "child")
    grandchild = await create(backend, await caller_of(backend, child), "grandchild")
    assert child.expires_at == grandchild.expires_at == short.expires_at
    await users.rotate_token(caller, TokenRef(id=short.id))
    await users.revoke_token(OPERATOR, TokenRef(id=short.id))
    assert set(backend.replica.state.tokens) == {lasting.id}


async def test_token_of_an_sso_user_is_short_lived_and_ends_with_a_sign_out(backend, users):
    sam = await sso_user(backend, "operator")
    with pytest.raises(Invalid, match="at most 30 days"):
        await create(backend, sam, expires_at=in_days(backend, 31))
    token = await create(backend, sam)
    stored = backend.replica.state.tokens[token.id]
    assert stored.expires_at - stored.created_at == timedelta(days=30)
    await sso_user(backend, "viewer")
    assert (await caller_of(backend, token)).role == "viewer"
    kept = await create(backend, OPERATOR)
    for name in ("sam", "bob"):
        await users.end_sessions(ADMIN, UserRef(name=name))
    assert set(backend.replica.state.tokens) == {kept.id}


async def test_token_counts_as_its_user_in_approvals(backend, users):
    own, given = await create(backend, OPERATOR), await create(backend, ADMIN, user="bob")
    assert given.name == "bob/laptop (2)"
    assert owners_of(backend.replica.state, f"token:{own.name}") == ("user:bob",)
    assert owners_of(backend.replica.state, f"token:{given.name}") == ("user:ada", "user:bob")


async def test_new_token_gives_no_new_password_attempts(backend, users):
    access = backend.services.access
    wrong = {"current_password": "not the password", "password": PASSWORD}

    async def mistype(caller):
        for _ in range(20):
            with pytest.raises(Invalid):
                await access.change_password(caller, "eve", wrong)

    with pytest.raises(Throttled):
        await mistype(VIEWER)
    caller = await caller_of(backend, await create(backend, VIEWER))
    with pytest.raises(Throttled):
        await access.change_password(caller, "eve", wrong)


async def test_number_of_a_users_tokens_is_limited(backend, users, monkeypatch):
    monkeypatch.setattr(token_commands, "USER_TOKENS_MAX", 1)
    await create(backend, VIEWER)
    with pytest.raises(Conflict, match="eve already has 1 API token"):
        await create(backend, VIEWER)


async def test_users_token_needs_feature_level_8(backend, users):
    backend.replica.state.level = 7
    for creator, fields in ((VIEWER, {}), (ADMIN, {"user": "eve"})):
        with pytest.raises(Conflict, match="feature level"):
            await create(backend, creator, **fields)
    await create(backend, ADMIN, "ci")


async def test_concurrent_changes_leave_one_admin(backend, users):
    await backend.add_user("zoe", "admin")
    results = await asyncio.gather(
        users.remove_user(ADMIN, UserRef(name="zoe")),
        users.change_user(ADMIN, UserUpdate(name="ada", body={"role": "viewer"})),
        return_exceptions=True,
    )
    (rejected,) = (it for it in results if isinstance(it, Conflict))
    assert "is the last admin" in rejected.message
    assert [it.role for it in backend.replica.state.users.values()].count("admin") == 1
