"""The steps that are common to the import of jobs that call a URL."""

import re
from collections.abc import Iterable, Iterator

from croncord.errors import Invalid
from croncord.features.imports.source_job import Found, Refused
from croncord.text.credentials import is_credential
from croncord.text.curl_script import Text, UrlCall, curl_script, shown

_CREDENTIAL_HEADERS = frozenset({"authorization", "proxy-authorization", "cookie"})
_JSON_KEY = re.compile(r'"(\w{1,64})"\s{0,8}:')


def read_headers(lines: Iterable[str], found: Found) -> list[tuple[str, str]]:
    """Parse `Name: value` lines. In Dkron and Cronicle, the last header of a name counts."""
    headers = {}
    for number, line in enumerate(lines, 1):
        name, colon, value = line.partition(":")
        if colon:
            headers[name.lower()] = (name, value.strip())
        elif line.strip():
            found.remarks.append(f"header {number} has no colon and is still not sent")
    return [*headers.values()]


def url_script(call: UrlCall, found: Found) -> str:
    """Return the script of a call, and add the notes about it. Raises Refused."""
    try:
        script = curl_script(call)
    except Invalid as error:
        raise Refused(f"the HTTP request cannot be imported: {error.message}") from None
    needs = "curl and GNU grep" if call.expected_pattern or call.error_pattern else "curl"
    found.remarks.append(f"the HTTP request becomes a script that needs {needs} on the node")
    if places := [*_credentials(call)]:
        found.remarks.append(
            f"every viewer of the job can read what looks like a credential in {', '.join(places)}; "
            "to hide it, store it with `croncord secret set NAME`, add NAME to the job's `secrets`, "
            'and write "$NAME" outside the single quotes in the script'
        )
    return script


def _credentials(call: UrlCall) -> Iterator[str]:
    if _has_credential("", call.url):
        yield "the URL"
    for name, value in call.headers:
        if name.lower() in _CREDENTIAL_HEADERS or _has_credential(name, value):
            yield f"the header {name}"
    keys = _JSON_KEY.findall(shown(call.body))
    if _has_credential("", call.body) or any(is_credential(key, "any") for key in keys):
        yield "the body"


def _has_credential(name: str, text: Text) -> bool:
    return is_credential(name.replace("-", "_"), shown(text))
