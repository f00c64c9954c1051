"""TLS support: the cluster CA, node certificates and their validation."""

from typing import Final

UNTRUSTED_CODES: Final = frozenset({2, 18, 19, 20, 21})
"""OpenSSL `verify_code` values for an incomplete or untrusted certificate chain."""
