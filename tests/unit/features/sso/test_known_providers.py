"""Signing in with well-known providers, as their documents say that they answer."""

import time
from contextlib import nullcontext

import jwt
import pytest

from croncord.errors import Unauthenticated
from croncord.features.sso.id_token import read_id_token
from tests.support.servers.oidc_provider import (
    CLIENT,
    CLIENT_SECRET,
    KNOWN_PROVIDERS,
    SHOWN_KEY,
    authentik,
    company_at_work,
    entra_with_many_groups,
    signed,
)
from tests.unit.features.sso.test_provider_sign_in import come_in, open_pages_with_sso, users


@pytest.fixture
async def company():
    async with company_at_work() as company:
        yield company


@pytest.mark.parametrize("provider", KNOWN_PROVIDERS, ids=lambda provider: provider.__name__)
async def test_a_member_of_the_group_gets_its_role(company, provider):
    settings = provider(company)
    async with open_pages_with_sso(company, oidc_issuer=company.issuer, **settings) as page_client:
        status, page = await come_in(page_client)
        assert status == 200, page
        assert [role for role, _ in users(page_client).values()] == ["operator"]


@pytest.mark.parametrize("default", ["none", "viewer"])
async def test_groups_that_cannot_be_determined_give_no_smaller_role(company, default):
    settings = entra_with_many_groups(company)
    settings |= {"oidc_scope": ["openid", "profile"], "oidc_default_role": default}
    async with open_pages_with_sso(company, oidc_issuer=company.issuer, **settings) as page_client:
        status, page = await come_in(page_client)
        assert (status, "more groups than" in page, "User.Read" in page) == (502, True, True)
        assert users(page_client) == {}


async def test_groups_are_not_looked_up_unless_needed(company):
    settings = entra_with_many_groups(company)
    settings |= {"oidc_group": [], "oidc_default_role": "viewer", "oidc_scope": ["openid"]}
    async with open_pages_with_sso(company, oidc_issuer=company.issuer, **settings) as page_client:
        assert (await come_in(page_client))[0] == 200


async def test_without_a_signing_key_it_says_to_choose_one(company):
    settings = authentik(company)
    company.sign = lambda claims: jwt.encode(claims, CLIENT_SECRET * 2, "HS256")
    async with open_pages_with_sso(company, oidc_issuer=company.issuer, **settings) as page_client:
        status, page = await come_in(page_client)
        assert (status, "Configure a signing key" in page) == (401, True)


@pytest.mark.parametrize(
    ("issuer", "told", "good"),
    [
        ("https://accounts.google.com", "accounts.google.com", True),
        ("https://accounts.google.com", "https://accounts.google.com", True),
        ("https://sso.example.com", "sso.example.com", False),
        ("https://sso.example.com", "accounts.google.com", False),
    ],
)
def test_only_google_may_leave_out_the_scheme_of_its_issuer(issuer, told, good):
    now = int(time.time())
    times = {"iat": now, "exp": now + 60, "nonce": "n"}
    token = signed({"iss": told, "sub": "1", "aud": CLIENT} | times)
    with nullcontext() if good else pytest.raises(Unauthenticated):
        read_id_token(token, [SHOWN_KEY], issuer=issuer, client_id=CLIENT, nonce="n")
