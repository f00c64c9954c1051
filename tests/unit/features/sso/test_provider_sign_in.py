"""Signing in with an identity provider: there and back as a browser goes, and everything that lies."""

import base64
import hmac
import json
import re
from contextlib import asynccontextmanager
from functools import partial

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from yarl import URL

from croncord.domain.audit.entry import AuditFilter
from croncord.domain.auth.credentials import Grant
from croncord.errors import Conflict
from croncord.operations.auth import UserRef, UserUpdate
from croncord.state.notifications.channels import SetPublicUrl
from tests.support.backend.services import ADMIN, PASSWORD, Backend, fast_directory
from tests.support.servers.oidc_provider import (
    CLIENT,
    KEY,
    OTHER_KEY,
    agree_at,
    company_at_work,
    provider_for,
    signed,
)
from tests.support.web.page_client import check_html, open_pages
from tests.unit.web.pages.test_forms_after_login import JOB, fields_of

pytestmark = pytest.mark.heavy

CALLBACK = "/login/oidc/callback"
HOUR = 3600


@pytest.fixture
async def company():
    async with company_at_work() as company:
        yield company


@asynccontextmanager
async def open_pages_with_sso(company, **settings):
    """Yield a page client for a backend with single sign-on."""
    with fast_directory() as path:
        backend = await Backend.open(path, provider=provider_for(company, path, **settings))
        async with open_pages(backend) as page_client:
            company.returns.add(str(page_client.client.make_url(CALLBACK)))
            yield page_client
        await backend.close()


@pytest.fixture
async def page_client(company):
    async with open_pages_with_sso(company) as page_client:
        yield page_client


async def sent_back(page_client, next_path="/jobs"):
    """Go to the provider, agree, and return the path with which the browser comes back."""
    answer = await page_client.get("/login/oidc", params={"next": next_path})
    assert answer.status == 303, await answer.text()
    return str((await agree_at(answer.headers["Location"])).relative())


async def come_in(page_client, path=None):
    """Come back from the provider; returns status and page."""
    answer = await page_client.get(path or await sent_back(page_client))
    page = await answer.text()
    check_html(page)
    return answer.status, page


def users(page_client):
    found = page_client.backend.replica.state.users.values()
    return {user.name: (user.role, user.grants) for user in found}


async def test_a_user_who_consents_at_the_provider_lands_on_the_requested_page(
    page_client, company
):
    page = await page_client.text("/login?next=/jobs%3Fq%3Dnight")
    assert "Sign in with Example &amp; Co" in page
    link = re.search('href="(/login/oidc[^"]*)"', page)[1]
    assert link == "/login/oidc?next=%2Fjobs%3Fq%3Dnight"
    status, page = await come_in(page_client, await sent_back(page_client, "/jobs?q=night"))
    assert (status, 'content="0;url=/jobs?q=night"' in page) == (200, True)
    assert users(page_client) == {"ada": ("operator", ())}
    assert '<strong class="wrap">ada</strong>' in await page_client.text("/jobs?q=night")
    assert (await come_in(page_client))[0] == 200  # again, which is no change and needs no command
    where = AuditFilter(action="user.admit")
    (entry,) = (await page_client.backend.audit_service.page(ADMIN, where)).items
    assert (entry.by, entry.subject) == ("provider:localhost", "user:ada")
    assert entry.detail == f"identity provider {company.issuer}; role operator"


async def test_another_node_may_answer_the_way_back(page_client, company, tmp_path):
    path = await sent_back(page_client)
    backend = page_client.backend
    again = Backend(
        backend.replica,
        backend.run_history,
        backend.logs,
        backend.clock,
        None,
        backend.audit,
        provider_for(company, tmp_path),
    )
    async with open_pages(again) as other:
        jar = page_client.client.session.cookie_jar
        cookies = {cookie.key: cookie.value for cookie in jar}
        host = {
            "Host": f"127.0.0.1:{page_client.client.port}"
        }  # one name for both, as a balancer has
        answer = await other.get(path, cookies=cookies, headers=host)
        assert answer.status == 200, await answer.text()


async def test_permissions_follow_the_groups_at_each_sign_in(company):
    rules = ["ops=admin", "web=operator:shop", "news=operator:blog", "all=viewer"]
    told = {
        ("ops", "web"): ("admin", ()),
        ("web",): ("viewer", (Grant(role="operator", tags=("shop",)),)),
        ("all",): ("viewer", ()),
    }
    async with open_pages_with_sso(company, oidc_group=rules) as page_client:
        for groups, reach in told.items():
            company.employee["groups"] = list(groups)
            assert (await come_in(page_client))[0] == 200
            assert users(page_client) == {"ada": reach}
        before = page_client.backend.replica.state.digest()
        company.employee["groups"] = ["sales"]
        status, page = await come_in(page_client)
        assert (status, "not in any group that has a role" in page) == (403, True)
        assert page_client.backend.replica.state.digest() == before


