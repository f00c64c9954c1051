"""Reverse proxy support: the URL that the browser requested and the client's IP address.

Forwarding headers can be forged, so they are accepted only from `trusted_proxies`. The path prefix
of the public URL is removed before routing, if the proxy left it in, and is added to every local
URL in the response.
"""

import ipaddress
import re
from collections.abc import Iterable, Sequence
from typing import Any, Final, NamedTuple

from aiohttp import web
from multidict import CIMultiDict
from yarl import URL

from croncord.domain.public_url import DEFAULT_PORTS, PublicAddress, public_address
from croncord.net.addresses import Network
from croncord.web.app_keys import SERVICES, SITE

_WHOLE_SITE: Final = re.compile(r"; Path=/(?=;|$)")


class RequestOrigin(NamedTuple):
    """The base URL that a browser requested."""

    origin: str
    host: str
    is_https: bool
    """Whether cookies are restricted to HTTPS."""
    root: str = ""
    """Path prefix of all local URLs, or empty."""
    is_public: bool = False
    """Whether this is the cluster's public URL."""

    @property
    def url(self) -> str:
        """The origin with the path prefix."""
        return self.origin + self.root


class ForwardedInfo(NamedTuple):
    """Client IP address, host and scheme as reported by trusted proxies."""

    address: str
    host: str
    scheme: str


_ORIGIN: web.RequestKey[RequestOrigin] = web.RequestKey("origin", RequestOrigin)


def visit_of(request: web.Request) -> RequestOrigin:
    found: RequestOrigin | None = request.get(_ORIGIN)
    if found is not None:
        return found
    host = request.headers.get("Host", "")
    return RequestOrigin(f"{request.scheme}://{host}", host, request.app[SITE].tls)


def site_of(request: web.Request) -> str:
    """Return the base URL for external clients: the public URL if set, else the requested one."""
    rule = request.app[SERVICES].replica.state.notify_rule
    reached_at = rule.reached_at or request.app[SITE].public_url
    return reached_at.rstrip("/") if public_address(reached_at) else visit_of(request).url


def install_proxy_handling(server: web.Server, app: web.Application) -> None:
    """Apply `resolve_proxies` to every request that the server creates."""
    make = server.request_factory

    def request_as_sent(*parts: Any) -> web.BaseRequest:
        request = make(*parts)
        assert isinstance(request, web.Request), "it is the application's server"
        site = app[SITE]
        public = public_address(app[SERVICES].replica.state.notify_rule.reached_at)
        return resolve_proxies(request, public, site.trusted_proxies, is_tls=site.tls)

    server.request_factory = request_as_sent


def resolve_proxies(
    request: web.Request, public: PublicAddress | None, trusted: Sequence[Network], *, is_tls: bool
) -> web.Request:
    """Return the request with the client's IP address, its `RequestOrigin` and no path prefix."""
    proxied = forwarded_info(request, trusted) if trusted else None
    if proxied is None and public is None:
        return request
    host = _requested_host(request, proxied, public)
    root = public.path if public and _is_below(public.path, request.rel_url.raw_path) else ""
    changes: dict[str, Any] = {"remote": proxied.address} if proxied else {}
    if root:
        changes["rel_url"] = _without_prefix(request.rel_url, root)
    if public and public.is_at(host, with_port=proxied is None):
        # Links need the public prefix, such as `/cron`, even if the proxy has removed it.
        origin = RequestOrigin(
            public.origin, host, public.scheme == "https", public.path, is_public=True
        )
    elif proxied and proxied.scheme:  # the browser may use HTTPS although the proxy sends HTTP
        origin = RequestOrigin(f"{proxied.scheme}://{host}", host, proxied.scheme == "https", root)
    else:
        origin = RequestOrigin(f"{request.scheme}://{host}", host, is_tls, root)
    resolved = request.clone(**changes) if changes else request
    resolved[_ORIGIN] = origin
    return resolved


def _requested_host(
    request: web.Request, proxied: ForwardedInfo | None, public: PublicAddress | None
) -> str:
    """Return the host in the browser's URL."""
    if proxied and proxied.host:
        return proxied.host
    if proxied and public:
        return public.host  # the Host header has the proxy's internal name for this node
    return request.headers.get("Host", "")


def _without_prefix(url: URL, root: str) -> URL:
    path = url.raw_path.removeprefix(root) or "/"
    return URL.build(path=path, query_string=url.raw_query_string, encoded=True)


def _is_below(root: str, path: str) -> bool:
    return bool(root) and (path == root or path.startswith(f"{root}/"))


def forwarded_info(request: web.BaseRequest, trusted: Sequence[Network]) -> ForwardedInfo | None:
    """Parse the forwarding headers. Return None unless a trusted proxy sent them.

    The client is the last address in the chain that is not a trusted proxy. If `Forwarded` and
    `X-Forwarded-For` disagree, one of them is forged, and the proxy's own address is used.
    """
    peer = request.remote or ""
    headers = request.headers
    forwarded = request.forwarded
    names = ("X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto")
    if not _is_trusted(peer, trusted) or not (forwarded or any(map(headers.get, names))):
        return None
    by_field = [_items(headers.getall(name, ())) for name in names]
    addresses = {
        _client_address(hops, peer, trusted)
        for hops in (by_field[0], [each["for"] for each in forwarded if "for" in each])
        if hops
    }
    first = forwarded[0] if forwarded else {}
    scheme = next(iter(by_field[2]), first.get("proto", "")).lower()
    return ForwardedInfo(
        address=addresses.pop() if len(addresses) == 1 else peer,
        host=next(iter(by_field[1]), first.get("host", "")),
        scheme=scheme if scheme in DEFAULT_PORTS else "",
    )


def _items(values: Iterable[str]) -> list[str]:
    return [item.strip() for value in values for item in value.split(",") if item.strip()]


def _client_address(hops: Sequence[str], peer: str, trusted: Sequence[Network]) -> str:
    found = peer
    for text in reversed(hops):
        address = _address(text)
        if not address:
            break
        found = address
        if not _is_trusted(found, trusted):
            break
    return found


def _address(text: str) -> str:
    """Return the IP address in `192.0.2.1:4711` or `[2001:db8::1]:4711`, or empty if invalid."""
    bare = text.partition("]")[0].removeprefix("[") if "[" in text else text
    if bare.count(":") == 1:
        bare = bare.partition(":")[0]
    try:
        found = ipaddress.ip_address(bare)
    except ValueError:
        return ""
    return str(getattr(found, "ipv4_mapped", None) or found)


def _is_trusted(address: str, trusted: Sequence[Network]) -> bool:
    plain = _address(address)
    return bool(plain) and any(ipaddress.ip_address(plain) in network for network in trusted)


def add_path_prefix(origin: RequestOrigin, headers: CIMultiDict[str]) -> None:
    """Add the path prefix to redirects and cookie paths."""
    if not origin.root:
        return
    location = headers.get("Location", "")
    if location.startswith("/"):
        headers["Location"] = origin.root + location
    for cookie in headers.popall("Set-Cookie", []):
        headers.add("Set-Cookie", _WHOLE_SITE.sub(f"; Path={origin.root}", cookie))
