"""Password spraying, the password switch, and the age, last use and creators of API tokens."""

import asyncio
from datetime import timedelta

import pytest

from croncord.config.security_policy import SecurityPolicy
from croncord.domain.auth.credentials import Account
from croncord.domain.auth.identity_provider import ProviderUser
from croncord.errors import Conflict, Forbidden, Invalid, Unauthenticated
from croncord.features.audit.service import AuditFilter
from croncord.features.webhooks.service import WebhookService
from croncord.operations.auth import Creation, CreatorQuery, PageQuery, TokenRef
from croncord.operations.webhooks import JobWebhooks
from croncord.service.auth import authentication as access_module
from croncord.service.auth.offboarding import OffboardingService
from croncord.service.auth.password_attempts import (
    FREE_FAILURES_PER_ADDRESS,
    INTERVAL_SECONDS,
    QUEUE_SECONDS_MAX,
)
from croncord.service.auth.throttle import Throttled
from croncord.state.auth.tokens import RecordTokenUse
from tests.support.backend.services import (
    ADMIN,
    ADMIN_TOKEN,
    OPERATOR,
    PASSWORD,
    Backend,
    fast_directory,
)
from tests.support.builders import NOON
from tests.support.manual_clock import ManualClock
from tests.support.waiting import eventually
from tests.support.web.page_client import check_html, open_pages

DAY = 86400
SHARED, OTHER = "192.0.2.1", "192.0.2.2"


@pytest.fixture
async def backend():
    with fast_directory() as path:
        backend = await Backend.open(path, clock=ManualClock(NOON))
        await backend.add_user("ada", "admin")
        yield backend
        await backend.close()


def restarted(backend, **policy):
    """Return a node with the same data and another policy."""
    stores = backend.replica, backend.run_history, backend.logs, backend.clock, None, backend.audit
    return Backend(*stores, policy=SecurityPolicy(**policy))


async def create_token(backend, name="ci", caller=ADMIN, **fields):
    return await backend.services.users.create_token(
        caller, {"name": name, "role": "admin", **fields}
    )


async def listed_token(backend):
    (token,) = (await backend.services.users.list_tokens(ADMIN, PageQuery())).items
    return token


@pytest.fixture
async def sprayed(backend, monkeypatch):
    """Use up the free failures of an address, each with another user name."""
    monkeypatch.setattr(access_module, "waste_time", lambda: asyncio.sleep(0))
    access = backend.services.access
    for number in range(FREE_FAILURES_PER_ADDRESS):
        with pytest.raises(Unauthenticated):
            await access.sign_in(f"user-{number}", "guess", SHARED)
    return access


async def test_password_spraying_is_slowed_down_and_the_right_password_works(backend, sprayed):
    wrong = asyncio.create_task(sprayed.sign_in("another", "guess", SHARED))
    right = asyncio.create_task(sprayed.sign_in("ada", PASSWORD, SHARED))
    await sprayed.sign_in("ada", PASSWORD, OTHER)
    assert not wrong.done()
    await backend.clock.advance(INTERVAL_SECONDS)
    with pytest.raises(Throttled, match="incorrect username or password"):
        await wrong
    assert not right.done()
    await backend.clock.advance(INTERVAL_SECONDS)
    assert (await right)[0].name == "user:ada"


async def test_known_browser_signs_in_while_parallel_guesses_fill_the_queue(backend, sprayed):
    guesses = [
        asyncio.create_task(sprayed.sign_in(f"more-{number}", "guess", SHARED))
        for number in range(20)
    ]
    await sprayed.sign_in("ada", PASSWORD, SHARED, sprayed.known_browser_cookie("ada"))
    assert sum(not it.done() for it in guesses) == QUEUE_SECONDS_MAX // INTERVAL_SECONDS
    await backend.clock.advance(QUEUE_SECONDS_MAX)
    results = await asyncio.gather(*guesses, return_exceptions=True)
    assert {type(it) for it in results} == {Throttled}


async def test_successful_sign_ins_do_not_count_against_an_address(backend):
    for _ in range(FREE_FAILURES_PER_ADDRESS + 1):
        await backend.services.access.sign_in("ada", PASSWORD, SHARED)


