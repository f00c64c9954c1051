"""How a browser came here: which address it asked, and from where, also through proxies.

Proxies tell that in headers that anybody can write, so they count only from the addresses that the
setting `trusted_proxies` names. A path of the public address is taken off before anything looks at the
request, whether the proxy left it there or not, and put before every address of ours in the answer.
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


class Visit(NamedTuple):
    """The address that a browser asked for."""

    origin: str
    host: str
    is_https: bool
    """Whether cookies are for HTTPS only."""
    root: str = ""
    """The path before each of ours; empty for none."""
    is_public: bool = False
    """Whether it is the address that all nodes share."""

    @property
    def url(self) -> str:
        """Where our own paths begin."""
        return self.origin + self.root


class Told(NamedTuple):
    """What trusted proxies say of a request."""

    address: str
    host: str
    scheme: str


_VISIT: web.RequestKey[Visit] = web.RequestKey("visit", Visit)


def visit_of(request: web.Request) -> Visit:
    """Return how the browser came here."""
    found: Visit | None = request.get(_VISIT)
    if found is not None:
        return found
    host = request.headers.get("Host", "")
    return Visit(f"{request.scheme}://{host}", host, request.app[SITE].tls)


def site_of(request: web.Request) -> str:
    """Return where our own paths begin for programs elsewhere: the public address, if there is one."""
    rule = request.app[SERVICES].replica.state.notify_rule
    reached_at = rule.reached_at or request.app[SITE].public_url
    return reached_at.rstrip("/") if public_address(reached_at) else visit_of(request).url


def take_requests_as_sent(server: web.Server, app: web.Application) -> None:
    """Have the server's requests carry the person's address and our own path, and know their visit."""
    make = server.request_factory

    def request_as_sent(*parts: Any) -> web.BaseRequest:
        request = make(*parts)
        assert isinstance(request, web.Request), "it is the application's server"
        site = app[SITE]
        public = public_address(app[SERVICES].replica.state.notify_rule.reached_at)
        return as_sent(request, public, site.trusted_proxies, is_tls=site.tls)

    server.request_factory = request_as_sent


def as_sent(
    request: web.Request, public: PublicAddress | None, trusted: Sequence[Network], *, is_tls: bool
) -> web.Request:
    """Return the request as it was before proxies passed it on."""
    told = told_by_proxies(request, trusted) if trusted else None
    if told is None and public is None:
        return request
    host = (told and told.host) or request.headers.get("Host", "")
    root = public.path if public and _is_below(public.path, request.rel_url.raw_path) else ""
    changes: dict[str, Any] = {"remote": told.address} if told else {}
    if root:
        url = request.rel_url
        own_path = url.raw_path.removeprefix(root) or "/"
        changes["rel_url"] = URL.build(
            path=own_path, query_string=url.raw_query_string, encoded=True
        )
    if public and told and not told.host:
        host = public.host  # the header has the proxy's own name for us
    if public and public.is_at(host, with_port=told is None):
        visit = Visit(public.origin, host, public.scheme == "https", public.path, is_public=True)
    else:
        scheme = (told and told.scheme) or request.scheme
        is_https = scheme == "https" if told and told.scheme else is_tls
        visit = Visit(f"{scheme}://{host}", host, is_https, root)
    sent = request.clone(**changes) if changes else request
    sent[_VISIT] = visit
    return sent


def _is_below(root: str, path: str) -> bool:
    return bool(root) and (path == root or path.startswith(f"{root}/"))


def told_by_proxies(request: web.BaseRequest, trusted: Sequence[Network]) -> Told | None:
    """Return what trusted proxies say; None when the request did not come through one.

    The person is the last one in line whom we do not know as a proxy. Where the two kinds of headers
    name different people one of them was made up, and only the proxy is sure.
    """
    neighbour = request.remote or ""
    headers = request.headers
    forwarded = request.forwarded
    names = ("X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto")
    if not _is_trusted(neighbour, trusted) or not (forwarded or any(map(headers.get, names))):
        return None
    by_field = [_items(headers.getall(name, ())) for name in names]
    addresses = {
        _person(line, neighbour, trusted)
        for line in (by_field[0], [each["for"] for each in forwarded if "for" in each])
        if line
    }
    first = forwarded[0] if forwarded else {}
    scheme = next(iter(by_field[2]), first.get("proto", "")).lower()
    return Told(
        address=addresses.pop() if len(addresses) == 1 else neighbour,
        host=next(iter(by_field[1]), first.get("host", "")),
        scheme=scheme if scheme in DEFAULT_PORTS else "",
    )


def _items(values: Iterable[str]) -> list[str]:
    return [item.strip() for value in values for item in value.split(",") if item.strip()]


def _person(line: Sequence[str], neighbour: str, trusted: Sequence[Network]) -> str:
    found = neighbour
    for text in reversed(line):
        address = _address(text)
        if not address:
            break
        found = address
        if not _is_trusted(found, trusted):
            break
    return found


def _address(text: str) -> str:
    """Return the address of `192.0.2.1:4711` or `[2001:db8::1]:4711`; empty for what is none."""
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


def lead_back(visit: Visit, headers: CIMultiDict[str]) -> None:
    """Have redirects and cookies lead to the address that the browser asked."""
    if not visit.root:
        return
    location = headers.get("Location", "")
    if location.startswith("/"):
        headers["Location"] = visit.root + location
    for cookie in headers.popall("Set-Cookie", []):
        headers.add("Set-Cookie", _WHOLE_SITE.sub(f"; Path={visit.root}", cookie))
