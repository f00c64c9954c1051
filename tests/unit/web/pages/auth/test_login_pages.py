import re
from urllib.parse import quote

import pytest
from yarl import URL

from croncord.operations.auth import PageQuery, TokenRef
from croncord.operations.runs import RunsQuery
from tests.support.backend.services import ADMIN, ADMIN_TOKEN, PASSWORD
from tests.support.web.page_client import check_html
from tests.support.web.page_states import PAGES

pytestmark = pytest.mark.heavy

FRAME_BUTTONS = {
    *("System", "Light", "Dark", "Job", "Local", "UTC", "On", "Off", "Sign out", "Search"),
    *("Find", "Show shortcuts", "Show updated list", "Close"),
}


@pytest.mark.parametrize("path", PAGES)
async def test_an_anonymous_user_is_asked_to_sign_in_and_returns(page_client, path):
    answer = await page_client.get(path)
    assert answer.status == 303
    assert answer.headers["Location"].startswith("/login")
    if path != "/":
        assert answer.headers["Location"] == f"/login?next={quote(path)}"
    page = await page_client.text(answer.headers["Location"])
    check_html(page)
    await page_client.backend.add_user("ada")
    answer = await page_client.post("/login", name="ada", password=PASSWORD, next=path)
    assert answer.headers["Location"] == path


BY_BROWSER = {"Accept": "text/html,application/xhtml+xml,*/*;q=0.8"}


@pytest.mark.parametrize(
    ("headers", "led_on"),
    [
        (BY_BROWSER | {"Sec-Fetch-Site": "cross-site"}, True),
        (BY_BROWSER, True),
        (BY_BROWSER | {"Sec-Fetch-Site": "none"}, False),
        (BY_BROWSER | {"Sec-Fetch-Site": "same-origin"}, False),
        ({}, False),
    ],
)
async def test_a_link_of_another_site_opens_its_page_for_a_signed_in_user(
    page_client, headers, led_on
):
    """Browsers hold the session back on the way from there, but not from a page of ours."""
    link = "/jobs?q=a%26b"
    answer = await page_client.client.get(link, headers=headers, allow_redirects=False)
    assert answer.status == (200 if led_on else 303)
    if led_on:
        page = await answer.text()
        check_html(page)
        path = re.search('content="0;url=([^"]+)"', page)[1]
    else:
        path = answer.headers["Location"]
    assert path == "/login?next=/jobs%3Fq%3Da%2526b"
    await page_client.sign_in()
    answer = await page_client.client.get(URL(path, encoded=True), allow_redirects=False)
    assert (answer.status, answer.headers["Location"]) == (303, link)


async def test_a_wrong_password_says_so_and_keeps_the_name(page_client):
    await page_client.backend.add_user("ada")
    answer = await page_client.post("/login", name="ada", password="wrong")
    assert (answer.status, "WWW-Authenticate" in answer.headers) == (401, True)
    page = await answer.text()
    assert "Incorrect username or password." in page
    assert 'value="ada"' in page


async def test_signing_in_never_redirects_to_another_site(page_client):
    await page_client.backend.add_user("ada")
    answer = await page_client.post("/login", name="ada", password=PASSWORD, next="//evil.example/")
    assert answer.headers["Location"] == "/"


async def test_an_admins_token_signs_in_and_an_unknown_one_does_not(page_client):
    answer = await page_client.post("/login", token=ADMIN_TOKEN)
    assert answer.status == 303
    assert "Overview" in await page_client.text("/")
    answer = await page_client.post("/login", token="croncord_wrong")
    assert answer.status == 401


@pytest.mark.parametrize("role", ["viewer", "operator", "admin"])
async def test_any_token_signs_in_with_its_role_until_it_is_revoked(page_client, role):
    secret = await page_client.backend.add_token(role)
    assert (await page_client.post("/login", token=secret)).status == 303
    page = await page_client.text("/cluster")
    assert f'token a {role}</strong><span class="soft small">{role}<' in page
    assert ("Pause the cluster" in page) == (role == "admin")
    assert (await page_client.get("/jobs/new")).status == (403 if role == "viewer" else 200)
    tokens = (await page_client.backend.services.users.list_tokens(ADMIN, PageQuery())).items
    await page_client.backend.services.users.revoke_token(ADMIN, TokenRef(id=tokens[0].id))
    assert (await page_client.get("/cluster")).status == 303


async def test_wrong_tokens_lock_out_no_user(page_client):
    for _ in range(30):
        assert (await page_client.post("/login", token="croncord_wrong")).status == 401
    assert (await page_client.post("/login", token=ADMIN_TOKEN)).status == 303


async def test_the_set_up_link_makes_the_first_admin_once(page_client):
    link = await page_client.backend.services.access.make_link(None, "setup")
    page = await page_client.text(f"/setup?token={link}")
    check_html(page)
    assert "Create account" in page
    answer = await page_client.post("/setup", token=link, name="ada", password="short")
    assert answer.status == 422
    assert 'value="ada"' in await answer.text()
    answer = await page_client.post("/setup", token=link, name="ada", password=PASSWORD)
    assert (answer.status, answer.headers["Location"]) == (303, "/")
    assert "Welcome, ada" in await page_client.text("/")
    assert "already used" in await page_client.text(f"/setup?token={link}", status=404)


async def test_a_sign_in_link_is_used_up_by_its_button_not_by_being_looked_at(page_client):
    access = page_client.backend.services.access
    admin = await access.authenticate_token(ADMIN_TOKEN, "127.0.0.1")
    link = await access.make_link(admin, "signin")
    for path in ("/login", "/setup"):
        assert "Sign in with the link" in await page_client.text(f"{path}?token={link}")
    assert (await page_client.post("/login", link=link)).status == 303
    assert (await page_client.post("/login", link=link)).status == 404


async def test_signing_out_ends_the_session_in_this_browser(page_client):
    await page_client.sign_in()
    assert (await page_client.post("/logout")).status == 303
    assert (await page_client.get("/jobs")).status == 303


async def test_a_change_without_the_csrf_token_is_refused(page_client):
    await page_client.backend.job()
    await page_client.sign_in()
    page_client.csrf = "stolen"
    answer = await page_client.post("/jobs/backup/run")
    assert answer.status == 403
    check_html(await answer.text())
    assert (await page_client.backend.services.runs.list(ADMIN, RunsQuery())).items == []


async def test_a_viewer_sees_no_button_that_would_be_refused(page_client):
    await page_client.backend.job()
    run = await page_client.backend.run()
    await page_client.backend.launch(run.id)
    await page_client.sign_in("viewer")
    for path in ("/", "/jobs", "/jobs/backup", f"/runs/{run.id}", "/nodes", "/cluster"):
        html = await page_client.text(path)
        buttons = set(re.findall(r"<button[^>]*>(?:<svg.*?</svg>)?([A-Za-z ]+)</button>", html))
        assert buttons <= {*FRAME_BUTTONS, "Export", "Deselect"}, path
    answer = await page_client.get("/jobs/new")
    assert answer.status == 403
    assert "requires the operator role" in await answer.text()