async def test_turning_passwords_off_ends_their_sessions_and_setup_links(backend):
    _, cookie = await backend.services.access.sign_in("ada", PASSWORD, SHARED)
    link = await backend.services.access.make_link(None, "setup")
    services = restarted(backend, password_sign_in=False).services
    access = services.access
    assert access.session(cookie, SHARED) is None
    change = {"current_password": PASSWORD, "password": PASSWORD}
    for refused in (
        access.sign_in("ada", PASSWORD, SHARED),
        access.change_password(ADMIN, "ada", change),
        access.set_up(link, "eve", PASSWORD, SHARED),
        access.make_link(ADMIN, "setup"),
        services.users.create_user(ADMIN, Creation(body={"name": "eve", "password": PASSWORD})),
    ):
        with pytest.raises(Forbidden, match="password sign-in is turned off"):
            await refused


async def test_sso_tokens_and_webhooks_work_without_passwords(backend):
    await backend.job("deploy")
    webhook = await backend.webhooks.create(ADMIN, "deploy", {"name": "ci"}, "")
    node = restarted(backend, password_sign_in=False)
    account = Account(issuer="https://sso.example.com", subject="7")
    person = ProviderUser(name="sam", account=account, role="admin", grants=())
    _, cookie = await node.services.access.admit(person, SHARED)
    assert node.services.access.session(cookie, SHARED).name == "user:sam"
    async with open_pages(node) as page_client:
        assert (await page_client.client.post(webhook.url)).status == 202
        page = await page_client.text("/login")
        check_html(page)
        assert 'name="password"' not in page
        assert "Password sign-in is turned off." in page
        assert (await page_client.post("/login", token=ADMIN_TOKEN)).status == 303
        assert "API tokens" in await page_client.text("/settings/tokens")


async def test_maximum_age_applies_to_existing_tokens_until_they_are_rotated(backend):
    token = await create_token(backend)
    await backend.job("deploy")
    creator = await backend.services.access.authenticate_token(token.token, SHARED)
    await backend.webhooks.create(creator, "deploy", {"name": "hook"}, "")
    await backend.clock.advance(30 * DAY - 1)
    node = restarted(backend, token_max_age_days=30)
    access = node.services.access
    _, cookie = await access.sign_in_token(token.token, SHARED)
    assert (await listed_token(node)).expires_at.startswith(str((NOON + timedelta(30)).date()))
    await backend.clock.advance(1)
    with pytest.raises(Unauthenticated, match="expired") as refusal:
        await access.authenticate_token(token.token, SHARED)
    assert "rotate" in refusal.value.hint
    assert access.session(cookie, SHARED) is None
    assert (
        (await node.services.get(WebhookService).list_all(ADMIN, JobWebhooks(job="deploy"))).items
    )[0].problem
    await access.authenticate_token(ADMIN_TOKEN, SHARED)
    rotated = await node.services.users.rotate_token(ADMIN, TokenRef(id=token.id))
    await access.authenticate_token(rotated.token, SHARED)
    assert not (
        (await node.services.get(WebhookService).list_all(ADMIN, JobWebhooks(job="deploy"))).items
    )[0].problem


async def test_new_token_cannot_outlast_the_maximum_age(backend):
    node = restarted(backend, token_max_age_days=30)
    with pytest.raises(Invalid, match="expires_at: must be within 30 days"):
        await create_token(node, expires_at=(NOON + timedelta(31)).isoformat())
    await create_token(node, expires_at=(NOON + timedelta(30, minutes=1)).isoformat())
    async with open_pages(node) as page_client:
        await page_client.sign_in()
        page = await page_client.text("/settings/new-token")
    assert "30 days (maximum)" in page
    assert "Never expires" not in page


async def test_token_cannot_schedule_a_run_beyond_its_maximum_age(backend):
    token = await create_token(backend)
    await backend.job("deploy")
    services = restarted(backend, token_max_age_days=30).services
    caller = await services.access.authenticate_token(token.token, SHARED)
    limit = NOON + timedelta(30)
    await services.jobs.run(caller, "deploy", at=(limit - timedelta(seconds=1)).isoformat())
    with pytest.raises(Conflict, match="token:ci reaches its maximum age"):
        await services.jobs.run(caller, "deploy", at=limit.isoformat())
    for exempt in (ADMIN, await services.access.authenticate_token(ADMIN_TOKEN, SHARED)):
        await services.jobs.run(exempt, "deploy", at=limit.isoformat())
    await backend.clock.advance(DAY)
    rotated = await services.users.rotate_token(ADMIN, TokenRef(id=token.id))
    caller = await services.access.authenticate_token(rotated.token, SHARED)
    await services.jobs.run(caller, "deploy", at=limit.isoformat())


