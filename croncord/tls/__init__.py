"""TLS support: the cluster CA, node certificates and their validation."""

from typing import Final

UNTRUSTED_CODES: Final = frozenset({2, 18, 19, 20, 21})
"""OpenSSL `verify_code` values for an incomplete or untrusted certificate chain."""
EXPIRED_CODE: Final = 10
"""The certificate, or that of its CA, has expired."""
EXPIRED_HINT: Final = (
    "Check the system clock. If it is correct, see /docs/secure/tls#after-an-expiry in the manual."
)
