"""Byte streams for Raft connections: a plain socket, or TLS over a socket.

OpenSSL uses memory buffers, and only this module moves bytes between them and the socket. A write
therefore never needs a read, and unsent data stays buffered here.
"""

import contextlib
import socket
import ssl
from typing import Final, Protocol

from croncord.tls import UNTRUSTED_CODES
from croncord.tls.node_certificate import names_in

_TLS_HANDSHAKE: Final = b"\x16"
"""Only TLS starts with this byte. A plain hello is short, so its length prefix starts with 0."""
_CHUNK_BYTES: Final = 256 * 1024
"""Maximum bytes to encrypt at once. More is accepted only after the kernel has taken them."""


class Stream(Protocol):
    """A non-blocking socket, possibly with TLS over it."""

    @property
    def is_open(self) -> bool:
        """Whether data can be sent."""

    @property
    def peer_names(self) -> frozenset[str] | None:
        """Node names in the peer's certificate, or None without TLS."""

    @property
    def wants_to_send(self) -> bool:
        """Whether buffered bytes are waiting to be sent."""

    def recv(self, limit: int) -> bytes:
        """Return received data, or b"" at EOF. Raises BlockingIOError, OSError."""

    def send(self, data: bytes | memoryview) -> int:
        """Send some data and return the byte count. Raises BlockingIOError, OSError."""

    def push(self) -> None:
        """Flush buffered bytes to the socket. Raises BlockingIOError if it is full."""


class PlainStream:
    """A socket without TLS."""

    is_open = True
    peer_names = None
    wants_to_send = False

    def __init__(self, sock: socket.socket) -> None:
        self.recv = sock.recv
        self.send = sock.send

    def push(self) -> None:
        """Do nothing, because a plain stream has no buffer."""


class EitherStream:
    """Server stream during a migration to TLS, which detects TLS from the first byte."""

    def __init__(self, sock: socket.socket, context: ssl.SSLContext) -> None:
        self._socket = sock
        self._context = context
        self._stream: Stream | None = None

    @property
    def is_open(self) -> bool:
        """Whether data can be sent."""
        return self._stream is not None and self._stream.is_open

    @property
    def peer_names(self) -> frozenset[str] | None:
        """Node names in the peer's certificate, or None without TLS."""
        return self._stream.peer_names if self._stream else None

    @property
    def wants_to_send(self) -> bool:
        """Whether buffered bytes are waiting to be sent."""
        return self._stream is not None and self._stream.wants_to_send

    def recv(self, limit: int) -> bytes:
        """Return received data, or b"" at EOF. Raises BlockingIOError, OSError."""
        if self._stream is None:
            first = self._socket.recv(1, socket.MSG_PEEK)
            is_tls = first[:1] == _TLS_HANDSHAKE
            self._stream = (
                TlsStream(self._socket, self._context, is_client=False)
                if is_tls
                else PlainStream(self._socket)
            )
        return self._stream.recv(limit)

    def send(self, data: bytes | memoryview) -> int:
        """Send some data and return the byte count. Raises BlockingIOError, OSError."""
        if self._stream is None:
            raise BlockingIOError
        return self._stream.send(data)

    def push(self) -> None:
        """Flush buffered bytes to the socket. Raises BlockingIOError if it is full."""
        if self._stream is not None:
            self._stream.push()


class TlsStream:
    """One end of a TLS connection."""

    def __init__(self, sock: socket.socket, context: ssl.SSLContext, *, is_client: bool) -> None:
        self._socket = sock
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=not is_client)
        self._ciphertext = b""
        self._is_client = is_client
        self._is_begun = False
        self.is_open = False
        """Whether the handshake is done, so that data can be sent."""

    @property
    def peer_names(self) -> frozenset[str] | None:
        """Node names in the peer's verified certificate."""
        certificate = self._tls.getpeercert(binary_form=True)
        return names_in(certificate) if certificate else frozenset()

    @property
    def wants_to_send(self) -> bool:
        """Whether buffered bytes are waiting to be sent."""
        return bool(self._ciphertext or self._outgoing.pending) or (
            self._is_client and not self._is_begun
        )

    def recv(self, limit: int) -> bytes:
        """Return received data, or b"" at EOF. Raises BlockingIOError, OSError."""
        data = self._socket.recv(limit)
        if not data:
            return b""
        self._incoming.write(data)
        try:
            if not self.is_open and not self._handshake():
                raise BlockingIOError
            return self._read_plaintext()
        except ssl.SSLError as error:
            self._send_alert()
            raise ConnectionError(_reason(error)) from error

    def _read_plaintext(self) -> bytes:
        parts: list[bytes] = []
        try:
            while part := self._tls.read(_CHUNK_BYTES):
                parts.append(part)
        except ssl.SSLWantReadError:
            if not parts:
                raise BlockingIOError from None
        except ssl.SSLZeroReturnError:
            pass  # clean TLS shutdown; return the data before it
        return b"".join(parts)

    def _handshake(self) -> bool:
        self._is_begun = True
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        self.is_open = True
        return True

    def send(self, data: bytes | memoryview) -> int:
        self.push()
        if self._ciphertext or not self.is_open:
            raise BlockingIOError
        part = data[:_CHUNK_BYTES]
        self._tls.write(part)
        with contextlib.suppress(BlockingIOError):
            self.push()
        return len(part)

    def push(self) -> None:
        """Flush buffered bytes to the socket. Raises BlockingIOError if it is full."""
        if self._is_client and not self._is_begun:
            self._handshake()
        self._ciphertext += self._outgoing.read()
        while self._ciphertext:
            sent = self._socket.send(self._ciphertext)
            self._ciphertext = self._ciphertext[sent:]

    def _send_alert(self) -> None:
        """Send the pending TLS alert if that is possible without blocking."""
        with contextlib.suppress(OSError):
            self.push()


def _reason(error: ssl.SSLError) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        if error.verify_code in UNTRUSTED_CODES:
            return "its certificate is not signed by this cluster's CA"
        return f"its certificate is invalid: {error.verify_message}"
    text = (error.reason or str(error)).lower().replace("_", " ")
    if "alert" in text and ("unknown ca" in text or "certificate" in text):
        return f"it rejected this node's certificate ({text})"
    if text in {"wrong version number", "record layer failure", "packet length too long"}:
        return "it does not use TLS"
    return f"TLS handshake failed ({text})"
