"""This node's active certificate, which can be reloaded while connections are open.

Reading certificates takes over 1 MB of modules. They are imported when the certificate is loaded at
startup, and never on a node without TLS.
"""

import re
from datetime import datetime
from functools import lru_cache
from typing import Final

from croncord.domain.expiry import Expiry
from croncord.tls.contexts import Contexts, make_contexts
from croncord.tls.node_files import Identity, TlsFiles

_PRIVATE_KEY: Final = re.compile(
    r"-----BEGIN ([A-Z ]*PRIVATE KEY)-----.*?-----END \1-----", re.DOTALL
)
"""A CA file may also contain its key, which workers must never receive."""


class NodeTls:
    """The TLS configuration shared by all of a node's listeners and clients."""

    def __init__(
        self, files: TlsFiles, identity: Identity, at: datetime, *, required: bool = True
    ) -> None:
        """Load the files and validate them at time `at`. Raises ConfigError.

        If `required` is false, plaintext peers are accepted too, so that a running cluster can
        migrate to TLS.
        """
        self.files = files
        self.required = required
        self._identity = identity
        self.contexts: Contexts
        """Contexts for new connections. Replaced atomically, because other threads read them."""
        self.expires_at: datetime
        self.fingerprint: str
        self.expiries: tuple[Expiry, ...]
        self.authority: str
        """The trusted CA certificates in PEM format."""
        self.reload(at)

    def reload(self, at: datetime) -> None:
        """Reload the files. On ConfigError, the previous certificate stays in use."""
        from croncord.tls.authority import fingerprint  # noqa: PLC0415  # see above
        from croncord.tls.certificate import check_files, expiries_of  # noqa: PLC0415  # see above

        certificate = check_files(self.files, self._identity, at)
        authority = self.files.ca.read_text(encoding="ascii", errors="replace")
        self.contexts, self.expiries = make_contexts(self.files), expiries_of(self.files)
        self.authority = _PRIVATE_KEY.sub("", authority)
        self.expires_at = certificate.not_valid_after_utc
        self.fingerprint = fingerprint(certificate)

    def seconds_left(self, at: datetime) -> float:
        """Return the time until the certificate expires; negative if it has expired."""
        return (self.expires_at - at).total_seconds()


@lru_cache(maxsize=16)
def names_in(certificate_der: bytes) -> frozenset[str]:
    """Return the node names in an already verified certificate."""
    from cryptography import x509  # noqa: PLC0415  # see above

    from croncord.tls.authority import nodes_of  # noqa: PLC0415  # likewise

    return nodes_of(x509.load_der_x509_certificate(certificate_der))
