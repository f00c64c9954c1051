"""`--url` selects the node, also where it looks like the URL of the command's subject."""

import io

import pytest

from tests.support.servers.notification_sinks import http_sink


@pytest.fixture
def other_host(monkeypatch):
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO()))
    with http_sink() as sink:
        yield sink


def origin(sink):
    return sink.url.partition("/hook")[0]


@pytest.mark.parametrize("rest", ["/services/T01/B02/x", "", "/?token=abc"])
@pytest.mark.parametrize("is_entered_again", [False, True])
def test_webhook_gets_no_request(croncord, other_host, monkeypatch, rest, is_entered_again):
    url = origin(other_host) + rest
    if is_entered_again:
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(f"{url}\n".encode())))
    status, _, err = croncord("notification", "set-channel", "ops", "slack", "--url", url)
    assert (status, other_host.requests) == (2, [])
    assert "--address" in err


@pytest.mark.parametrize(
    ("command", "path", "advice"),
    [
        ("calendar follow holidays", "/feed", "--file"),
        ("source set shop", "/a.git", "--repository"),
    ],
)
def test_feed_or_repository_gets_no_request(croncord, other_host, command, path, advice):
    status, _, err = croncord(*command.split(), "--url", origin(other_host) + path)
    assert (status, other_host.requests) == (2, [])
    assert advice in err


@pytest.mark.parametrize(
    ("command", "advice"),
    [
        ("notification set-channel ops pagerduty", "--address"),
        ("notification test ops", "--address"),
        ("notification settings", "--heartbeat-file"),
        ("source set shop --branch main", "--repository"),
        ("job edit ping", "--command"),
        ("job create dump --heartbeat", "ping URL"),
        ("webhook create deploy ci", "set-channel"),
    ],
)
def test_host_that_may_be_a_node_gets_no_token(croncord, other_host, command, advice):
    status, _, err = croncord(*command.split(), "--url", other_host.url)
    ((method, _, headers, body),) = other_host.requests
    assert (status, method, body) == (2, "GET", b"")
    assert "Authorization" not in headers
    assert advice in err


def test_node_behind_a_path_prefix_gets_the_request(croncord, other_host):
    other_host.headers = {"Croncord-Node": "n1"}
    other_host.status = 404
    croncord("notification", "settings", "--url", f"{origin(other_host)}/cron")
    _, (_, path, headers, _) = other_host.requests
    assert path == "/cron/api/v1/notifications/settings"
    assert "Authorization" in headers


def test_url_of_a_real_node_still_works(croncord, node, monkeypatch):
    monkeypatch.delenv("CRONCORD_URL")
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"https://chat.example.com/a\n")))
    assert croncord("notification", "set-channel", "ops", "slack", "--url", node.url)[0] == 0
    assert croncord("notification", "settings", "--url", node.url)[0] == 0