async def test_the_name_of_a_local_user_stays_theirs(page_client, company):
    await page_client.backend.add_user("ada", "admin")
    status, page = await come_in(page_client)
    assert (status, "belongs to another account" in page) == (409, True)
    assert users(page_client) == {"ada": ("admin", ())}
    await page_client.backend.services.access.sign_in("ada", PASSWORD, "")
    company.employee["preferred_username"] = "ada.l"
    assert (await come_in(page_client))[0] == 200
    company.employee["sub"] = "008"
    assert (await come_in(page_client))[0] == 409, "another person whom the provider calls so"
    company.employee |= {"sub": "007", "preferred_username": "countess"}
    assert (await come_in(page_client))[0] == 200, (
        "who is called otherwise there keeps the name here"
    )
    assert set(users(page_client)) == {"ada", "ada.l"}


async def test_a_removed_user_is_signed_out_and_returns_as_a_new_user(page_client):
    users, access = page_client.backend.services.users, page_client.backend.services.access
    await come_in(page_client)
    cookie = next(c.value for c in page_client.client.session.cookie_jar)
    assert access.session(cookie, "").name == "user:ada"
    await users.remove_user(ADMIN, UserRef(name="ada"))
    assert (await page_client.get("/jobs")).status == 303
    await come_in(page_client)
    assert (await page_client.get("/jobs")).status == 200
    assert access.session(cookie, "") is None, "the old session stays ended"


@pytest.mark.full
async def test_a_user_without_a_local_password_cannot_sign_in_with_one_or_get_one(page_client):
    await come_in(page_client)
    assert (await page_client.post("/login", name="ada", password="")).status == 401
    with pytest.raises(Conflict, match="managed by the identity provider"):
        await page_client.backend.services.users.change_user(
            ADMIN, UserUpdate(name="ada", body={"password": PASSWORD})
        )
    assert "Change your password" not in await page_client.text("/settings/account")
    await page_client.sign_in("admin")
    for path in ("/settings/users", "/settings/users/ada"):
        page = await page_client.text(path)
        check_html(page)
        assert "igns in with http://localhost:" in page


async def test_a_form_whose_session_had_ended_waits_in_its_tab(page_client):
    await come_in(page_client)
    await page_client.backend.services.users.end_sessions(ADMIN, UserRef(name="ada"))
    page = await (await page_client.post("/jobs/new", JOB)).text()
    check_html(page)
    assert "Sign in with Example &amp; Co in a new tab" in page
    kept = fields_of(page, "/login")
    assert ("meanwhile", "yes") in kept
    early = await page_client.post("/login", kept)
    assert early.status == 401
    assert dict(fields_of(await early.text(), "/login")) == dict(kept)
    await come_in(page_client)
    page = await (await page_client.post("/login", kept)).text()
    done = await page_client.client.post(
        "/jobs/new", data=fields_of(page, "/jobs/new"), allow_redirects=False
    )
    assert done.status == 303
    assert page_client.backend.replica.state.job_named("night").updated_by == "user:ada"


async def test_claims_that_the_token_lacks_are_requested(page_client, company):
    company.employee = {"sub": "007"}
    company.beside = {"email": "ada@example.com", "groups": "ops"}
    assert (await come_in(page_client))[0] == 200
    assert users(page_client) == {"ada@example.com": ("operator", ())}
    company.employee = {"sub": "009"}
    company.beside |= {"sub": "007"}
    assert (await come_in(page_client))[0] == 403, (
        "what is said of somebody else counts for nothing"
    )
    company.beside = {"email": "eve@example.com", "email_verified": False, "groups": "ops"}
    assert (await come_in(page_client))[0] == 403
    assert set(users(page_client)) == {"ada@example.com"}


# --- what lies -------------------------------------------------------------------------------------


def by_hand(claims, algorithm, mac):
    """Make a token that the library refuses to make."""
    parts = [{"alg": algorithm, "typ": "JWT", "kid": "k1"}, claims]
    text = ".".join(map(_text, (json.dumps(part).encode() for part in parts)))
    return f"{text}.{_text(mac(text.encode()))}"


def _text(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


PUBLIC = KEY.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)


def saying(**changes):
    """Sign with the right key what is not right; None leaves a claim out."""

    def sign(claims):
        return signed({k: v for k, v in (claims | changes).items() if v is not None})

    return sign


def aged(seconds):
    return lambda claims: signed(claims | {k: claims[k] + seconds for k in ("iat", "exp")})


def changed_afterwards(claims):
    head, _, signature = signed(claims).split(".")
    return f"{head}.{_text(json.dumps(claims | {'sub': '001'}).encode())}.{signature}"


LIES = {
    "no signature": lambda claims: by_hand(claims, "none", lambda _: b""),
    "signed with what everybody knows": lambda claims: by_hand(
        claims, "HS256", lambda text: hmac.digest(PUBLIC, text, "sha256")
    ),
    "signed by another": partial(signed, key=OTHER_KEY),
    "signed with a key of its own": partial(signed, key=OTHER_KEY, kid="k2"),
    "changed after it was signed": changed_afterwards,
    "of another provider": saying(iss="https://evil.example"),
    "for another client": saying(aud="wiki"),
    "for several, asked for by nobody": saying(aud=[CLIENT, "wiki"]),
    "for us, asked for by another": saying(azp="wiki"),
    "of another sign-in": saying(nonce="x"),
    "of no sign-in": saying(nonce=None),
    "about nobody": saying(sub=None),
    "endless": saying(exp=None),
    "expired": aged(-HOUR),
    "of tomorrow": aged(24 * HOUR),
    "no token": lambda _claims: "a.b",
}


