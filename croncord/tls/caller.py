"""How a node calls others over TLS. It takes OpenSSL alone, so that it costs a worker little."""

import ssl
from pathlib import Path
from typing import Final

NODE_PROTOCOL: Final = "croncord-node/1"
"""Offered by ALPN in calls between nodes, so that only they are asked for a certificate: a browser
that is asked would ask its user."""


def verifying_context(ca: Path) -> ssl.SSLContext:
    """Return a context without a client certificate. Raises ssl.SSLError, OSError."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.load_verify_locations(ca)
    return context


def calling_context(cert: Path, key: Path, ca: Path) -> ssl.SSLContext:
    """Load the files; who is called has to prove its host name. Raises ssl.SSLError, OSError."""
    context = verifying_context(ca)
    # Without a password function OpenSSL would ask the terminal.
    context.load_cert_chain(cert, key, password=lambda: "")
    context.set_alpn_protocols([NODE_PROTOCOL, "http/1.1"])
    return context
