"""A small OpenID Connect provider with one employee: real keys, real tokens, and it can be made to lie.

It holds to the rules that protect a client: registered return addresses, PKCE, a code is good once. The
functions at the end make it answer as the documents of well-known providers say.
"""

import base64
import hashlib
import html
import re
import secrets
import time
from contextlib import asynccontextmanager

import aiohttp
import jwt
from aiohttp import web
from aiohttp.test_utils import TestServer
from cryptography.hazmat.primitives.asymmetric import rsa
from jwt.algorithms import RSAAlgorithm
from yarl import URL

from croncord.clock import SystemClock
from croncord.config.loading import load_settings
from croncord.features.sso.oidc import OidcProvider

CLIENT, CLIENT_SECRET = "croncord", "what only the client knows"
KEY = rsa.generate_private_key(public_exponent=65537, key_size=2048)
SHOWN_KEY = RSAAlgorithm.to_jwk(KEY.public_key(), as_dict=True) | {"kid": "k1", "use": "sig"}
OTHER_KEY = rsa.generate_private_key(public_exponent=65537, key_size=2048)


def signed(claims, key=KEY, algorithm="RS256", **headers):
    return jwt.encode(claims, key, algorithm, headers={"kid": "k1", **headers})


class IdentityProvider:
    """What the provider says and has been asked."""

    def __init__(self):
        self.base = self.issuer = ""
        self.returns = set()
        """The addresses that it sends browsers back to."""
        self.employee = {"sub": "007", "preferred_username": "ada", "groups": ["ops"]}
        self.beside = {}
        """What is told by the userinfo endpoint only."""
        self.sign = signed
        """Makes the ID token of the claims."""
        self.described = {}
        """What its description says differently."""
        self.tell = lambda claims, _scope: claims
        """Makes the claims of the ID token of all that is known and the scope that was asked for."""
        self.signs_userinfo = False
        self.memberships = ()
        """What Microsoft Graph tells who may ask it."""
        self.chat = ""
        """Where the link of a notice in the company's chat leads."""
        self.codes = {}
        self.app = web.Application()
        self.app.add_routes(
            [
                web.get("/{realm:.*}.well-known/openid-configuration", self.describe),
                web.get("/authorize", self.authorize),
                web.get("/agreed", self.agreed),
                web.post("/token", self.token),
                web.get("/keys", self.keys),
                web.get("/userinfo", self.userinfo),
                web.get("/chat", self.show_chat),
                web.post("/v1.0/me/getMemberObjects", self.member_objects),
            ]
        )

    async def describe(self, request):
        if str(request.url) != f"{self.issuer.rstrip('/')}/.well-known/openid-configuration":
            raise web.HTTPNotFound
        paths = {
            "authorization_endpoint": "/authorize",
            "token_endpoint": "/token",
            "jwks_uri": "/keys",
            "userinfo_endpoint": "/userinfo",
        }
        told = {name: self.base + path for name, path in paths.items()}
        return web.json_response({"issuer": self.issuer} | told | self.described)

    async def authorize(self, request):
        """Ask the employee, on a page of its own."""
        if request.query["redirect_uri"] not in self.returns:
            return web.Response(status=400, text="this address is not registered")
        link = html.escape(str(URL("/agreed").with_query(request.query)))
        page = f'<!doctype html><title>Company</title><a href="{link}">Continue as ada</a>'
        return web.Response(text=page, content_type="text/html")

    async def agreed(self, request):
        asked, code = dict(request.query), secrets.token_urlsafe(8)
        assert (asked["client_id"], asked["response_type"]) == (CLIENT, "code")
        assert asked["code_challenge_method"] == "S256"
        self.codes[code] = asked
        back = URL(asked["redirect_uri"]).with_query(code=code, state=asked["state"])
        return web.Response(status=302, headers={"Location": str(back)})

    async def token(self, request):
        form = await request.post()
        asked = self.codes.pop(form["code"], None)
        digest = hashlib.sha256(form["code_verifier"].encode()).digest()
        challenge = base64.urlsafe_b64encode(digest).decode().rstrip("=")
        if not asked or (asked["redirect_uri"], asked["code_challenge"]) != (
            form["redirect_uri"],
            challenge,
        ):
            return web.json_response({"error": "invalid_grant"}, status=400)
        if not self.is_client(request, form):
            refusal = {"error": "invalid_client", "error_description": "Client not known here."}
            return web.json_response(refusal, status=401)
        now = int(time.time())
        times = {"iat": now, "exp": now + 300, "nonce": asked["nonce"]}
        claims = {"iss": self.issuer, "aud": CLIENT} | times | self.employee
        token = self.sign(self.tell(claims, asked["scope"].split()))
        return web.json_response({"id_token": token, "access_token": f"a1 {asked['scope']}"})

    def is_client(self, request, form):
        ways = self.described.get("token_endpoint_auth_methods_supported", ["client_secret_basic"])
        if "client_secret_basic" not in ways:
            return (form.get("client_id"), form.get("client_secret")) == (CLIENT, CLIENT_SECRET)
        pair = f"{CLIENT}:{CLIENT_SECRET.replace(' ', '+')}"
        basic = f"Basic {base64.b64encode(pair.encode()).decode()}"
        return request.headers.get("Authorization") == basic and "client_secret" not in form

    async def keys(self, _request):
        return web.json_response({"keys": [SHOWN_KEY]})

    async def userinfo(self, request):
        assert request.headers["Authorization"].startswith("Bearer a1 openid")
        told = {"sub": self.employee["sub"]} | self.beside
        if self.signs_userinfo:
            text = self.sign(told | {"iss": self.issuer, "aud": CLIENT})
            return web.Response(text=text, content_type="application/jwt")
        return web.json_response(told)

    async def show_chat(self, _request):
        link = (
            f'<!doctype html><title>Chat</title><a href="{html.escape(self.chat)}">night failed</a>'
        )
        return web.Response(text=link, content_type="text/html")

    async def member_objects(self, request):
        """POST /me/getMemberObjects of Microsoft Graph."""
        if "User.Read" not in request.headers["Authorization"].split():
            refusal = {"code": "Authorization_RequestDenied", "message": "Insufficient privileges"}
            return web.json_response({"error": refusal}, status=403)
        assert await request.json() == {"securityEnabledOnly": False}
        return web.json_response({"@odata.context": "…", "value": list(self.memberships)})