@pytest.mark.full
async def test_a_token_that_is_not_what_it_says_changes_nothing(page_client, company):
    for lie, sign in LIES.items():
        company.sign = signed
        assert (await come_in(page_client))[0] == 200
        page_client.client.session.cookie_jar.clear()
        company.sign = sign
        await _is_refused(
            page_client,
            await sent_back(page_client),
            401,
            "from the identity provider is invalid",
            why=lie,
        )


async def test_small_differences_of_clocks_do_no_harm(page_client, company):
    company.sign = aged(30)
    assert (await come_in(page_client))[0] == 200
    company.sign = aged(-330)
    assert (await come_in(page_client))[0] == 200


async def _is_refused(page_client, path, status, words, *, why="", **options):
    before = page_client.backend.replica.state.digest()
    answer = await page_client.get(path, **options)
    page = await answer.text()
    assert (answer.status, words in page) == (status, True), (why, page)
    assert page_client.backend.replica.state.digest() == before, why
    assert (await page_client.get("/jobs")).status == 303, "nobody is signed in"


async def test_an_answer_counts_once_and_in_the_browser_that_asked(page_client, company):
    strange = "started in another browser"
    path = await sent_back(page_client)
    await _is_refused(page_client, path.replace("state=", "state=x"), 401, strange)
    await _is_refused(page_client, path, 401, strange)  # the auth_request is over
    theirs = await sent_back(page_client)
    page_client.client.session.cookie_jar.clear()
    await _is_refused(page_client, theirs, 401, strange)
    await sent_back(page_client)
    await _is_refused(page_client, theirs, 401, strange)
    own = await sent_back(page_client)
    kept = {cookie.key: cookie.value for cookie in page_client.client.session.cookie_jar}
    assert (await come_in(page_client, own))[0] == 200
    page_client.client.session.cookie_jar.clear()
    await _is_refused(page_client, own, 502, "invalid_grant", cookies=kept)


async def test_a_provider_rejection_is_quoted_and_others_cannot_write_on_the_page(page_client):
    said = "Example &amp; Co denied the sign-in"
    await _is_refused(
        page_client, f"{CALLBACK}?error=access_denied", 401, f"{said}: access_denied."
    )
    await _is_refused(page_client, f"{CALLBACK}?error=Call+0123+now", 401, f"{said}.")


async def test_no_user_is_redirected_to_a_foreign_site(page_client):
    answer = await page_client.get("/login/oidc", headers={"Host": "evil.example"})
    assert answer.status == 421
    for target in ("https://evil.example", "//evil.example", "/\\evil.example", "/" + "a" * 4000):
        _, page = await come_in(page_client, await sent_back(page_client, target))
        assert 'content="0;url=/"' in page


@pytest.mark.parametrize(
    ("described", "words"),
    [
        ({"issuer": "https://evil.example"}, "reports its issuer as"),
        ({"token_endpoint": "http://sso.example/token"}, "not an HTTPS URL"),
        ({"authorization_endpoint": "http://sso.example/"}, "not an HTTPS URL"),
        ({"jwks_uri": 7}, "sent an invalid response"),
        ({"padding": "x" * 1024 * 1024}, "is larger than"),
    ],
)
async def test_a_misbehaving_provider_is_reported_and_passwords_still_work(
    page_client, company, described, words
):
    company.described = described
    answer = await page_client.get("/login/oidc")
    if answer.status == 303:
        answer = await page_client.get(str((await agree_at(answer.headers["Location"])).relative()))
    page = await answer.text()
    assert (answer.status, words in page) == (502, True), page
    assert "sign in with a password" in page
    await page_client.sign_in("viewer")


async def test_guessing_codes_is_slowed_down(page_client):
    path = re.sub("code=[^&]+", "code=guess", await sent_back(page_client))
    kept = {cookie.key: cookie.value for cookie in page_client.client.session.cookie_jar}
    answers = [(await page_client.get(path, cookies=kept)).status for _ in range(7)]
    assert answers == [502] * 5 + [429] * 2


async def test_without_a_provider_there_is_no_button_and_no_way(backend):
    async with open_pages(backend) as page_client:
        assert "/login/oidc" not in await page_client.text("/login")
        assert (await page_client.get("/login/oidc")).status == 404
        assert (await page_client.get(CALLBACK)).status == 404


async def test_the_provider_redirects_users_to_the_public_url(page_client):
    url = "https://cron.example/tools/cron"
    await page_client.backend.do(SetPublicUrl(at=page_client.backend.clock.now(), url=url))
    answer = await page_client.get("/login/oidc", headers={"Host": "cron.example"})
    assert URL(answer.headers["Location"]).query["redirect_uri"] == url + CALLBACK
    assert "; Path=/tools/cron; SameSite=Lax; Secure" in answer.headers["Set-Cookie"]
