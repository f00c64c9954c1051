"""TLS client contexts for calls between nodes. Imports only OpenSSL, to keep workers small."""

import ssl
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from croncord.domain.expiry import WORKER_CA, Expiry
from croncord.tls.trust import with_common_rules

NODE_PROTOCOL: Final = "croncord-node/1"
"""ALPN protocol of calls between nodes, so that only those are asked for a client certificate. A
browser would prompt its user."""


def verifying_context(ca: Path) -> ssl.SSLContext:
    """Return a context without a client certificate. Raises ssl.SSLError, OSError."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.load_verify_locations(ca)
    return with_common_rules(context)


def ca_expiries(context: ssl.SSLContext) -> tuple[Expiry, ...]:
    """Return the expiry of the trusted CA that lasts longest, if there is one."""
    found = [
        Expiry(WORKER_CA, _instant(it["notBefore"]), _instant(it["notAfter"]))
        for it in context.get_ca_certs()
    ]
    return tuple(sorted(found, key=lambda it: it.ends_at)[-1:])


def _instant(text: object) -> datetime:
    return datetime.fromtimestamp(ssl.cert_time_to_seconds(str(text)), UTC)


def calling_context(cert: Path, key: Path, ca: Path) -> ssl.SSLContext:
    """Return a mutual TLS context that verifies host names. Raises ssl.SSLError, OSError."""
    context = verifying_context(ca)
    # Without a password callback, OpenSSL would prompt on the terminal.
    context.load_cert_chain(cert, key, password=lambda: "")
    context.set_alpn_protocols([NODE_PROTOCOL, "http/1.1"])
    return context
