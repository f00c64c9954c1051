"""The steps that are common to the import of jobs that call a URL."""

from collections.abc import Iterable

from croncord.errors import Invalid
from croncord.features.imports.source_job import Found, Refused
from croncord.text.curl_script import UrlCall, curl_script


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
    return script
