"""Which addresses can be the cluster's, and what follows from one."""

import pytest

from croncord.domain.public_url import prefix_of_path, public_address, public_url_error


@pytest.mark.parametrize(
    ("url", "origin", "path"),
    [
        ("https://cron.example.com", "https://cron.example.com", ""),
        ("https://Cron.Example.com/", "https://cron.example.com", ""),
        ("http://192.0.2.1:8470/cron/", "http://192.0.2.1:8470", "/cron"),
        ("https://[2001:db8::1]:8443/tools/cron", "https://[2001:db8::1]:8443", "/tools/cron"),
    ],
)
def test_a_public_url_has_an_origin_and_an_optional_path(url, origin, path):
    found = public_address(url)
    assert (found.origin, found.path) == (origin, path)


@pytest.mark.parametrize(
    ("url", "words"),
    [
        ("", "not a valid http or https URL"),
        ("cron.example.com", "not a valid http or https URL"),
        ("ftp://cron.example.com", "not a valid http or https URL"),
        ("https://", "not a valid http or https URL"),
        ("https://ada@cron.example.com", "not a valid http or https URL"),
        ("https://cron.example.com:port", "not a valid http or https URL"),
        ("https://[::1", "not a valid http or https URL"),
        ("https://cron.example.com/a b", "not a valid http or https URL"),
        ("https://crön.example.com", "copy the URL from the browser"),
        ("https://cron.example.com/?a=b", "a query string or fragment"),
        ("https://cron.example.com/#jobs", "a query string or fragment"),
        ("https://cron.example.com/a/../b", "browsers would rewrite"),
        ("https://cron.example.com//a", "browsers would rewrite"),
        ('https://cron.example.com/"', "browsers would rewrite"),
        ("https://cron.example.com/jobs/", "the path /jobs, which is reserved"),
    ],
)
def test_an_invalid_public_url_is_rejected_with_the_reason(url, words):
    assert words in public_url_error(url)
    assert public_address(url) is None


@pytest.mark.parametrize(
    ("host", "is_same", "is_same_name"),
    [
        ("cron.example.com", True, True),
        ("CRON.example.com.:443", True, True),
        ("cron.example.com:8470", False, True),
        ("example.com", False, False),
        ("", False, False),
        ("cron.example.com/x", False, False),
    ],
)
def test_a_host_header_may_name_it(host, is_same, is_same_name):
    address = public_address("https://cron.example.com/cron")
    assert (address.is_at(host), address.is_at(host, with_port=False)) == (is_same, is_same_name)


@pytest.mark.parametrize(
    ("path", "before"),
    [("", ""), ("/", ""), ("/jobs/x", ""), ("/cron/", "/cron"), ("/a/cron/runs/1", "/a/cron")],
)
def test_a_url_copied_from_a_page_yields_the_prefix_before_our_path(path, before):
    assert prefix_of_path(path) == before
