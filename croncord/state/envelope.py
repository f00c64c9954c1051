"""The envelope around the encoded command in a Raft log entry.

The format is msgpack `[version, request ID, command bytes]`. The request ID is 16 random bytes
chosen by the proposer. It matches the applied entry to the waiting caller and makes repeated
proposals idempotent (see `requests`).
"""

import msgspec

VERSION = 1
REQUEST_ID_BYTES = 16

_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(tuple[int, bytes, bytes])
_PREFIX = b"\x93\x01\xc4\x10"
"""Array of three, version 1, 16 bytes follow. Lets the engine find the ID without decoding."""


def wrap(request_id: bytes, command: bytes) -> bytes:
    """Wrap an encoded command in an envelope."""
    if len(request_id) != REQUEST_ID_BYTES:
        raise ValueError("a request id has 16 bytes")
    return _encoder.encode((VERSION, request_id, command))


def unwrap(entry: bytes) -> tuple[bytes, bytes]:
    """Return the request ID and command bytes. Raises ValueError for an invalid entry."""
    version, request_id, command = _decoder.decode(entry)
    if version != VERSION or len(request_id) != REQUEST_ID_BYTES:
        raise ValueError(f"entry version {version} is not supported; upgrade this node")
    return request_id, command


def request_id_of(entry: bytes) -> bytes | None:
    """Return the request ID without decoding, or None if the entry is not an envelope."""
    if entry[:4] != _PREFIX:
        return None
    return entry[4 : 4 + REQUEST_ID_BYTES]
