"""Protocol detection for new connections: TLS from a node, other TLS, or plain text. No I/O."""

from typing import Final, Literal

from croncord.tls.caller import NODE_PROTOCOL

ConnectionKind = Literal["node", "tls", "plain"]

HELLO_BYTES_MAX: Final = 8 * 1024
"""A ClientHello has about 500 bytes, or 2,000 with post-quantum keys."""
_HANDSHAKE: Final = 0x16
_HEADER_BYTES: Final = 5
_MARK: Final = bytes([len(NODE_PROTOCOL)]) + NODE_PROTOCOL.encode()
"""The protocol name as encoded in the ALPN list (RFC 7301)."""


def sniff_protocol(first_bytes: bytes) -> ConnectionKind | None:
    """Classify a connection by its first bytes, or return None if more are needed.

    The protocol name may be anywhere in the ClientHello. A false match is harmless: it only causes
    that client to be asked for a certificate.
    """
    if not first_bytes:
        return None
    if first_bytes[0] != _HANDSHAKE:
        return "plain"
    if len(first_bytes) < _HEADER_BYTES:
        return None
    end = min(_HEADER_BYTES + int.from_bytes(first_bytes[3:5]), HELLO_BYTES_MAX)
    if _MARK in first_bytes[:end]:
        return "node"
    return "tls" if len(first_bytes) >= end else None
