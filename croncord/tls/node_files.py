"""Where a node's certificate is, and whom it must name."""

from pathlib import Path

import msgspec


class TlsFiles(msgspec.Struct, frozen=True, kw_only=True):
    """Paths of a node's certificate, private key and CA certificate."""

    cert: Path
    key: Path
    ca: Path


class Identity(msgspec.Struct, frozen=True, kw_only=True):
    """The identity that the certificate must match."""

    name: str
    host: str
    """The node's advertised HTTP host; empty for a worker, which accepts no connections."""
