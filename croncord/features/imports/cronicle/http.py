"""Conversion of an event of Cronicle's HTTP Request plugin.

In the URL, the headers and the data, the plugin replaces a placeholder such as `[id]` with that
property of the run. Other text in brackets stays.

Only `[event]`, `[event_title]`, `[id]` and `[hostname]` are converted. An event with another
placeholder is rejected.
"""

import re
from typing import Any
from urllib.parse import quote

from croncord.features.imports.cronicle.export import Record
from croncord.features.imports.source_job import Found, Refused, is_on, whole
from croncord.features.imports.url_calls import read_headers, url_script
from croncord.text.curl_script import Text, UrlCall, Variable

_PLACEHOLDER = re.compile(r"(\[[^\]]{1,200}\])")
_VARIABLES = {"id": Variable("CRONCORD_RUN_ID"), "hostname": Variable("CRONCORD_NODE")}
_RUN_PROPERTIES = frozenset(
    {"now", "time_start", "source", "source_event", "source_log", "log_file", "nice_target"}
    | {"plugin_title", "category_title", "command", "cwd", "uid", "gid", "env", "pid"}
    | {"chain_data", "chain_code", "chain_description", "escape_chain_description"}
)
"""A run has these besides the fields of its event."""
_NOT_IN_PCRE = re.compile(r"\\u|\[\^?\]")
"""JavaScript syntax that grep rejects or reads differently."""
_REDIRECTS = 32
_CONNECT_SECONDS = 10


def take_request(event: Record, params: Record, fields: dict[str, Any], found: Found) -> None:
    """Import the plugin's parameters as a script. Raises Refused."""
    url, headers, data = (str(params.get(name) or "") for name in ("url", "headers", "data"))
    if "[header:" in url.lower():
        raise Refused("the URL contains [header: ...]; move it to the event's headers")
    method = str(params.get("method") or "GET").upper()
    follows = is_on(params.get("follow"))
    options = ["--connect-timeout", str(whole(params, "connect_timeout") or _CONNECT_SECONDS)]
    if follows and method == "POST":
        options += ["--post301", "--post302"]  # Cronicle repeats the whole request
    if is_on(params.get("ssl_cert_bypass")):
        options.append("--insecure")
    call = UrlCall(
        url=_filled(url, event, found, is_url=True),
        method=method,
        headers=[
            (name, _filled(value, event, found))
            for name, value in read_headers(headers.strip().split("\n"), found)
            if value
        ],
        body=_filled(data, event, found) if method == "POST" else (),
        timeout_seconds=whole(params, "timeout"),
        redirects=_REDIRECTS if follows else 0,
        options=options,
        statuses=("2xx", "3xx"),
        expected_pattern=_pattern(params, "success_match"),
        error_pattern=_pattern(params, "error_match"),
    )
    fields["script"] = url_script(call, found)
    if call.timeout_seconds:
        found.remarks.append(
            f"the whole request may take {call.timeout_seconds} seconds, whereas Cronicle limits "
            "only the time without data"
        )
    if whole(params, "idle_timeout"):
        found.remarks.append("idle_timeout is not imported")
    if data and method != "POST":
        found.remarks.append("data is not imported, because Cronicle sends it only with POST")
    if event.get("chain"):
        found.remarks.append("the response is not passed to the next job as chain_data")


def _pattern(params: Record, name: str) -> str:
    pattern = str(params.get(name) or "")
    if other := _NOT_IN_PCRE.search(re.sub(r"\\[^u]", "_", pattern)):
        raise Refused(f"{name} contains `{other[0]}`, which grep does not read as JavaScript does")
    return pattern


def _filled(text: str, event: Record, found: Found, *, is_url: bool = False) -> Text:
    """Replace the placeholders in a text. Raises Refused."""
    title = str(event.get("title") or "")
    constants = {
        "event": str(event.get("id") or ""),
        "event_title": quote(title) if is_url else title,
    }
    pieces: list[str | Variable] = []
    for piece in _PLACEHOLDER.split(text):
        path = piece[1:-1].lstrip("./") if _PLACEHOLDER.fullmatch(piece) else ""
        root = re.split(r"[./]", path)[0]
        if path in constants:
            pieces.append(constants[path])
        elif path in _VARIABLES:
            pieces.append(_VARIABLES[path])
            remark = f"the placeholder {piece} becomes ${_VARIABLES[path].name}"
            if remark not in found.remarks:
                found.remarks.append(remark)
        # A run has no `title`, so `sort[title]` is plain text.
        elif root in _RUN_PROPERTIES or (root in event and root != "title"):
            raise Refused(
                f"the request contains the placeholder {piece}, which has no equivalent; "
                "create the job with a script that calls curl"
            )
        else:
            pieces.append(piece)
    return pieces
