"""Connection settings from `--url`, `--token`, `--ca`, the environment and the local node.

A node stores its URL, admin token and CA certificate in its data directory. That token is sent only
to this host's own addresses, so that a mistyped URL cannot leak it. That CA is trusted in addition
to the system's CAs, whereas an explicitly given CA replaces them. Requests to the local node never
use a proxy.
"""

import ipaddress
import ssl
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from yarl import URL

from croncord.config.local_files import default_data_dir, read_key_file
from croncord.domain.public_url import prefix_of_path
from croncord.errors import ConfigError
from croncord.net.addresses import DEFAULT_URL, address_towards, is_loopback
from croncord.net.proxies import Proxy, proxy_for
from croncord.text.os_errors import os_error_text
from croncord.tls.trust import client_context


@dataclass(frozen=True)
class Connection:
    """The nodes to try in order, with their tokens, CAs and proxies."""

    urls: tuple[URL, ...]
    token: str = field(repr=False)
    """Sent to every URL; empty if none was given."""
    local_token: str = field(default="", repr=False)
    """The local node's admin token. Used if `token` is empty, and never sent to another host."""
    tls: ssl.SSLContext | None = None
    """None to trust the system's CAs."""
    proxies: Mapping[URL, Proxy] = field(default_factory=dict)
    """The proxies of the nodes that are not reached directly, by origin."""

    def proxy_for(self, url: URL) -> Proxy | None:
        return self.proxies.get(url.origin())

    def token_for(self, url: URL) -> str:
        """Return the token to send to that node; empty for none."""
        return self.token or (self.local_token if is_this_machine(url) else "")


def find_connection(
    url: str | None, token: str | None, environment: Mapping[str, str], ca: str | None = None
) -> Connection:
    """Build the connection from the options and the environment.

    Raises ConfigError for an invalid URL or an unreadable file.
    """
    data_dir = local_data_dir(environment)
    local_url = _read_local_file(data_dir / "address")
    urls = _parse_urls(url or environment.get("CRONCORD_URL") or local_url or DEFAULT_URL)
    given_token = token or _token_from(environment)
    local_token = "" if given_token else _read_local_file(data_dir / "admin.token")
    tls = None
    if any(it.scheme == "https" for it in urls):
        tls = _tls_context(ca or environment.get("CRONCORD_CA_FILE"), data_dir / "ca.pem")
    remote = [it.origin() for it in urls if not _is_local_node(it, local_url)]
    return Connection(
        urls=urls,
        token=_check_token(given_token),
        local_token=_check_token(local_token),
        tls=tls,
        proxies={it: proxy for it in remote if (proxy := proxy_for(it, environment))},
    )


def is_this_machine(url: URL) -> bool:
    """Whether the URL's host is `localhost` or one of this host's IP addresses."""
    host = url.host or ""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return is_loopback(host)
    return is_loopback(host) or address_towards(str(url)).strip("[]") == host


def _is_local_node(url: URL, local_url: str) -> bool:
    """Whether the URL has a local IP address or the host name stored in the data directory."""
    try:
        return is_this_machine(url) or url.host == URL(local_url).host
    except ValueError:
        return False


def _exists(path: Path) -> bool:
    try:
        return path.exists()
    except OSError:
        return False  # another user's directory


def _tls_context(given_ca: str | None, local_ca: Path) -> ssl.SSLContext | None:
    """Trust only a given CA, or else the system's CAs and that of the local node, if any."""
    if given_ca:
        return _trust(Path(given_ca), alone=True)
    if _exists(local_ca):
        return _trust(local_ca, alone=False)
    return None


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
    """Return the local node's presumed data directory. Its configuration file is not read."""
    return Path(environment.get("CRONCORD_DATA_DIR") or default_data_dir(environment))


def _parse_urls(text: str) -> tuple[URL, ...]:
    urls = tuple(_parse_url(part.strip()) for part in text.split(",") if part.strip())
    if not urls:
        raise ConfigError(
            f"{text!r} contains no URL", hint=f"Specify a node URL, such as {DEFAULT_URL}."
        )
    return urls


def _parse_url(text: str) -> URL:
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
    return url.origin().with_path(prefix_of_path(url.path))


def _token_from(environment: Mapping[str, str]) -> str:
    if token := environment.get("CRONCORD_TOKEN"):
        return token
    if file := environment.get("CRONCORD_TOKEN_FILE"):
        if token := read_key_file(Path(file), "CRONCORD_TOKEN_FILE"):
            return token
        raise ConfigError(f"CRONCORD_TOKEN_FILE: {file} is empty")
    return ""


def _read_local_file(path: Path) -> str:
    """Read a file of the local node; empty if it is missing or unreadable."""
    try:
        return path.read_text("utf-8").strip()
    except OSError:
        return ""  # no local node, or another user's; the API error will give a hint


def _check_token(token: str) -> str:
    if not token.isascii() or not token.isprintable() or " " in token:
        raise ConfigError(
            "the token contains invalid characters",
            hint="Copy the token again. It contains only ASCII letters, digits and punctuation, and no spaces.",
        )
    return token
