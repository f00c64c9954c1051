"""Where the cluster is and what opens it: `--url`, `--token`, `--ca`, environment, a node's own files.

A node leaves its address, its admin token and its authority in its data directory. The token is sent to
this machine's own addresses only: whoever answers elsewhere must not get it because of a mistyped
URL. The authority is trusted besides the system's; one that is given is trusted alone.
Requests to this machine's node never go through a proxy.
"""

import ipaddress
import ssl
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from yarl import URL

from croncord.config.settings import default_data_dir, read_key_file
from croncord.domain.public_url import path_before_ours
from croncord.errors import ConfigError
from croncord.net.addresses import HTTP_PORT, address_towards, is_loopback
from croncord.net.proxies import Proxy, proxy_for
from croncord.text.os_errors import os_error_text
from croncord.tls.trust import client_context

DEFAULT_URL = f"http://127.0.0.1:{HTTP_PORT}"


@dataclass(frozen=True)
class Connection:
    """Nodes to try in turn, and the tokens for them."""

    urls: tuple[URL, ...]
    token: str
    """Sent to every url; empty when none was given."""
    local_token: str = ""
    """The admin token of this machine's node, sent to no other machine, when `token` is empty."""
    tls: ssl.SSLContext | None = None
    """Whose certificates are trusted; None for the system's authorities."""
    proxies: Mapping[URL, Proxy] = field(default_factory=dict)
    """The proxies of the nodes that are not reached directly, by origin."""

    def proxy_for(self, url: URL) -> Proxy | None:
        """Return the proxy for requests to that node; None to connect directly."""
        return self.proxies.get(url.origin())

    def token_for(self, url: URL) -> str:
        """Return what to send to that node; empty for nothing."""
        return self.token or (self.local_token if is_this_machine(url) else "")


def find_connection(
    url: str | None, token: str | None, environment: Mapping[str, str], ca: str | None = None
) -> Connection:
    """Return the connection that the options and the environment name.

    Raises ConfigError for an address that is none and for a file that cannot be read.
    """
    data_dir = local_data_dir(environment)
    local_ca = data_dir / "ca.pem"
    local_url = _left(data_dir / "address")
    given = url or environment.get("CRONCORD_URL") or local_url or DEFAULT_URL
    urls = tuple(_address(part.strip()) for part in given.split(",") if part.strip())
    if not urls:
        raise ConfigError(
            f"{given!r} contains no URL", hint=f"Specify a node URL, such as {DEFAULT_URL}."
        )
    chosen = token or environment.get("CRONCORD_TOKEN") or ""
    if not chosen and (file := environment.get("CRONCORD_TOKEN_FILE")):
        chosen = _read_token(Path(file))
    local = "" if chosen else _left(data_dir / "admin.token")
    tls = None
    if any(url.scheme == "https" for url in urls):
        given_ca = ca or environment.get("CRONCORD_CA_FILE")
        tls = _trust(Path(given_ca), alone=True) if given_ca else None
        if tls is None and _is_there(local_ca):
            tls = _trust(local_ca, alone=False)
    remote = [it.origin() for it in urls if not _is_local_node(it, local_url)]
    return Connection(
        urls=urls,
        token=_check_token(chosen),
        local_token=_check_token(local),
        tls=tls,
        proxies={it: proxy for it in remote if (proxy := proxy_for(it, environment))},
    )


def is_this_machine(url: URL) -> bool:
    """Return whether the address, a number or localhost, is one of this machine's own."""
    host = url.host or ""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return is_loopback(host)
    return is_loopback(host) or address_towards(str(url)).strip("[]") == host


def _is_local_node(url: URL, local_url: str) -> bool:
    """Return whether the URL has an address of this machine, or the host name in the data directory."""
    try:
        return is_this_machine(url) or url.host == URL(local_url).host
    except ValueError:
        return False


def _is_there(path: Path) -> bool:
    try:
        return path.exists()
    except OSError:
        return False  # another user's directory


def _trust(path: Path, *, alone: bool) -> ssl.SSLContext:
    try:
        return client_context(path, system_cas=not alone)
    except ssl.SSLError:
        raise ConfigError(
            f"ca: {path} contains no certificate",
            hint="Use a PEM file with a BEGIN CERTIFICATE line.",
        ) from None
    except OSError as e:
        raise ConfigError(
            f"ca: cannot read {path}: {os_error_text(e)}", hint="Check --ca and CRONCORD_CA_FILE."
        ) from e


def local_data_dir(environment: Mapping[str, str]) -> Path:
    """Return where this machine's node keeps its data, unless its settings say otherwise."""
    return Path(environment.get("CRONCORD_DATA_DIR") or default_data_dir(environment))


def _address(text: str) -> URL:
    try:
        url = URL(text)
        usable = url.scheme in {"http", "https"} and bool(url.host)
    except ValueError:
        usable = False
    if not usable:
        raise ConfigError(
            f"{text!r} is not a valid node URL",
            hint=f"Include the scheme, for example {DEFAULT_URL}.",
        )
    return url.origin().with_path(path_before_ours(url.path))


def _read_token(path: Path) -> str:
    return read_key_file(path, "CRONCORD_TOKEN_FILE")


def _left(path: Path) -> str:
    """Read what this machine's node left there, if there is one and it may be read."""
    try:
        return path.read_text("utf-8").strip()
    except OSError:
        return ""  # no node here, or another user's: the answer to the call will say what to do


def _check_token(token: str) -> str:
    if not token.isascii() or not token.isprintable() or " " in token:
        raise ConfigError(
            "the token contains invalid characters",
            hint="Copy the token again. It contains only ASCII letters, digits and punctuation, and no spaces.",
        )
    return token
