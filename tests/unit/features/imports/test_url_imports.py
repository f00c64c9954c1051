"""Imported HTTP jobs of Dkron and Cronicle, judged by what a server received from their scripts."""

import json
import ssl

import pytest

from croncord.domain.jobs.credentials import masked_job
from croncord.domain.jobs.validation import read_job
from croncord.features.imports.sources import read_cronicle, read_dkron
from tests.support.certificates import write_files
from tests.support.servers.url_target import run_script, url_target

pytestmark = pytest.mark.heavy

URL = "http://localhost/"


def dkron(url=URL, **config):
    config = {"method": "GET", "url": url, **config}
    job = {"name": "job", "schedule": "@daily", "executor": "http", "executor_config": config}
    (found,) = read_dkron(json.dumps(job).encode(), name="file", timezone="UTC")
    return found


def cronicle(url=URL, **params):
    event = {"id": "e1", "title": "My job", "plugin": "urlplug", "params": {"url": url, **params}}
    (found,) = read_cronicle(json.dumps([event]).encode(), name="file", timezone="UTC")
    return found


@pytest.fixture
def target():
    with url_target() as server:
        yield server


@pytest.fixture
def succeeds(tmp_path):
    def run(found, **variables):
        return run_script(read_job(found.fields).script, tmp_path, **variables).returncode == 0

    return run


def test_dkron_request(target, succeeds):
    headers = json.dumps(["X-A: 1", "x-a: ${HOME}:2 ", "Host: other", "junk", ""])
    found = dkron(f"{target.url}/a?b[id]=1", method="PUT", headers=headers, body="@a\n$(id)")
    assert succeeds(found)
    ((method, path, headers, body),) = target.requests
    assert (method, path, body) == ("PUT", "/a?b[id]=1", b"@a\n$(id)")
    assert (headers.get_all("X-A"), headers["Host"][:4]) == (["${HOME}:2"], "127.")


def test_cronicle_request_with_placeholders(target, succeeds):
    found = cronicle(
        f"{target.url}/[event]/[event_title]?sort[title]=1&a[]=[id]",
        method="POST",
        headers="X-Node: [hostname]\r\nX-Empty:\r\nX-Job: [event_title]\r\n",
        data='{"run": "[/id]", "list": [1, 2], "home": "$HOME"}',
    )
    assert succeeds(found, CRONCORD_RUN_ID="r1", CRONCORD_NODE="n1")
    ((method, path, headers, body),) = target.requests
    assert (method, path) == ("POST", "/e1/My%20job?sort[title]=1&a[]=r1")
    assert [headers[it] for it in ("X-Node", "X-Empty", "X-Job")] == ["n1", None, "My job"]
    assert json.loads(body) == {"run": "r1", "list": [1, 2], "home": "$HOME"}


@pytest.mark.parametrize(
    ("read", "settings", "status", "is_success"),
    [
        (dkron, {}, 500, False),
        (dkron, {"expectCode": "200, 404"}, 404, True),
        (dkron, {"expectCode": "200"}, 201, False),
        (dkron, {"expectBody": r"(?i)^ALL\s"}, 200, True),
        (dkron, {"expectBody": "/fine/"}, 200, False),
        (cronicle, {}, 302, True),
        (cronicle, {}, 400, False),
        (cronicle, {"success_match": "f.ne", "error_match": "bad"}, 200, True),
        (cronicle, {"success_match": "f.ne", "error_match": "bad|all"}, 200, False),
        (cronicle, {"success_match": "done"}, 200, False),
    ],
)
def test_expected_responses(target, succeeds, read, settings, status, is_success):
    target.status = status
    assert succeeds(read(target.url, **settings)) == is_success
    assert len(target.requests) == 1


@pytest.mark.parametrize(
    ("read", "settings", "status", "repeated"),
    [
        (dkron, {"method": "POST", "body": "a"}, 302, [("GET", b"")]),
        (dkron, {"method": "POST", "body": "a"}, 307, [("POST", b"a")]),
        (dkron, {"method": "PUT", "body": "a"}, 302, []),
        (cronicle, {"method": "POST", "data": "a", "follow": 1}, 302, [("POST", b"a")]),
        (cronicle, {"method": "GET", "data": "a", "follow": 1}, 301, [("GET", b"")]),
    ],
)
def test_redirects(target, succeeds, read, settings, status, repeated):
    assert succeeds(read(f"{target.url}/moved/{status}", **settings)) == bool(repeated)
    assert [(it.method, it.body) for it in target.requests[1:]] == repeated