async def agree_at(url):
    """Go where a browser was sent, agree there, and return where it is sent next."""
    async with aiohttp.ClientSession() as browser:
        async with browser.get(url) as page:
            assert page.status == 200, await page.text()
            link = re.search('href="([^"]+)"', await page.text())[1]
        agreed = page.url.join(URL(html.unescape(link)))
        async with browser.get(agreed, allow_redirects=False) as answer:
            return URL(answer.headers["Location"])


def client_settings(company, directory):
    """Return what a node is told about the provider; who is in ops is an operator."""
    secret = directory / "oidc.secret"
    secret.write_text(CLIENT_SECRET)
    secret.chmod(0o600)
    return {
        "oidc_issuer": company.issuer,
        "oidc_client_id": CLIENT,
        "oidc_client_secret_file": str(secret),
        "oidc_name": "Example & Co",
        "oidc_group": ["ops=operator"],
    }


def provider_for(company, directory, **settings):
    """Return our side of it, as a node with these settings has it."""
    flags = {"data_dir": str(directory)} | client_settings(company, directory) | settings
    return OidcProvider(load_settings(flags, {}, None), SystemClock())


@asynccontextmanager
async def company_at_work():
    """Serve the provider as localhost: for browsers another site than 127.0.0.1."""
    company = IdentityProvider()
    async with TestServer(company.app) as server:
        company.base = company.issuer = f"http://localhost:{server.port}"
        yield company


# Each takes a company and returns the settings that docs/secure/sso.md names for such a provider, so that who
# is in its group `ops` becomes an operator.


def keycloak(company):
    """Tell groups with their path, in a signed answer beside the token."""
    company.issuer = f"{company.base}/realms/staff"
    company.employee = {"sub": "f:1", "preferred_username": "ada", "azp": CLIENT}
    company.beside = {"groups": ["/ops"]}
    company.signs_userinfo = True
    return {"oidc_group": ["/ops=operator"]}


OPS = "fee2c45b-915a-4a64-b130-f4eb9e75525e"


def entra(company):
    """Tell groups by id; of more than 200 only that there are some."""
    company.issuer = f"{company.base}/9188040d/v2.0"
    company.described = {
        "msgraph_host": company.base.removeprefix("http://"),
        "token_endpoint_auth_methods_supported": ["client_secret_post", "private_key_jwt"],
    }
    company.employee = {"sub": "p1", "preferred_username": "ada@example.com", "groups": [OPS]}
    company.tell = _at_most_200_groups
    return {"oidc_group": [f"{OPS}=operator"]}


def _at_most_200_groups(claims, _scope):
    if len(claims["groups"]) <= 200:
        return claims
    endpoint = "https://graph.windows.net/9188040d/users/u1/getMemberObjects"
    sources = {"_claim_sources": {"src1": {"endpoint": endpoint}}}
    kept = {name: value for name, value in claims.items() if name != "groups"}
    return kept | {"_claim_names": {"groups": "src1"}} | sources


def entra_with_many_groups(company):
    """Have somebody be in 201 groups, and Microsoft Graph tell them."""
    settings = entra(company)
    company.memberships = company.employee["groups"] = [OPS, *(f"g{n}" for n in range(200))]
    return settings | {"oidc_scope": ["openid", "profile", "email", "User.Read"]}


def google(company):
    """Tell no groups and no name but the address."""
    company.employee = {"sub": "1076", "email": "ada@example.com", "email_verified": True}
    company.employee |= {"hd": "example.com", "azp": CLIENT}
    return {"oidc_group": [], "oidc_default_role": "operator"}


def authentik(company):
    """Have a slash at the issuer's end."""
    company.issuer = f"{company.base}/application/o/croncord/"
    company.employee |= {"email": "ada@example.com", "email_verified": False}
    return {"oidc_group": ["ops=operator"]}


def okta(company):
    """Tell groups only who asks for them."""
    company.employee["groups"] = ["Everyone", "ops"]
    company.tell = lambda claims, scope: (
        claims if "groups" in scope else {k: v for k, v in claims.items() if k != "groups"}
    )
    return {"oidc_scope": ["openid", "profile", "email", "groups"], "oidc_group": ["ops=operator"]}


KNOWN_PROVIDERS = (keycloak, entra, entra_with_many_groups, google, authentik, okta)
