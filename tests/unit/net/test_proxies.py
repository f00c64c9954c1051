"""Selection of the outbound proxy from the environment."""

import base64

import pytest
from yarl import URL

from croncord.client.connection import find_connection
from croncord.errors import ConfigError
from croncord.net.proxies import proxy_for

TARGET = URL("https://hooks.example.com/secret")
BOTH = {"HTTPS_PROXY": "proxy:3128", "HTTP_PROXY": "proxy:3128"}


@pytest.mark.parametrize(
    ("environment", "expected"),
    [
        ({}, None),
        ({"HTTP_PROXY": "http://a:1"}, None),
        ({"HTTPS_PROXY": ""}, None),
        ({"HTTPS_PROXY": "http://a:1/"}, "http://a:1"),
        ({"HTTPS_PROXY": " a:1 "}, "http://a:1"),
        ({"HTTPS_PROXY": "HTTPS://[fd00::1]:1"}, "https://[fd00::1]:1"),
        ({"HTTPS_PROXY": "a:1", "https_proxy": "b:2"}, "http://b:2"),
        ({"HTTPS_PROXY": "a:1", "https_proxy": ""}, "http://a:1"),
        ({"https_proxy": "a:1", "NO_PROXY": "example.com"}, None),
        ({"HTTPS_PROXY": "a:1", "no_proxy": "example.com"}, None),
    ],
)
def test_the_variable_of_the_scheme_selects_the_proxy(environment, expected):
    proxy = proxy_for(TARGET, environment)
    assert (proxy and str(proxy.url)) == expected


@pytest.mark.parametrize(
    ("written", "sent"),
    [
        ("ann:secret", "ann:secret"),
        ("CORP%5Cann:s%40c%3Aret%25", "CORP\\ann:s@c:ret%"),
        ("ann@corp:se/c#r?et", "ann@corp:se/c#r?et"),
        ("ann:s%C3%A9cret€", "ann:sécret€"),
        ("secret", "secret:"),
    ],
)
@pytest.mark.parametrize("scheme", ["", "http://"])
def test_credentials_are_decoded_and_never_shown(scheme, written, sent):
    proxy = proxy_for(TARGET, {"HTTPS_PROXY": f"{scheme}{written}@proxy:3128"})
    assert base64.b64decode(proxy.authorization.removeprefix("Basic ")).decode() == sent
    assert str(proxy) == "the proxy http://proxy:3128 (HTTPS_PROXY)"
    assert proxy.authorization not in repr(proxy)


@pytest.mark.parametrize(
    "value", ["socks5://ann:secret@a:1", "ann:secret", "http://", "a:99999", "a:0", "a b", "[::1"]
)
def test_an_invalid_proxy_is_reported_without_its_value(value):
    with pytest.raises(ConfigError, match=r"^HTTPS_PROXY must be .* NO_PROXY$") as raised:
        proxy_for(TARGET, {"HTTPS_PROXY": value})
    assert "secret" not in str(raised.value)
    assert proxy_for(TARGET, {"HTTPS_PROXY": value, "NO_PROXY": "*"}) is None


@pytest.mark.parametrize(
    ("no_proxy", "direct", "proxied"),
    [
        ("example.com", "https://example.com", "https://badexample.com"),
        ("example.com", "https://a.b.EXAMPLE.com.", "https://example.com.evil.test"),
        (".Example.com", "https://example.com", "https://example.org"),
        ("*.example.com", "http://a.example.com", "https://example.org"),
        ("a.test, b.test c.test,,", "https://c.test", "https://d.test"),
        ("example.com:8443", "https://example.com:8443", "https://example.com"),
        ("example.com:443", "https://example.com", "http://example.com"),
        ("xn--bcher-kva.test", "https://bücher.test", "https://bucher.test"),
        ("10.0.0.1", "https://10.0.0.1:8470", "https://110.0.0.1"),
        ("10.0.0.1:8470", "https://10.0.0.1:8470", "https://10.0.0.1"),
        ("10.1.2.3/8", "https://10.200.0.1", "https://11.0.0.1"),
        ("fd00::1", "https://[fd00:0::1]", "https://[fd00::2]"),
        ("[fd00::1]:8470", "https://[fd00::1]:8470", "https://[fd00::1]"),
        ("fd00::/8", "https://[fd12::1]", "https://10.0.0.1"),
        ("", "http://127.0.0.2", "http://128.0.0.1"),
        ("", "http://localhost:8470", "http://localhost.test"),
        (".,0.1,10.0.0.0/99", "http://[::1]", "http://10.0.0.1"),
    ],
)
def test_no_proxy_and_loopback_connect_directly(no_proxy, direct, proxied):
    environment = BOTH | {"NO_PROXY": no_proxy}
    assert proxy_for(URL(direct), environment) is None
    assert proxy_for(URL(proxied), environment) is not None


def test_the_cli_reaches_the_node_of_its_data_directory_directly(tmp_path):
    (tmp_path / "address").write_text("http://n1.test:8470\n")
    environment = BOTH | {"CRONCORD_DATA_DIR": str(tmp_path)}
    assert find_connection(None, None, environment).proxies == {}
    both = find_connection("http://n1.test:8470,http://n2.test:8470/cron", None, environment)
    assert [both.proxy_for(url) is None for url in both.urls] == [True, False]


def test_the_local_admin_token_never_goes_to_a_proxy(tmp_path, monkeypatch):
    monkeypatch.setattr("croncord.client.connection.address_towards", lambda _url: "10.0.0.1")
    (tmp_path / "admin.token").write_text("local")
    environment = BOTH | {"CRONCORD_DATA_DIR": str(tmp_path)}
    found = find_connection("http://10.0.0.1:8470,http://10.0.0.2:8470", None, environment)
    routes = [(found.token_for(url), found.proxy_for(url) is None) for url in found.urls]
    assert routes == [("local", True), ("", False)]
