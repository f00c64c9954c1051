"""Parsing of the `If-Match` and `If-None-Match` headers (RFC 9110, 13.1)."""

import re
from typing import Final, Literal

from aiohttp import web

from croncord.errors import Malformed

ANY: Final = "*"
Header = Literal["If-Match", "If-None-Match"]
_TAG: Final = re.compile(r'(?:W/)?"([^"]*)"')
"""Weak ETags count as strong ones, because a compressing proxy turns `"3"` into `W/"3"`."""


def tags_in(request: web.Request, header: Header) -> frozenset[str] | None:
    """Return the header's ETags, {ANY} for `*`, or None if it is absent. Raises Malformed."""
    if header not in request.headers:
        return None
    text = ",".join(request.headers.getall(header)).strip()
    if text == ANY:
        return frozenset({ANY})
    tags = _TAG.findall(text)
    if not tags or _TAG.sub("", text).strip(", \t"):
        raise Malformed(
            f"{header}: {text[:64]!r} is not a valid list of ETags",
            hint='Send the ETag from a GET response, including the quotes, for example "3".',
        )
    return frozenset(tags)
