"""Scripts that call a URL, judged by what a server received from curl and by their exit code."""

import gzip
import socket

import psutil
import pytest

from croncord.errors import Invalid
from croncord.text.curl_script import UrlCall, Variable, curl_script
from croncord.text.script_outputs import CommandLines
from tests.support.servers.url_target import run_script, url_target
from tests.support.system.processes import descendants

pytestmark = pytest.mark.heavy

TEXTS = [
    "it's \"quoted\" \\ \\n %s 100% 'é' \U0001f600",
    "$(touch ran) `touch ran` ${HOME} $HOME !! ; touch ran #",
    "'; touch ran; '",
    "@script",
    "-o ran",
    "[a-c] {x,y} *",
]


@pytest.fixture
def target():
    with url_target() as server:
        yield server


@pytest.fixture
def call(target, tmp_path):
    def run(path="/", variables=None, **fields):
        script = curl_script(UrlCall(**{"url": [target.url + path], **fields}))
        result = run_script(script, tmp_path, **variables or {})
        assert {it.name for it in tmp_path.iterdir()} <= {"script", ".curlrc"}
        return result

    return run


@pytest.mark.parametrize("text", TEXTS)
def test_headers_body_and_expected_text_stay_text(call, target, text):
    target.response = f"<{text}>".encode()
    result = call(method="POST", headers=[("X-Text", [text])], body=[text], expected_text=text)
    (request,) = target.requests
    assert (result.returncode, result.stdout) == (0, f"HTTP 200\n< <{text}>\n")
    assert request.headers["X-Text"].encode("latin-1") == request.body == text.encode()
    target.response = b"other"
    assert call(expected_text=text).stderr == f"error: the response does not contain: {text}\n"


@pytest.mark.parametrize(
    "body", ["\na\r\nb\r\x1b0\t\x7f\n\n", "x" * 300_000], ids=["lines", "long"]
)
def test_the_body_arrives_byte_for_byte_without_an_invented_type(call, target, body):
    assert call(method="PUT", body=[body]).returncode == 0
    (request,) = target.requests
    assert (request.body, request.headers["Content-Type"]) == (body.encode(), None)


def test_the_url_is_requested_once_as_written(call, target):
    path = "/a[1-3]/{x,y}?q[]=$(id)&b='`id`'"
    assert call(path).returncode == 0
    assert [it.path for it in target.requests] == [path]


@pytest.mark.parametrize(
    ("method", "body", "length"),
    [
        ("GET", "", None),
        ("GET", "a", "1"),
        ("HEAD", "", None),
        ("POST", "", "0"),
        ("DELETE", "", None),
    ],
)
def test_methods(call, target, method, body, length):
    assert call(method=method, body=[body], headers=[("X-Empty", [""])]).returncode == 0
    (request,) = target.requests
    assert (request.method, request.headers["Content-Length"]) == (method, length)
    assert request.headers["X-Empty"] == ""


@pytest.mark.parametrize(
    ("status", "statuses", "error"),
    [
        (201, ["2xx"], ""),
        (404, ["200", "404"], ""),
        (500, ["2xx"], "error: HTTP status 500, expected 2xx\n"),
        (302, ["2xx"], "error: HTTP status 302, expected 2xx\n"),
        (200, ["201", "3xx"], "error: HTTP status 200, expected 201 or 3xx\n"),
    ],
)
def test_the_status_decides_and_the_response_is_logged(call, target, status, statuses, error):
    target.status = status
    result = call(statuses=statuses)
    assert (result.returncode, result.stderr) == (bool(error), error)
    assert result.stdout == f"HTTP {status}\n< all fine\n"


@pytest.mark.parametrize(
    ("response", "pattern", "matches"),
    [
        (b'{\n "count": 12\n}', r'\{\s+"count": \d+', True),
        (b"not\nok\n", "^ok", False),
        (b"ok\n", "^ok$", False),
        (b"a\nb", "a\nb", True),
        (b"", "^$", True),
        (b"", ".", False),
        (b"\xff\0 -ok", "-ok", True),
        ("é".encode(), "^.$", True),
    ],
)
def test_patterns_apply_to_the_whole_response(call, target, response, pattern, matches):
    target.response = response
    assert call(expected_pattern=pattern).returncode == (not matches)
    assert call(error_pattern=pattern).returncode == matches


