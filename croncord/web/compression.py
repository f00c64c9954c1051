"""Response compression with zstd or gzip.

Only complete responses to GET are compressed. That leaves out streams and downloads, and also new
tokens, webhook URLs and join commands, which only the response to a POST shows: the size of a
compressed response can reveal a secret that stands beside reflected input (BREACH).
"""

import re
import sys
import zlib
from functools import lru_cache
from typing import Final, Literal

from aiohttp import hdrs, web
from aiohttp.typedefs import Handler

from croncord.clock.pacing import checkpoint
from croncord.web import auth
from croncord.web.app_keys import is_public

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd

Encoding = Literal["zstd", "gzip"]

BYTES_MIN: Final = 1024
"""A smaller response fits into one packet anyway."""
CHUNK_BYTES: Final = 128 * 1024
"""Compressed at once, in about a millisecond."""
_PREFERRED: Final[tuple[Encoding, ...]] = ("zstd", "gzip")
"""zstd needs a third of the CPU time, but browsers accept it only with HTTPS."""
_GZIP_FORMAT: Final = 16 + zlib.MAX_WBITS
_REFUSED: Final = re.compile(r"q=0(\.0*)?")


@web.middleware
async def compress_responses(request: web.Request, handler: Handler) -> web.StreamResponse:
    response = await handler(request)
    match response:
        case web.Response(status=200, body=bytes(body)) if _may_compress(request, response, body):
            response.headers.add(hdrs.VARY, hdrs.ACCEPT_ENCODING)
            if encoding := accepted_encoding(request):
                response.body = await compressed(body, encoding)
                response.headers[hdrs.CONTENT_ENCODING] = encoding
    return response


def _may_compress(request: web.Request, response: web.Response, body: bytes) -> bool:
    if request.method != hdrs.METH_GET or len(body) < BYTES_MIN:
        return False
    # Nodes do not decompress, and the URLs of setup links and webhooks are secrets.
    if is_public(request.path) and not request.path.startswith("/docs"):
        return False
    # An ETag is a job's version, which clients send back, so it cannot vary with the encoding.
    if hdrs.ETAG in response.headers:
        return False
    kind = response.content_type
    is_text = kind.startswith("text/") or kind.endswith(("json", "+xml"))
    return is_text and not auth.has_unmasked_token(request, body)


def accepted_encoding(request: web.Request) -> Encoding | None:
    """Return the encoding to use for this client, if it accepts one."""
    return _choose(request.headers.get(hdrs.ACCEPT_ENCODING, "")[:200])


@lru_cache(maxsize=32)
def _choose(header: str) -> Encoding | None:
    offers = (it.partition(";") for it in header.lower().split(","))
    accepted = {
        name.strip() for name, _, weight in offers if not _REFUSED.fullmatch(weight.strip())
    }
    return next((it for it in _PREFERRED if it in accepted), None)


async def compressed(body: bytes, encoding: Encoding, level: int = 1) -> bytes:
    """Compress in chunks, so that a large body does not block the event loop."""
    compressor = (
        zstd.ZstdCompressor(level)
        if encoding == "zstd"
        else zlib.compressobj(level, wbits=_GZIP_FORMAT)
    )
    view = memoryview(body)
    chunks = []
    for start in range(0, len(body), CHUNK_BYTES):
        if start:
            await checkpoint()
        chunks.append(compressor.compress(view[start : start + CHUNK_BYTES]))
    return b"".join([*chunks, compressor.flush()])
