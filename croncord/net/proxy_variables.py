"""The proxy environment variables as text. Workers need only these, and no URL library."""

import re
from collections.abc import Mapping
from typing import Final
from urllib.parse import unquote

PROXY_VARIABLES: Final = (
    "https_proxy",
    "HTTPS_PROXY",
    "http_proxy",
    "HTTP_PROXY",
    "no_proxy",
    "NO_PROXY",
)
_SCHEME: Final = re.compile(r"([a-z][a-z0-9+.-]*)://", re.IGNORECASE)


def has_credentials(value: str) -> bool:
    """Return whether the value of a proxy variable contains a user name or password."""
    return "@" in value


def without_passwords(text: str, environment: Mapping[str, str]) -> str:
    """Return the text with the proxy passwords of the environment masked."""
    for name in PROXY_VARIABLES:
        if password := split_proxy(environment.get(name, "").strip())[1].partition(":")[2]:
            text = text.replace(password, "***").replace(unquote(password), "***")
    return text


def split_proxy(value: str) -> tuple[str, str, str]:
    """Return scheme, credentials and address. Unlike a URL parser, allow / and # in a password."""
    prefix = _SCHEME.match(value)
    scheme, rest = (prefix[1].lower(), value[prefix.end() :]) if prefix else ("http", value)
    credentials, _, address = rest.rpartition("@")
    return scheme, credentials, address