@pytest.mark.parametrize("field", ["expected_pattern", "error_pattern"])
def test_an_invalid_pattern_fails_the_run(call, field):
    result = call(**{field: "("})
    assert (result.returncode, result.stderr[:5]) == (1, "grep:")


def test_a_timeout_fails_the_run(call):
    result = call("/silent", timeout_seconds=1)
    assert (result.returncode, "timed out" in result.stderr) == (28, True)


def test_a_refused_connection_fails_the_run(call):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        result = call(url=[f"http://127.0.0.1:{closed.getsockname()[1]}"])
    assert (result.returncode, "connect" in result.stderr) == (7, True)


def test_a_response_cannot_set_outputs(call, target):
    target.response = b"::output a=1\n  ::item x\n"
    assert CommandLines().feed(1, call().stdout.encode()) == []


def test_the_users_curl_settings_do_not_apply(call, target, tmp_path):
    (tmp_path / ".curlrc").write_text("request = DELETE\n")
    call()
    assert target.requests[0].method == "GET"


SECRET_HEADER = [("Authorization", ["Bearer ", Variable("TOKEN"), "x"])]


def test_a_secret_is_sent_but_is_on_no_command_line(call, target):
    commands = []
    target.on_request = lambda: commands.extend(
        " ".join(it["cmdline"])
        for it in descendants("name", "cmdline").values()
        if it["name"] == "curl"
    )
    call(headers=SECRET_HEADER, body=["hush"], variables={"TOKEN": "hush $(id) *"})
    assert target.requests[0].headers["Authorization"] == "Bearer hush $(id) *x"
    (command,) = commands
    assert "hush" not in command


@pytest.mark.parametrize(
    ("variables", "error"),
    [({}, "TOKEN: unbound variable"), ({"TOKEN": "a\nX-Admin: 1"}, "contains a line break")],
)
def test_nothing_is_sent_with_a_missing_or_multiline_secret(call, target, variables, error):
    result = call(headers=SECRET_HEADER, variables=variables)
    assert (result.returncode, error in result.stderr, target.requests) == (1, True, [])


@pytest.mark.parametrize(
    "fields",
    [
        *(
            {"url": [it]}
            for it in ("", "-K x", "file:///x", "localhost", "http:///x", "http://a/ b")
        ),
        {"url": ["http://a/\nb"]},
        {"method": "GET / HTTP/1.1\r\nX:"},
        {"method": ""},
        {"headers": [("@script", [""])]},
        {"headers": [("A", ["b\r\nC: d"])]},
        {"body": ["\0"]},
        {"body": ["\ud800"]},
        {"body": ["a"], "method": "HEAD"},
        {"statuses": ["200 ]]; id"]},
        {"statuses": []},
        {"expected_text": "a\nb"},
        {"expected_text": "a", "method": "HEAD"},
    ],
)
def test_invalid_values_are_rejected_by_field(fields):
    with pytest.raises(Invalid) as raised:
        curl_script(UrlCall(**{"url": ["http://localhost"], **fields}))
    assert [it.field for it in raised.value.errors] == [next(iter(fields))]


def test_faulty_content_encoding_is_ignored(call, target):
    target.encoding = "UTF-8"
    assert call(expected_text="all fine").returncode == 0


def test_response_is_decompressed_if_a_header_asks_for_compression(call, target):
    target.encoding, target.response = "gzip", gzip.compress(b"packed")
    assert call(headers=[("Accept-Encoding", ["gzip"])]).stdout == "HTTP 200\n< packed\n"


def test_variable_in_the_url_is_not_in_the_process_list(call, target):
    commands, key = [], 'hush"\\n=$(x)'
    target.on_request = lambda: commands.extend(
        it.info["cmdline"] or () for it in psutil.process_iter(["cmdline"])
    )
    url = [f"{target.url}/?key=", Variable("KEY")]
    assert call(url=url, variables={"KEY": key}).returncode == 0
    assert [it.path for it in target.requests] == [f"/?key={key}"]
    assert not any(target.url in word for command in commands for word in command)
    refused = call(url=url, variables={"KEY": "a\nverbose"})
    assert refused.stderr == "error: the URL contains a space or a line break\n"
