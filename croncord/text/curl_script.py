"""The bash script that calls a URL with curl, for the job form and the importers."""

import re
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from croncord.errors import FieldError, Invalid

TIMEOUT_SECONDS: Final = 30

_TOKEN: Final = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]+")
"""A method or a header name (RFC 9110, section 5.6.2)."""
_STATUS: Final = re.compile(r"[1-5]([0-9]{2}|xx)")
_CONTROL: Final = re.compile(r"([\x00-\x08\x0b-\x1f\x7f]+)")
"""An editor would lose or change these characters, so the script has their escape sequences."""
_NOT_TEXT: Final = re.compile(r"[\x00\ud800-\udfff]")
_METHODS_WITH_BODY: Final = ("POST", "PUT", "PATCH")


class Variable(NamedTuple):
    """An environment variable of the run."""

    name: str


Text = Sequence[str | Variable]
"""Literal pieces, and variables whose values take their place."""


@dataclass(frozen=True, kw_only=True)
class UrlCall:
    """An HTTP request and the response that counts as a success."""

    url: Text
    method: str = "GET"
    headers: Sequence[tuple[str, Text]] = ()
    body: Text = ()
    timeout_seconds: int = TIMEOUT_SECONDS
    """0 means no limit."""
    redirects: int = 0
    """How many redirects to follow."""
    options: Sequence[str] = ()
    """Further arguments for curl."""
    statuses: Sequence[str] = ("2xx",)
    expected_text: str = ""
    expected_pattern: str = ""
    error_pattern: str = ""
    """Both patterns are Perl-compatible regular expressions."""


def curl_script(call: UrlCall) -> str:
    """Return a script that logs the response and fails unless it is as expected. Raises Invalid.

    It also fails on a connection error, after the timeout, and if a variable is not set.
    """
    if errors := [*_request_errors(call), *_response_errors(call)]:
        raise Invalid(errors)
    lines = [
        "#!/bin/bash",
        "set -euo pipefail",
        'fail() { echo "error: $1" >&2; exit 1; }',
        "",
        *_request_lines(call),
        "",
        "response=$(mktemp)",
        "trap 'rm -f \"$response\"' EXIT",
        " \\\n  ".join(_curl_lines(call)),
        'echo "HTTP $status"',
        # Without a prefix, a `::output` line in the response would be a command to the node.
        "sed 's/^/< /' \"$response\"; echo",
        "",
        *_check_lines(call),
    ]
    return "\n".join(lines) + "\n"


def shown(text: Text) -> str:
    """Return a text with `${NAME}` for its variables."""
    return "".join(f"${{{it.name}}}" if isinstance(it, Variable) else it for it in text)


def has_header(headers: Sequence[tuple[str, Text]], name: str) -> bool:
    return any(own.lower() == name.lower() for own, _ in headers)


def _request_errors(call: UrlCall) -> Iterator[FieldError]:
    url = shown(call.url)
    if not re.match(r"https?://[^/?#]", url, re.IGNORECASE):
        yield FieldError("url", "must begin with http:// or https:// and a host name")
    elif " " in url or not url.isprintable():
        yield FieldError(
            "url", "must not contain spaces or control characters; write a space as %20"
        )
    if not _TOKEN.fullmatch(call.method):
        yield FieldError("method", f"must be a word such as GET or POST, not {call.method[:32]!r}")
    for number, (name, value) in enumerate(call.headers, 1):
        if not _TOKEN.fullmatch(name):
            yield FieldError("headers", f"header {number} must have the form Name: value")
        elif not shown(value).replace("\t", " ").isprintable():
            yield FieldError(
                "headers", f"{name} must not contain line breaks or control characters"
            )
    if _NOT_TEXT.search(shown(call.body)):
        yield FieldError("body", "must be UTF-8 text without NUL characters")
    elif shown(call.body) and call.method == "HEAD":
        yield FieldError("body", "cannot be sent with the method HEAD")


def _response_errors(call: UrlCall) -> Iterator[FieldError]:
    if not call.statuses or not all(map(_STATUS.fullmatch, call.statuses)):
        yield FieldError("statuses", "must be status codes such as 200, 204 or 2xx")
    expected = call.expected_text + call.expected_pattern + call.error_pattern
    if _NOT_TEXT.search(expected) or "\n" in call.expected_text:
        yield FieldError("expected_text", "must be one line of UTF-8 text")
    elif expected and call.method == "HEAD":
        yield FieldError("expected_text", "cannot be checked, because a HEAD response has no body")


