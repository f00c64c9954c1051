"""OpenID Connect client: authorization code flow with PKCE, configured through discovery."""

import base64
import hashlib
from typing import Any, Final
from urllib.parse import quote_plus, urlsplit

import msgspec
from yarl import URL

from croncord.clock import Clock
from croncord.config.settings import Settings, read_secret
from croncord.domain.auth.identity_provider import AuthRequest, ProviderFailed, ProviderUser
from croncord.features.sso.claims import is_complete, user_from
from croncord.features.sso.entra import all_groups, has_too_many_groups
from croncord.features.sso.id_token import Key, read_id_token, read_signed
from croncord.features.sso.requests import ask, require_private

DESCRIPTION_SECONDS: Final = 300.0
"""Cache time of the discovery document, so that anonymous sign-in requests put no load on the
provider."""


class _Metadata(msgspec.Struct):
    """Provider metadata (OpenID Connect Discovery, 3)."""

    issuer: str
    authorization_endpoint: str
    token_endpoint: str
    jwks_uri: str
    userinfo_endpoint: str = ""
    token_endpoint_auth_methods_supported: tuple[str, ...] = ("client_secret_basic",)
    msgraph_host: str = ""
    """The Microsoft Graph host from Entra ID. Each national cloud has its own."""

    @property
    def graph(self) -> str:
        """The Microsoft Graph URL, or empty if there is none."""
        scheme = urlsplit(self.token_endpoint).scheme
        return f"{scheme}://{self.msgraph_host}" if self.msgraph_host else ""


class _KeySet(msgspec.Struct):
    keys: list[Key] = []
    """Authentik publishes no keys until a signing key is selected."""


class _Tokens(msgspec.Struct):
    id_token: str
    access_token: str = ""


class OidcProvider:
    """Implements `croncord.domain.auth.identity_provider.IdentityProvider`."""

    def __init__(self, settings: Settings, clock: Clock) -> None:
        """Read the `oidc_*` settings. Raises ConfigError if the client secret is unreadable."""
        self._settings = settings
        self._clock = clock
        path = settings.oidc_client_secret_file
        self._secret = read_secret(path, "oidc_client_secret_file").decode() if path else ""
        self._cached_metadata: tuple[float, _Metadata] | None = None

    @property
    def name(self) -> str:
        """The provider's display name."""
        return self._settings.oidc_name or urlsplit(self._settings.oidc_issuer).hostname or ""

    async def address(self, auth_request: AuthRequest) -> str:
        """Return the authorization URL to redirect the browser to. Raises ProviderFailed."""
        metadata = await self._discover()
        digest = hashlib.sha256(auth_request.verifier.encode()).digest()
        return str(
            URL(metadata.authorization_endpoint).update_query(
                response_type="code",
                client_id=self._settings.oidc_client_id,
                redirect_uri=auth_request.return_to,
                scope=" ".join(self._settings.oidc_scope),
                state=auth_request.state,
                nonce=auth_request.nonce,
                code_challenge=base64.urlsafe_b64encode(digest).decode().rstrip("="),
                code_challenge_method="S256",
            )
        )

    async def person(self, auth_request: AuthRequest, code: str) -> ProviderUser:
        """Exchange the authorization code and return the user.

        Raises ProviderFailed, Unauthenticated, Forbidden.
        """
        metadata = await self._discover()
        tokens = await self._exchange(metadata, auth_request, code)
        # Fetched on every sign-in, so that revoked keys are rejected immediately.
        keys = (await ask(metadata.jwks_uri)).read(_KeySet).keys
        claims = read_id_token(
            tokens.id_token,
            keys,
            issuer=self._settings.oidc_issuer,
            client_id=self._settings.oidc_client_id,
            nonce=auth_request.nonce,
        )
        groups_claim = self._settings.oidc_groups_claim
        if self._settings.oidc_group and has_too_many_groups(claims, groups_claim):
            claims[groups_claim] = await all_groups(metadata.graph, tokens.access_token)
        if metadata.userinfo_endpoint and not is_complete(claims, self._settings):
            claims = await self._with_userinfo(metadata, tokens, claims, keys)
        return user_from(claims, self._settings)

    async def _discover(self) -> _Metadata:
        now = self._clock.monotonic()
        if self._cached_metadata is not None and now < self._cached_metadata[0]:
            return self._cached_metadata[1]
        issuer = self._settings.oidc_issuer
        url = f"{issuer.rstrip('/')}/.well-known/openid-configuration"
        metadata = (await ask(url)).read(_Metadata)
        if metadata.issuer != issuer:
            raise ProviderFailed(
                f"the identity provider reports its issuer as {metadata.issuer[:200]!r}, but oidc_issuer is "
                f"{issuer!r}"
            )
        require_private(metadata.authorization_endpoint)
        self._cached_metadata = (now + DESCRIPTION_SECONDS, metadata)
        return metadata

    async def _exchange(self, metadata: _Metadata, auth_request: AuthRequest, code: str) -> _Tokens:
        form = {
            "grant_type": "authorization_code",
            "code": code,
            "redirect_uri": auth_request.return_to,
            "code_verifier": auth_request.verifier,
        }
        client_id = self._settings.oidc_client_id
        headers = {}
        auth_methods = metadata.token_endpoint_auth_methods_supported
        if not self._secret:
            form["client_id"] = client_id
        elif "client_secret_post" in auth_methods and "client_secret_basic" not in auth_methods:
            form |= {"client_id": client_id, "client_secret": self._secret}
        else:
            # RFC 6749, 2.3.1: both are form-encoded before they are joined.
            pair = f"{quote_plus(client_id)}:{quote_plus(self._secret)}"
            headers["Authorization"] = f"Basic {base64.b64encode(pair.encode()).decode()}"
        return (await ask(metadata.token_endpoint, form=form, headers=headers)).read(_Tokens)

    async def _with_userinfo(
        self,
        metadata: _Metadata,
        tokens: _Tokens,
        claims: dict[str, Any],
        keys: list[Key],
    ) -> dict[str, Any]:
        """Add the claims from the UserInfo endpoint, unless they are for a different subject."""
        bearer = {"Authorization": f"Bearer {tokens.access_token}"}
        answer = await ask(metadata.userinfo_endpoint, headers=bearer)
        if answer.media == "application/jwt":  # a signed response (OpenID Connect Core, 5.3.2)
            settings = self._settings
            userinfo = read_signed(
                answer.body.decode(errors="replace"),
                keys,
                issuer=settings.oidc_issuer,
                client_id=settings.oidc_client_id,
            )
        else:
            userinfo = answer.read(dict[str, Any])
        return userinfo | claims if userinfo.get("sub") == claims["sub"] else claims
