"""A form whose session had ended: what was typed survives signing in, without scripts."""

import html
import io
import re

import pytest
from aiohttp import FormData

from croncord.operations.auth import UserRef
from croncord.web.pages.auth.resubmit import CHARACTERS_MAX
from tests.support.backend.services import ADMIN, PASSWORD
from tests.support.web.page_client import check_html, open_pages

SCRIPT = "#!/bin/bash\necho \"<é> & 'quotes'\"\n\n  indented\n"
JOB = {"name": "night", "schedule": "0 3 * * *", "script": SCRIPT, "timezone": "UTC"}


@pytest.fixture
async def page_client(backend):
    async with open_pages(backend) as page_client:
        await page_client.sign_in("operator")
        yield page_client


async def end_session(page_client):
    await page_client.backend.services.users.end_sessions(ADMIN, UserRef(name="the-operator"))


def fields_of(page, action):
    """Return what a form of a page would send, as a browser does."""
    form = re.search(rf'<form[^>]*action="{re.escape(action)}"[^>]*>(.*?)</form>', page, re.DOTALL)
    found = []
    for tag in re.finditer(
        r'<textarea hidden name="([^"]+)">\n?(.*?)</textarea>|<input type="hidden" name="([^"]+)" value="([^"]*)">',
        form[1],
        re.DOTALL,
    ):
        name, value = (tag[1], tag[2]) if tag[1] else (tag[3], tag[4])
        found.append((html.unescape(name), html.unescape(value)))
    return found


async def test_what_was_typed_is_sent_after_signing_in_again(page_client):
    await end_session(page_client)
    answer = await page_client.post("/jobs/new", JOB)
    page = await answer.text()
    assert answer.status == 401
    check_html(page)
    assert "Sign in to continue" in page
    wrong = await page_client.post(
        "/login", [*fields_of(page, "/login"), ("name", "the-operator"), ("password", "x")]
    )
    page = await wrong.text()
    assert (wrong.status, "Incorrect username or password" in page) == (401, True)
    right = await page_client.post(
        "/login", [*fields_of(page, "/login"), ("name", "the-operator"), ("password", PASSWORD)]
    )
    page = await right.text()
    assert right.status == 200
    check_html(page)
    assert page_client.backend.replica.state.job_named("night") is None, (
        "nobody has pressed the button"
    )
    sent = fields_of(page, "/jobs/new")
    assert dict(sent)["csrf_token"] not in ("", page_client.csrf)
    done = await page_client.client.post("/jobs/new", data=sent, allow_redirects=False)
    assert done.status == 303
    job = page_client.backend.replica.state.job_named("night")
    assert job.spec.script == SCRIPT
    assert job.updated_by == "user:the-operator"


async def test_passwords_and_tokens_are_not_written_into_the_page(page_client):
    await end_session(page_client)
    answer = await page_client.post("/somewhere", name="zoe", password="hunter22", value="geheim")
    page = await answer.text()
    assert answer.status == 401
    assert "hunter22" not in page
    assert "geheim" not in page
    answer = await page_client.post(
        "/login", [*fields_of(page, "/login"), ("name", "the-operator"), ("password", PASSWORD)]
    )
    assert "password, value" in await answer.text()


async def test_a_secret_value_and_a_file_for_a_run_must_be_entered_again(page_client):
    asked = [{"name": "KEY", "kind": "secret"}, {"name": "REPORT", "kind": "file"}, {"name": "DAY"}]
    await page_client.backend.job("load", schedule="@manual", parameters=asked)
    form = await page_client.text("/jobs/load/run")
    names = dict(re.findall(r'id="f-parameters-(\w+)" name="([^"]+)"', form))
    await end_session(page_client)
    typed = FormData({names["KEY"]: "hush-hush", names["DAY"]: "monday"})
    typed.add_field(names["REPORT"], b"a,b", filename="report.csv")
    answer = await page_client.client.post("/jobs/load/run", data=typed, allow_redirects=False)
    page = await answer.text()
    assert (answer.status, "hush-hush" in page) == (401, False)
    answer = await page_client.post(
        "/login", [*fields_of(page, "/login"), ("name", "the-operator"), ("password", PASSWORD)]
    )
    sent = fields_of(await answer.text(), "/jobs/load/run")
    answer = await page_client.client.post("/jobs/load/run", data=sent, allow_redirects=False)
    page = await answer.text()
    assert (answer.status, page.count("was cleared when you signed in; enter it again")) == (
        422,
        4,
    )  # each with a link
    assert "monday</textarea>" in page
    assert not page_client.backend.replica.state.open_runs


async def test_nothing_is_carried_in_a_url(page_client):
    await end_session(page_client)
    answer = await page_client.post("/jobs/new", JOB)
    assert "Location" not in answer.headers
    assert "Set-Cookie" not in answer.headers


@pytest.mark.parametrize(
    "path",
    ["//evil.example/", "https://evil.example/", "/logout", "/login", "/api/v1/jobs", "/\\a"],
)
async def test_a_carried_form_leads_only_to_our_own_pages(page_client, path):
    answer = await page_client.post(
        "/login",
        {"name": "the-operator", "password": PASSWORD, "carried_path": path, "carried.a": "b"},
    )
    assert answer.status == 303
    assert answer.headers["Location"] == "/"


@pytest.mark.parametrize(
    ("text", "count"), [(b"x", CHARACTERS_MAX + 1), (b"'", CHARACTERS_MAX // 2)]
)
async def test_too_much_to_carry_leads_to_the_sign_in_page(page_client, text, count):
    await end_session(page_client)
    body = io.BytesIO(b"name=night&script=" + text * count)
    answer = await page_client.client.post(
        "/jobs/new",
        data=body,
        headers={"Content-Type": "application/x-www-form-urlencoded"},
        allow_redirects=False,
    )
    assert answer.status == 303
    assert answer.headers["Location"].startswith("/login")


async def test_a_script_that_asks_in_the_background_is_not_given_a_form(page_client):
    await end_session(page_client)
    answer = await page_client.client.post(
        "/jobs/check", data=JOB, headers={"X-Croncord-Live": "1"}, allow_redirects=False
    )
    assert answer.status == 303


async def test_a_foreign_page_cannot_make_us_carry_anything(page_client):
    await end_session(page_client)
    answer = await page_client.client.post(
        "/jobs/new", data=JOB, headers={"Origin": "https://evil.example"}, allow_redirects=False
    )
    assert answer.status == 403


async def test_signing_out_makes_a_copied_cookie_worthless(page_client):
    (name, cookie) = next(
        (c.key, c.value)
        for c in page_client.client.session.cookie_jar
        if c.key.startswith("croncord_")
    )
    assert (await page_client.post("/logout")).status == 303
    copied = {"Cookie": f"{name}={cookie}"}
    answer = await page_client.client.get("/jobs", headers=copied, allow_redirects=False)
    assert answer.status == 303


async def test_signing_out_everywhere_ends_the_sessions_of_other_browsers(page_client):
    _, other = await page_client.backend.services.access.sign_in(
        "the-operator", PASSWORD, "10.0.0.9"
    )
    assert (await page_client.post("/logout", everywhere="yes")).status == 303
    assert page_client.backend.services.access.session(other, "10.0.0.9") is None