def _has_variable(text: Text) -> bool:
    return any(isinstance(piece, Variable) for piece in text)


def _sends_body(call: UrlCall) -> bool:
    # Some servers reject these methods without a Content-Length.
    return bool(shown(call.body)) or call.method in _METHODS_WITH_BODY


def _request_lines(call: UrlCall) -> Iterator[str]:
    """Assign the request to variables, so that an unset variable stops the script before curl."""
    yield f"url={_word(call.url)}"
    if _has_variable(call.url):
        yield "[[ $url != *[[:space:]]* ]] || fail 'the URL contains a space or a line break'"
    if call.headers:
        yield "headers=("
        for name, value in call.headers:
            # For curl, `Name:` removes a header and `Name;` sends an empty one.
            yield "  " + _word([f"{name}: ", *value] if shown(value).strip() else [f"{name};"])
        yield ")"
    if any(_has_variable(value) for _, value in call.headers):
        yield "[[ ${headers[*]} != *[$'\\r\\n']* ]] || fail 'a header contains a line break'"
    if _sends_body(call):
        yield f"body={_word(call.body)}"


def _curl_lines(call: UrlCall) -> Iterator[str]:
    """Possible secrets go through pipes, because every user of a host can read a command line."""
    # --disable skips ~/.curlrc, and works only as the first option.
    yield "status=$(curl --disable --silent --show-error --globoff"
    options = ["--max-time", str(call.timeout_seconds)] if call.timeout_seconds else []
    # Only on request, because curl then fails on a faulty Content-Encoding, such as UTF-8.
    if has_header(call.headers, "Accept-Encoding"):
        options += ["--compressed"]
    if call.method == "HEAD":
        options += ["--head"]
    # With --request, curl would keep the method but drop the body after a redirect.
    elif call.method != ("POST" if _sends_body(call) else "GET"):
        options += ["--request", call.method]
    if call.redirects:
        options += ["--location", "--max-redirs", str(call.redirects)]
        options += ["--proto-redir", "=http,https"]
    if options := [*options, *call.options]:
        yield shlex.join(options)
    if call.headers:
        yield "--header @<(printf '%s\\n' \"${headers[@]}\")"
    if _sends_body(call):
        # curl would otherwise declare every body to be a form.
        no_type = "" if has_header(call.headers, "Content-Type") else " --header Content-Type:"
        yield f'--data-binary @<(printf %s "$body"){no_type}'
    url = '--config <(echo "url = $url")' if _has_variable(call.url) else '--url "$url"'
    yield f"--output \"$response\" --write-out '%{{http_code}}' {url})"


def _check_lines(call: UrlCall) -> Iterator[str]:
    pattern = "|".join(call.statuses).replace("x", ".")
    expected = " or ".join(call.statuses)
    yield f'[[ $status =~ {pattern} ]] || fail "HTTP status $status, expected {expected}"'
    if call.expected_text:
        yield f"text={_word([call.expected_text])}"
        yield 'grep -qF -e "$text" "$response" || fail "the response does not contain: $text"'
    if call.expected_pattern or call.error_pattern:
        # With -z and one final NUL, grep matches the response as a whole, even an empty one.
        yield "search() { LC_ALL=C.UTF-8 grep -qzP \"$@\" <(tr -d '\\0' <\"$response\"; printf '\\0'); }"
    if call.error_pattern:
        yield f"unwanted={_pattern_word(call.error_pattern)}"
        # With -v, an error of grep fails the run too.
        yield 'search -v -e "$unwanted" || fail "the response matches: $unwanted"'
    if call.expected_pattern:
        yield f"wanted={_pattern_word(call.expected_pattern)}"
        yield 'search -e "$wanted" || fail "the response does not match: $wanted"'


def _pattern_word(pattern: str) -> str:
    return _word([pattern.replace("\n", r"\n")])  # for grep, a line break separates patterns


def _word(text: Text) -> str:
    """Quote a text as one word of bash."""
    words: list[str] = []
    literal: list[str] = []
    for piece in text:
        if isinstance(piece, Variable):
            words += [_quoted("".join(literal)), f'"${piece.name}"']
            literal = []
        else:
            literal.append(piece)
    return "".join([*words, _quoted("".join(literal))]) or "''"


def _quoted(text: str) -> str:
    words = []
    for piece in filter(None, _CONTROL.split(text)):
        if _CONTROL.match(piece):
            words.append(f"${piece!r}")  # bash reads Python's escapes for these characters
        else:
            words.append("'" + piece.replace("'", "'\\''") + "'")
    return "".join(words)
