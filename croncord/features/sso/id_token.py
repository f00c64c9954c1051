"""ID token validation: signature, issuer, audience, expiry and nonce."""

import hmac
from collections.abc import Iterable, Sequence
from typing import Any, Final

import jwt

from croncord.errors import Unauthenticated

ALGORITHMS: Final = (
    *("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"),
    *("ES256", "ES384", "ES512", "EdDSA"),
)
"""Asymmetric algorithms only, so that a verification key cannot create signatures."""
LEEWAY_SECONDS: Final = 60
"""Allowed clock skew between the provider and the node."""
Key = dict[str, Any]
_REQUIRED: Final = ("iss", "sub", "aud", "exp", "iat", "nonce")
_ISSUER_ALIASES: Final = {"https://accounts.google.com": "accounts.google.com"}
"""Alternative issuer value that Google documents for its tokens."""


def read_id_token(
    token: str, keys: Iterable[Key], *, issuer: str, client_id: str, nonce: str
) -> dict[str, Any]:
    """Validate an ID token with the provider's keys and return its claims.

    Raises Unauthenticated.
    """
    claims = read_signed(token, keys, issuer=issuer, client_id=client_id, required=_REQUIRED)
    # With several audiences, another client could have requested the token, so `azp` is required.
    others = isinstance(claims["aud"], list) and len(claims["aud"]) > 1
    if claims.get("azp", None if others else client_id) != client_id:
        raise _untrusted(
            "the token was issued to another application: its authorized party (azp) is not CronCord's client ID"
        )
    if not hmac.compare_digest(str(claims["nonce"]).encode(errors="replace"), nonce.encode()):
        raise _untrusted(
            "the token belongs to a different sign-in attempt: its nonce does not match"
        )
    return claims


def read_signed(
    token: str,
    keys: Iterable[Key],
    *,
    issuer: str,
    client_id: str,
    required: Sequence[str] = ("iss", "sub", "aud"),
) -> dict[str, Any]:
    """Verify a JWT that the provider signed for this client and return its claims.

    Raises Unauthenticated.
    """
    try:
        claims: dict[str, Any] = jwt.decode(
            token,
            _key(jwt.get_unverified_header(token), keys),
            algorithms=ALGORITHMS,
            audience=client_id,
            issuer=[issuer, _ISSUER_ALIASES.get(issuer, issuer)],
            leeway=LEEWAY_SECONDS,
            options={"require": list(required)},
        )
    except jwt.PyJWTError as error:
        raise _untrusted(str(error)) from None
    return claims


def _key(header: Key, keys: Iterable[Key]) -> Any:
    """Return the public key that the header names. Raises PyJWTError, Unauthenticated."""
    algorithm = header.get("alg")
    if algorithm not in ALGORITHMS:
        raise _untrusted(
            f"the signing algorithm {str(algorithm)[:20]!r} is not accepted",
            hint="Configure a signing key for CronCord at the identity provider, for example an RS256 key.",
        )
    found = [key for key in keys if key.get("use", "sig") == "sig"]
    if "kid" in header:
        found = [key for key in found if key.get("kid") == header["kid"]]
    if len(found) != 1:
        raise jwt.InvalidKeyError(
            "the token is signed with a key that the identity provider does not publish"
        )
    return jwt.PyJWK(found[0], algorithm=algorithm).key


def _untrusted(
    why: str,
    hint: str = "Try again. If the error persists, check the identity provider's settings, and check that its "
    "clock and this node's clock are correct.",
) -> Unauthenticated:
    return Unauthenticated(f"the token from the identity provider is invalid: {why}", hint=hint)
