"""When a node's address implies automatic TLS."""

import pytest

from croncord.config.loading import load_settings
from croncord.config.node_identity import NodeIdentity
from croncord.daemon.data_dir import ClusterRecord, DataDir, place_of
from croncord.errors import ConfigError

EXPOSED = "10.0.0.1:8470"
LOOPBACK = "127.0.0.1:8470"
PLAIN = {"address": "http://127.0.0.1:8470\n"}
CA = {"cluster-ca.pem": "", "tls/ca.encrypted": ""}


def peers(scheme):
    return [f"n{n}=10.0.0.{n}:8471,{scheme}://10.0.0.{n}:8470" for n in (1, 2)]


@pytest.fixture
def outcome(tmp_path):
    def load(environment=(), **flags):
        given = {"name": "n1", "data_dir": tmp_path, "http": EXPOSED, "secret_file": "secret"}
        settings = load_settings(given | flags, dict(environment), None, place_of=place_of)
        if settings.tls_auto:
            return "automatic"
        return "problem" if settings.needs_tls_choice else "as configured"

    return load


@pytest.mark.parametrize(
    ("flags", "expected"),
    [
        ({}, "automatic"),
        ({"http": "[::]:8470"}, "automatic"),
        ({"http": "n1.example.com:8470", "tls_host": ["cron"]}, "automatic"),
        ({"http": LOOPBACK}, "as configured"),
        ({"no_tls": True}, "as configured"),
        ({"environment": {"CRONCORD_NO_TLS": "true"}}, "as configured"),
        ({"tls_cert": "c", "tls_key": "k", "tls_ca": "a"}, "as configured"),
        ({"tls_auto": False}, "problem"),
        ({"peer": peers("https")}, "automatic"),
        ({"peer": peers("http")[:1]}, "automatic"),
        ({"peer": peers("http")}, "problem"),
        ({"join": ["https://n2"]}, "automatic"),
        ({"join": ["http://n2"]}, "problem"),
        ({"join": ["https://n2"], "join_token": "join_id.secret.pin"}, "automatic"),
        ({"join": ["https://proxy"], "join_token": "join_id.secret"}, "problem"),
    ],
)
def test_a_new_node(outcome, flags, expected):
    assert outcome(**flags) == expected


@pytest.mark.parametrize(
    ("last_http", "files", "has_others", "expected"),
    [
        pytest.param(LOOPBACK, PLAIN, False, "automatic", id="ran on loopback"),
        pytest.param(LOOPBACK, PLAIN, True, "problem", id="cluster on loopback"),
        pytest.param(EXPOSED, PLAIN, False, "problem", id="ran without TLS"),
        pytest.param("", PLAIN, False, "problem", id="no node.json"),
        pytest.param(EXPOSED, PLAIN | CA, True, "problem", id="has disabled TLS"),
        pytest.param(EXPOSED, PLAIN | CA | {"ca.pem": ""}, False, "automatic", id="failed start"),
        pytest.param(EXPOSED, {"ca.pem": ""}, True, "automatic", id="has lost its CA"),
        pytest.param("", CA, True, "automatic", id="joined with TLS"),
        pytest.param("", {}, True, "problem", id="joined without TLS"),
        pytest.param("", {}, False, "automatic", id="restored on a new host"),
        pytest.param(EXPOSED, {}, False, "problem", id="plain node restored in place"),
        pytest.param(EXPOSED, {"cluster-ca.pem": ""}, False, "automatic", id="new secret in place"),
    ],
)
def test_a_node_with_data(outcome, tmp_path, last_http, files, has_others, expected):
    node_dir = DataDir(tmp_path)
    node_dir.tls_dir.mkdir()
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    if last_http:
        node_dir.store_identity(NodeIdentity(name="n1", http=last_http))
    if has_others:
        node_dir.store_cluster_record(ClusterRecord(urls=("http://127.0.0.1:1",)))
    assert outcome() == expected


@pytest.mark.parametrize("flags", [{"tls_auto": True}, {"tls_cert": "c"}])
def test_no_tls_contradicts_a_certificate(outcome, flags):
    with pytest.raises(ConfigError, match=f"no_tls and {next(iter(flags))} cannot"):
        outcome(no_tls=True, **flags)
