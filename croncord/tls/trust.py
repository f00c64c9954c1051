"""Certificate verification for outgoing connections, with the same rules on every Python version."""

import ssl
from functools import lru_cache
from pathlib import Path
from typing import Final

CA_VARIABLES: Final = ("SSL_CERT_FILE", "SSL_CERT_DIR")
"""OpenSSL reads the locations of the system's trusted CAs from these environment variables."""


def client_context(ca_file: Path | None = None, *, system_cas: bool = True) -> ssl.SSLContext:
    """Return a context that trusts the CAs in `ca_file` and, by default, those of the system.

    Raises ssl.SSLError if the file contains no certificate, and OSError if it cannot be read.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if system_cas:
        context.load_default_certs()
    if ca_file is not None:
        context.load_verify_locations(ca_file)
    return with_common_rules(context)


def with_common_rules(context: ssl.SSLContext) -> ssl.SSLContext:
    """Set the verification flags whose defaults differ between Python versions.

    From 3.13 on, Python rejects CAs without a key usage extension. Before 3.13, it cannot trust an
    intermediate CA without its root. Like curl, accept both.
    """
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def tls_context() -> ssl.SSLContext:
    """Return the shared context for outgoing connections. Do not modify it.

    It trusts the system's CAs, and is loaded again after their file has changed.
    """
    paths = ssl.get_default_verify_paths()
    modified = paths.cafile and Path(paths.cafile).stat().st_mtime_ns
    return _load_context((paths.cafile, paths.capath, modified))


@lru_cache(maxsize=1)
def _load_context(_cache_key: object) -> ssl.SSLContext:
    return client_context()