@pytest.mark.parametrize("read", [dkron, cronicle])
def test_the_timeout_is_imported(target, succeeds, read):
    found = read(f"{target.url}/silent", timeout="1")
    assert "--max-time 1" in found.fields["script"]
    assert not succeeds(found)


def test_certificates_are_verified_unless_the_job_says_otherwise(succeeds, tmp_path):
    files = write_files(tmp_path / "a:b")
    cert, key, ca = map(str, (files.cert, files.key, files.ca))
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=ca)
    tls.load_cert_chain(cert, key)
    with url_target(tls) as target:
        assert not succeeds(dkron(target.url, tlsNoVerifyPeer="false"))
        assert not succeeds(cronicle(target.url, ssl_cert_bypass=0))
        assert succeeds(dkron(target.url, tlsNoVerifyPeer="true"))
        assert succeeds(cronicle(target.url, ssl_cert_bypass=1))
        tls.verify_mode = ssl.CERT_REQUIRED
        assert not succeeds(dkron(target.url, tlsRootCAsFile=ca))
        client = {"tlsCertificateFile": cert, "tlsCertificateKeyFile": key}
        assert succeeds(dkron(target.url, tlsRootCAsFile=ca, **client))


@pytest.mark.parametrize(
    ("read", "settings", "note"),
    [
        (dkron, {}, "Dkron accepts any status"),
        (dkron, {"method": "DELETE"}, "redirects of the DELETE request are not followed"),
        (dkron, {"timeout": "10s"}, "default of 30 seconds"),
        (dkron, {"debug": "true"}, "debug is not imported"),
        (dkron, {"headers": '["hush"]'}, "header 1 has no colon"),
        (dkron, {"headers": '["Host: a"]'}, "the header Host is not imported"),
        (cronicle, {"url": f"{URL}[id]"}, "[id] becomes $CRONCORD_RUN_ID"),
        (cronicle, {"data": "a"}, "sends it only with POST"),
        (cronicle, {"timeout": 5}, "the whole request may take 5 seconds"),
        (cronicle, {"error_match": "a"}, "needs curl and GNU grep"),
    ],
)
def test_differences_get_a_note_without_the_credential(read, settings, note):
    remarks = " ".join(read(**settings).remarks)
    assert note in remarks
    assert "hush" not in remarks


@pytest.mark.parametrize(
    ("read", "settings"),
    [
        (dkron, {"headers": '["Authorization: hush"]'}),
        (dkron, {"body": '{"password": "hush"}'}),
        (cronicle, {"headers": "X-Api-Key: hush"}),
        (cronicle, {"url": f"{URL}?token=hush"}),
    ],
)
def test_a_credential_of_the_request_is_masked_for_viewers(read, settings):
    spec = read_job(read(**settings).fields)
    assert "hush" in spec.script
    assert "hush" not in masked_job(spec).script


@pytest.mark.parametrize(
    ("read", "settings", "reason"),
    [
        (dkron, {"url": "file:///x"}, "url: must begin with http://"),
        (dkron, {"method": ""}, "method: must be a word"),
        (dkron, {"headers": "Accept: a"}, "a JSON list"),
        (dkron, {"headers": '["A: b\\r\\nC: d"]'}, "must not contain line breaks"),
        (dkron, {"expectCode": "200-299"}, "must be status codes"),
        (dkron, {"proxy": "a"}, "unsupported fields: proxy"),
        (cronicle, {"url": ""}, "url: must begin with http://"),
        (cronicle, {"url": f"{URL}[header:A:b]"}, "move it to the event's headers"),
        (cronicle, {"url": f"{URL}[chain_data/json/a]"}, "placeholder [chain_data/json/a]"),
        (cronicle, {"headers": "A: [params.url]"}, "placeholder [params.url]"),
        (cronicle, {"error_match": "a[^]*b"}, "error_match contains `[^]`"),
    ],
)
def test_what_cannot_be_imported_is_rejected(read, settings, reason):
    assert reason in read(**settings).refusal
