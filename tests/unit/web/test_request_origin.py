"""Behind proxies: whose word counts, and where links, redirects and cookies lead."""

import ipaddress
import re
from datetime import UTC, datetime

import pytest
from aiohttp.test_utils import make_mocked_request

from croncord.state.notifications.channels import SetPublicUrl
from croncord.web.request_origin import forwarded_info
from tests.support.backend.services import PASSWORD
from tests.support.web.api_client import api_client
from tests.support.web.page_client import open_pages
from tests.support.web.page_states import PAGES

PROXIES = [ipaddress.ip_network(text) for text in ("127.0.0.1", "10.0.0.0/8", "2001:db8::/32")]
JOBS = "/api/v1/jobs"
LINK = re.compile(r'\s(?:href|src|action|formaction|data-lines|data-log)="([^"]*)"')


async def reached_at(backend, url):
    await backend.replica.propose(SetPublicUrl(at=datetime.now(UTC), by="node:n1", url=url))


@pytest.mark.parametrize(
    ("headers", "told"),
    [
        ([], None),
        ([("X-Forwarded-For", "192.0.2.1")], ("192.0.2.1", "", "")),
        ([("X-Forwarded-For", "192.0.2.1:4711, 10.0.0.2")], ("192.0.2.1", "", "")),
        ([("X-Forwarded-For", "198.51.100.9, 192.0.2.1")], ("192.0.2.1", "", "")),
        (
            [("X-Forwarded-For", "192.0.2.1"), ("X-Forwarded-For", "10.1.1.1")],
            ("192.0.2.1", "", ""),
        ),
        ([("X-Forwarded-For", "10.0.0.3, 10.0.0.2")], ("10.0.0.3", "", "")),
        ([("X-Forwarded-For", "192.0.2.1, unknown")], ("127.0.0.1", "", "")),
        ([("X-Forwarded-For", "::ffff:192.0.2.1")], ("192.0.2.1", "", "")),
        (
            [("X-Forwarded-Host", "cron.example:8443, lb"), ("X-Forwarded-Proto", "HTTPS")],
            ("127.0.0.1", "cron.example:8443", "https"),
        ),
        (
            [("Forwarded", 'for="[2001:db9::7]:4711";host=cron.example;proto=https, for=10.0.0.2')],
            ("2001:db9::7", "cron.example", "https"),
        ),
        ([("Forwarded", "for=192.0.2.1"), ("X-Forwarded-For", "192.0.2.1")], ("192.0.2.1", "", "")),
        ([("Forwarded", "for=192.0.2.9"), ("X-Forwarded-For", "192.0.2.1")], ("127.0.0.1", "", "")),
        ([("Forwarded", 'for="')], ("127.0.0.1", "", "")),
        ([("X-Forwarded-Proto", "gopher")], ("127.0.0.1", "", "")),
    ],
)
def test_what_proxies_say_of_a_request(headers, told):
    request = make_mocked_request("GET", "/", headers=headers).clone(remote="127.0.0.1")
    assert forwarded_info(request, PROXIES) == told
    assert forwarded_info(request.clone(remote="192.0.2.77"), PROXIES) is None


async def test_the_user_behind_a_proxy_is_in_the_audit_log(backend):
    headers = {"X-Forwarded-For": "192.0.2.1"}
    fields = {"name": "a", "script": "true", "schedule": "@manual"}
    for trusted, address in ((PROXIES, "192.0.2.1"), ((), "127.0.0.1")):
        async with api_client(backend, trusted_proxies=trusted) as api:
            answer = await api.ask("POST", JOBS, json=fields | {"name": address}, headers=headers)
            assert answer.status == 201
            entry = (await api.get("/api/v1/audit"))["items"][0]
            assert (entry["subject"], entry["from"]) == (f"job:{address}", address)


async def test_the_public_url_is_answered_by_every_node(backend):
    host = {"Host": "cron.example"}
    async with api_client(backend) as api:
        assert (await api.problem("GET", JOBS, headers=host))[0] == 421
        await reached_at(backend, "https://cron.example")
        await api.get(JOBS, headers=host | {"Origin": "https://cron.example"})
        assert (await api.problem("GET", JOBS, headers={"Host": "cron.example:8470"}))[0] == 421
        evil = host | {"Origin": "https://evil.example"}
        assert (await api.problem("GET", JOBS, headers=evil))[0] == 403


@pytest.mark.parametrize(("link", "page"), [("setup-link", "setup"), ("signin-link", "login")])
async def test_one_time_links_use_the_public_url(backend, link, page):
    async def start_of_link(api):
        answer = await api.ask("POST", f"/api/v1/{link}")
        return (await answer.json())["url"].partition("?token=")[0]

    async with api_client(backend, public_url="http://localhost:8470") as api:
        assert await start_of_link(api) == f"http://localhost:8470/{page}"
        await reached_at(backend, "https://cron.example/cron")
        assert await start_of_link(api) == f"https://cron.example/cron/{page}"


@pytest.mark.full
@pytest.mark.heavy
@pytest.mark.parametrize("is_left_there", [True, False])
async def test_every_url_on_a_page_stays_below_the_public_path(backend, is_left_there):
    """Whether the proxy leaves the path there, or takes it off and is known by the name."""
    await reached_at(backend, "https://cron.example/tools/cron")
    await backend.job("nightly backup")
    run = await backend.ran("nightly backup", b' href="/as it was printed"')
    async with open_pages(backend) as page_client:
        await page_client.sign_in()
        cookies = {cookie.key: cookie.value for cookie in page_client.client.session.cookie_jar}
        options = {"headers": {"Host": "localhost"}}
        if not is_left_there:
            cookies = {f"__Secure-{name}": value for name, value in cookies.items()}
            options = {"headers": {"Host": "cron.example"}, "cookies": cookies}
        for path in (*PAGES, f"/runs/{run}", "/logs?q=printed"):
            answer = await page_client.get(
                f"/tools/cron{path}" if is_left_there else path, **options
            )
            page = await answer.text()
            assert answer.status == 200, path
            addresses = LINK.findall(page.replace(' href="/as it was printed"', ""))
            assert len(addresses) > 10, path
            wrong = [each for each in addresses if not re.match(r"/tools/cron/|#|\?|http", each)]
            assert wrong == [], path


async def test_signing_in_through_the_public_url_redirects_below_it(backend):
    await reached_at(backend, "https://cron.example/cron")
    await backend.add_user("ada")
    async with open_pages(backend) as page_client:
        headers = {"Host": "cron.example", "Origin": "https://cron.example"}
        answer = await page_client.get("/cron/jobs?q=a", headers=headers)
        assert answer.headers["Location"] == "/cron/login?next=/jobs%3Fq%3Da"
        fields = {"name": "ada", "password": PASSWORD, "next": "/jobs?q=a"}
        answer = await page_client.client.post(
            "/cron/login", data=fields, headers=headers, allow_redirects=False
        )
        assert answer.headers["Location"] == "/cron/jobs?q=a"
        cookies = answer.headers.getall("Set-Cookie")
        assert len(cookies) == 2
        for cookie in cookies:
            assert cookie.startswith("__Secure-croncord_")
            assert {"Secure", "HttpOnly", "Path=/cron"} <= set(cookie.split("; "))
