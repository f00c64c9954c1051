"""Conversion of Dkron's `http` executor, which sends a request with Go's default client.

The script follows redirects only for GET, HEAD and POST.
"""

import json
import re
from collections.abc import Mapping
from typing import Any

from croncord.features.imports.source_job import Found, Refused
from croncord.features.imports.url_calls import read_headers, url_script
from croncord.text.curl_script import TIMEOUT_SECONDS, Text, UrlCall

_TLS_FILES = {
    "tlsRootCAsFile": "--cacert",
    "tlsCertificateFile": "--cert",
    "tlsCertificateKeyFile": "--key",
}
HTTP_CONFIG = frozenset(
    {"method", "url", "headers", "body", "timeout", "expectCode", "expectBody", "debug"}
    | {"tlsNoVerifyPeer", *_TLS_FILES}
)
_GO_TRUE = ("1", "t", "T", "true", "True", "TRUE")
_GO_REDIRECTS = 9
_SET_BY_GO = ("host", "content-length", "transfer-encoding")
"""Go's client ignores these headers, but curl would send them."""


def take_request(config: Mapping[str, Any], fields: dict[str, Any], found: Found) -> None:
    """Import the executor's settings as a script. Raises Refused."""
    text = {name: "" if config.get(name) is None else str(config[name]) for name in HTTP_CONFIG}
    # After a redirect, curl would repeat other methods without their body.
    follows = text["method"] in ("GET", "HEAD", "POST")
    call = UrlCall(
        url=[text["url"]],
        method=text["method"],
        headers=_headers(text["headers"], found),
        body=[text["body"]],
        timeout_seconds=_timeout(text["timeout"], found),
        redirects=_GO_REDIRECTS if follows else 0,
        options=_tls_options(text, found),
        statuses=[it.strip() for it in text["expectCode"].split(",") if it.strip()] or ["2xx"],
        expected_pattern=text["expectBody"],
    )
    fields["script"] = url_script(call, found)
    if not text["expectCode"].strip(", "):
        found.remarks.append(
            "the job fails unless the status is 2xx, whereas Dkron accepts any status without expectCode"
        )
    if not follows:
        found.remarks.append(f"redirects of the {call.method} request are not followed")
    if text["debug"]:
        found.remarks.append("debug is not imported: the logs show the status and the response")


def _headers(text: str, found: Found) -> list[tuple[str, Text]]:
    try:
        lines = json.loads(text or "[]")
    except (ValueError, RecursionError):
        lines = None
    if not isinstance(lines, list) or not all(isinstance(line, str) for line in lines):
        raise Refused(
            'headers must be a string with a JSON list, such as "[\\"Accept: text/csv\\"]"'
        )
    headers: list[tuple[str, Text]] = []
    for name, value in read_headers(lines, found):
        if name.lower() in _SET_BY_GO:
            found.remarks.append(f"the header {name} is not imported, because Dkron ignores it")
        else:
            headers.append((name, [value]))
    return headers


def _timeout(text: str, found: Found) -> int:
    if re.fullmatch(r"[+-]?[0-9]{1,6}", text):
        return max(0, int(text))
    if text:
        found.remarks.append(
            f"timeout {text[:32]!r} is not a number of seconds below a million; "
            f"the job uses Dkron's default of {TIMEOUT_SECONDS} seconds"
        )
    return TIMEOUT_SECONDS


def _tls_options(text: Mapping[str, str], found: Found) -> list[str]:
    options = []
    if text["tlsNoVerifyPeer"] in _GO_TRUE:
        options.append("--insecure")
    for name, option in _TLS_FILES.items():
        if path := text[name]:
            # In --cert, a colon would begin a password.
            options += [option, re.sub(r"[:\\]", r"\\\g<0>", path) if option == "--cert" else path]
            found.remarks.append(f"the job's user must be able to read {path} ({name}) on the node")
    return options