async def test_token_use_is_replicated_once_a_day_without_an_audit_entry(backend):
    secret = (await create_token(backend)).token
    assert (await listed_token(backend)).last_used_on is None
    commands = []
    backend.replica.subscribe(lambda _index, command, _outcome: commands.append(command))
    entries = await backend.audit_service.page(ADMIN, AuditFilter())
    nodes = [backend.services.access, restarted(backend).services.access]
    for day in (NOON, NOON + timedelta(1)):
        for access in nodes * 3:
            await access.authenticate_token(secret, SHARED)
        for access in nodes:
            await access.token_usage.flush()
        assert (await listed_token(backend)).last_used_on == str(day.date())
        await backend.clock.advance(DAY)
    assert [type(it) for it in commands] == [RecordTokenUse] * 2
    assert await backend.audit_service.page(ADMIN, AuditFilter()) == entries


async def test_token_use_is_recorded_in_the_background(backend):
    token = await create_token(backend)
    access, state = backend.services.access, backend.replica.state
    recorder = asyncio.create_task(access.token_usage.run())
    await access.authenticate_token(token.token, SHARED)
    await eventually(lambda: state.tokens[token.id].last_used_on)
    recorder.cancel()
    async with open_pages(backend) as page_client:
        await page_client.sign_in()
        assert f'"last used">{NOON.date()}</td>' in await page_client.text("/settings/tokens")


async def test_removing_a_user_lists_the_credentials_that_still_work(backend):
    services = backend.services
    await backend.job("deploy")
    parent = await create_token(backend, "parent")
    as_parent = await services.access.authenticate_token(parent.token, SHARED)
    await create_token(backend, "child", as_parent)
    await create_token(backend, "expired", expires_at=(NOON + timedelta(seconds=1)).isoformat())
    await services.get(WebhookService).create(ADMIN, "deploy", {"name": "own"}, "")
    await services.get(WebhookService).create(as_parent, "deploy", {"name": "indirect"}, "")
    await backend.clock.advance(1)
    async with open_pages(backend) as page_client:
        await page_client.sign_in()
        await page_client.post("/settings/users/ada/remove")
        page = await page_client.text("/settings/tokens")
        assert "remain valid: child, parent." in page
        assert "still work: indirect (job deploy)." in page
        assert "have stopped working: own (job deploy)." in page
        listed = await (await page_client.get("/api/v1/credentials?created_by=user:ada")).json()
        assert [it["name"] for it in listed["webhooks"]] == ["indirect"]
        await page_client.post(f"/settings/tokens/{parent.id}/revoke")
        page = await page_client.text("/settings/tokens")
        assert "remain valid: child." in page
        assert "have stopped working: indirect (job deploy)." in page
    with pytest.raises(Forbidden):
        await services.get(OffboardingService).created_by(
            OPERATOR, CreatorQuery(created_by="user:ada")
        )


async def test_token_of_a_password_user_is_rejected_without_password_sign_in(backend):
    await backend.add_user("bob")
    token = await backend.services.users.create_token(OPERATOR, {"name": "laptop"})
    _, cookie = await backend.services.access.sign_in_token(token.token, SHARED)
    access = restarted(backend, password_sign_in=False).services.access
    with pytest.raises(Unauthenticated, match="password sign-in is turned off"):
        await access.authenticate_token(token.token, SHARED)
    assert access.session(cookie, SHARED) is None


async def test_users_token_cannot_reset_its_own_age(backend):
    await backend.add_user("bob")
    token = await backend.services.users.create_token(OPERATOR, {"name": "laptop"})
    services = restarted(backend, token_max_age_days=30).services
    caller = await services.access.authenticate_token(token.token, SHARED)
    await backend.clock.advance(DAY)
    with pytest.raises(Forbidden, match="would outlive"):
        await services.users.rotate_token(caller, TokenRef(id=token.id))
    await services.users.rotate_token(OPERATOR, TokenRef(id=token.id))


async def test_viewer_manages_their_own_token_in_the_web_ui(backend):
    await create_token(backend)
    async with open_pages(backend) as page_client:
        await page_client.sign_in("viewer")
        form = await page_client.text("/settings/new-token")
        check_html(form)
        assert 'name="role"' not in form
        answer = await page_client.post("/settings/tokens", name="laptop", user="the-viewer")
        assert "Copy the token now" in await answer.text()
        (token,) = (it for it in backend.replica.state.tokens.values() if it.user)
        page = await page_client.text("/settings/tokens")
        assert ("the-viewer/laptop" in page, page.count("/revoke")) == (True, 1)
        assert (await page_client.post(f"/settings/tokens/{token.id}/rotate")).status == 200
        assert (await page_client.post(f"/settings/tokens/{token.id}/revoke")).status == 303
    assert token.id not in backend.replica.state.tokens
