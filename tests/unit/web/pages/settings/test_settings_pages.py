"""Settings and audit as people without scripts use them."""

import re

import pytest

from tests.support.backend.services import ADMIN_TOKEN, PASSWORD
from tests.support.web.page_client import check_html, open_pages, refused

pytestmark = pytest.mark.heavy

SECRET = "s3cr3t-value"


@pytest.fixture
async def page_client(backend):
    async with open_pages(backend) as page_client:
        await page_client.sign_in("admin")
        yield page_client


async def note(page_client, answer):
    """Follow a form's answer to the settings and return the page."""
    assert answer.status == 303, await answer.text()
    assert answer.headers["Location"].startswith("/settings")
    page = await page_client.text(answer.headers["Location"])
    check_html(page)
    return page


@pytest.mark.full
async def test_a_user_is_added_limited_signed_out_and_removed(page_client):
    state = page_client.backend.replica.state
    fields = {"name": "zoë/1", "password": PASSWORD, "role": "operator"}
    page = await refused(await page_client.post("/settings/users", fields))
    assert "zoë/1" in page, "what was typed is kept"
    assert PASSWORD not in page
    fields |= {"name": "zoë", "grants": "operator: team-a, team-b\r\nviewer: *\r\n"}
    await note(page_client, await page_client.post("/settings/users", fields))
    page = await page_client.text("/settings/users")
    assert "operator of team-a, team-b; viewer of all jobs" in page
    assert [(g.role, g.tags) for g in state.users["zoë"].grants] == [
        ("operator", ("team-a", "team-b")),
        ("viewer", ()),
    ]
    form = await page_client.text("/settings/users/zo%C3%AB")
    check_html(form)
    assert 'value="team-a, team-b"' in form
    page = await refused(
        await page_client.post("/settings/users/zo%C3%AB", role="viewer", grants="king: a")
    )
    assert "line 1 is not a valid grant" in page
    await note(
        page_client, await page_client.post("/settings/users/zo%C3%AB", role="viewer", grants="")
    )
    assert (state.users["zoë"].role, state.users["zoë"].grants) == ("viewer", ())
    await note(page_client, await page_client.post("/settings/users/zo%C3%AB/sign-out"))
    assert state.users["zoë"].epoch == 1
    await note(page_client, await page_client.post("/settings/users/zo%C3%AB/remove"))
    assert "zoë" not in state.users
    assert (await page_client.get("/settings/users/zo%C3%AB")).status == 404


async def test_a_token_is_shown_once_rotated_and_revoked(page_client):
    answer = await page_client.post(
        "/settings/tokens", name="ci", role="operator", expires="30", scope="run"
    )
    page = await answer.text()
    assert answer.status == 200
    check_html(page)
    secret = re.search(r'id="secret">([^<]+)<', page)[1]
    caller = await page_client.backend.services.access.authenticate_token(secret, "")
    assert (caller.name, caller.scopes) == ("token:ci", ("run",))
    listed = await page_client.text("/settings/tokens")
    assert secret not in listed
    assert secret[:13] in listed
    (token,) = page_client.backend.replica.state.tokens.values()
    assert token.expires_at is not None
    rotated = await (await page_client.post(f"/settings/tokens/{token.id}/rotate")).text()
    assert secret not in rotated
    await note(page_client, await page_client.post(f"/settings/tokens/{token.id}/revoke"))
    assert not page_client.backend.replica.state.tokens
    await refused(
        await page_client.post("/settings/tokens", name="ci", role="viewer", scope="admin")
    )
    await refused(await page_client.post("/settings/tokens", name="ci", role="viewer", expires="x"))


async def test_blank_lines_are_not_part_of_a_one_line_secret(page_client, backend):
    await page_client.post("/settings/secrets", name="TOKEN", value=f"{SECRET}\r\n\r\n")
    sealed = backend.replica.state.secrets["TOKEN"].sealed
    assert backend.secrets._vault.open("TOKEN", sealed) == SECRET


async def test_a_secret_is_set_and_never_comes_back(page_client):
    page = await note(
        page_client,
        await page_client.post("/settings/secrets", name="TOKEN", value=SECRET, tags="a, b"),
    )
    assert "TOKEN" in page
    assert SECRET not in page
    sealed = page_client.backend.replica.state.secrets["TOKEN"]
    assert sealed.tags == ("a", "b")
    page = await refused(await page_client.post("/settings/secrets", name="x-y", value=SECRET))
    assert SECRET not in page
    assert 'value="x-y"' in page
    await page_client.backend.job(secrets=["TOKEN"], tags=["a"])
    await refused(await page_client.post("/settings/secrets/TOKEN/delete"), 409)
    await note(page_client, await page_client.post("/settings/secrets/TOKEN/delete", force="true"))
    assert not page_client.backend.replica.state.secrets


async def test_limits_per_label_are_lines(page_client):
    await note(
        page_client, await page_client.post("/settings/label-limits", limits="gpu=a 2\r\n\r\nz=1 0")
    )
    assert page_client.backend.replica.state.label_limits.copy_entries() == {"gpu=a": 2, "z=1": 0}
    page = await refused(await page_client.post("/settings/label-limits", limits="gpu 2 x"))
    assert "gpu 2 x" in page
    await refused(await page_client.post("/settings/label-limits", limits="gpu 2"))
    await note(page_client, await page_client.post("/settings/label-limits", limits=""))
    assert not page_client.backend.replica.state.label_limits


@pytest.mark.parametrize("role", ["viewer", "operator"])
async def test_a_non_admin_sees_their_own_account_and_can_sign_out_everywhere(backend, role):
    async with open_pages(backend) as page_client:
        await page_client.sign_in(role)
        assert "Sign out everywhere" in await page_client.text("/settings/account")
        page = await page_client.text("/settings")
        check_html(page)
        assert "API tokens" in page
        assert ("Secrets" in page) == (role == "operator")
        for path in ("users", "tokens", "secrets", "label-limits", "retention", "users/x/remove"):
            answer = await page_client.post(f"/settings/{path}", name="AB", value="long enough")
            assert answer.status in {403, 422}, path
        for path in ("users/x", "new-user", "new-secret", "label-limits", "retention"):
            assert (await page_client.get(f"/settings/{path}")).status == 403, path
        assert (await page_client.post("/logout", everywhere="yes")).status == 303
        assert (await page_client.get("/settings")).status == 303


async def test_the_audit_page_shows_the_user_and_the_action(page_client):
    await page_client.post("/settings/secrets", name="TOKEN", value=SECRET)
    await page_client.backend.job("<b>job")
    page = await page_client.text("/audit")
    check_html(page)
    assert "secret:TOKEN" in page
    assert "the-admin" in page
    assert "127.0.0.1" in page
    assert "<b>job" not in page
    assert SECRET not in page
    assert "job.create" not in await page_client.text("/audit?action=secret")
    assert "No entries match" in await page_client.text("/audit?by=nobody")
    assert "is not a time" in await page_client.text("/audit?since=soon")
    assert "secret:TOKEN" in await page_client.text("/audit?since=2026-01-01")
    page_client.client.session.cookie_jar.update_cookies({"croncord_zone": "Pacific/Auckland"})
    day = await page_client.text("/audit?since=2026-07-02")
    assert "since=2026-07-01T12%3A00%3A00.000Z" in day
    for link in re.findall(r'href="(/api/v1/audit[^"]*)"', page + day):
        assert (await page_client.get(link.replace("&amp;", "&"))).status == 200


async def test_the_audit_page_leads_to_older_entries(page_client):
    for number in range(105):
        await page_client.backend.put_calendar(f"c{number}", {"dates": ["12-25"]})
    page = await page_client.text("/audit?action=calendar")
    assert "calendar:c104" in page
    older = re.search(r'rel="next" href="([^"]+)"', page)[1].replace("&amp;", "&")
    page = await page_client.text(older)
    assert "calendar:c4" in page
    assert "calendar:c104" not in page


NEW = "a better password"


@pytest.mark.full
async def test_a_signed_in_user_changes_their_password_and_stays_signed_in(backend):
    async with open_pages(backend) as page_client:
        await page_client.sign_in("viewer")
        _, elsewhere = await backend.services.access.sign_in("the-viewer", PASSWORD, "")
        page = await page_client.text("/settings/account")
        check_html(page)
        assert page.count('type="password"') == 3
        good = {"current_password": PASSWORD, "password": NEW, "password_again": NEW}
        for wrong, told in (
            ({"current_password": "a guess"}, "is incorrect"),
            ({"password_again": "another"}, "the passwords do not match"),
            ({"password": "short", "password_again": "short"}, "at least 8 characters"),
        ):
            page = await refused(await page_client.post("/settings/password", good | wrong))
            assert told in page
            assert NEW not in page
            assert PASSWORD not in page
        await note(page_client, await page_client.post("/settings/password", good))
        assert backend.services.access.session(elsewhere, "") is None
        await backend.services.access.sign_in("the-viewer", NEW, "")


@pytest.mark.full
async def test_a_signed_in_program_keeps_its_session_too(backend):
    async with open_pages(backend) as page_client:
        await page_client.sign_in("viewer")
        answer = await page_client.client.put(
            "/api/v1/users/the-viewer/password",
            json={"current_password": PASSWORD, "password": NEW},
            headers={"X-CSRF-Token": page_client.csrf},
        )
        assert answer.status == 204
        await page_client.text("/settings")


async def test_a_session_of_a_link_has_no_password_to_change(backend):
    async with open_pages(backend) as page_client:
        access = backend.services.access
        admin = await access.authenticate_token(ADMIN_TOKEN, "127.0.0.1")
        secret = await access.make_link(admin, "signin")
        assert (await page_client.post("/login", link=secret)).status == 303
        assert 'type="password" required autocomplete="current-password"' not in (
            await page_client.text("/settings/account")
        )


BOB = {"name": "bob", "password": PASSWORD, "role": "operator"}
PICKER = {"access": "grants", "grants.0.role": "operator"}


@pytest.mark.full
@pytest.mark.parametrize(
    "fields", [{"grants": "biling"}, PICKER | {"grants.0.other_tags": "biling"}]
)
async def test_a_mistyped_tag_is_saved_with_a_warning(page_client, fields):
    await page_client.backend.job(tags=["billing"])
    warning = "No job has the tag “biling”. Did you mean “billing”?"
    assert warning in await note(
        page_client, await page_client.post("/settings/users", BOB | fields)
    )
    assert warning in await (await page_client.post("/settings/tokens", BOB | fields)).text()
    (grant,) = page_client.backend.replica.state.users["bob"].grants
    assert (grant.role, grant.tags) == ("operator", ("biling",))
    await page_client.backend.job("other", tags=["biling"])
    assert "No job has" not in await page_client.text("/settings/users")


@pytest.mark.parametrize(
    "fields", [{}, {"grants.0.run_as": "www"}, {"grants.0.role": "", "grants.0.tags": "a"}]
)
async def test_a_picker_without_tags_gives_no_access(page_client, fields):
    await refused(await page_client.post("/settings/users", BOB | PICKER | fields))
    assert "bob" not in page_client.backend.replica.state.users


async def test_a_rejected_token_form_keeps_its_choices(page_client):
    await page_client.backend.job(tags=["db"])
    fields = PICKER | {"name": "ci", "grants.0.tags": "db", "scope": "admin", "expires": ""}
    page = await refused(await page_client.post("/settings/tokens", fields))
    for kept in ('"db" checked', '"admin" checked', '"grants" checked', 'value="" selected'):
        assert kept in page


@pytest.mark.parametrize(
    ("role", "allowed"),
    [
        ("viewer", ["tokens"]),
        ("operator", ["secrets", "tokens"]),
        ("admin", ["secrets", "users", "tokens"]),
    ],
)
async def test_navigation_and_anchors_offer_the_pages_of_the_role(backend, role, allowed):
    async with open_pages(backend) as page_client:
        await page_client.sign_in(role)
        for name in ("secrets", "users", "tokens"):
            is_allowed = name in allowed
            await page_client.text(f"/settings/{name}", 200 if is_allowed else 403)
            assert (f'id="{name}"' in await page_client.text("/settings")) == is_allowed


async def test_each_settings_page_is_listed_once_and_has_its_released_anchor(page_client):
    main = (await page_client.text("/settings")).partition("<main")[2].partition("</main>")[0]
    links = dict(re.findall(r'<a id="([^"]+)" href="([^"]+)"', main))
    assert set(links) == {
        *("notifications", "secrets", "calendars", "sources", "retention", "limits"),
        *("you", "users", "tokens", "audit"),
    }
    for path in links.values():
        assert main.count(f'href="{path}"') == 1
        check_html(await page_client.text(path))


async def test_the_menu_of_a_secret_opens_the_form_with_its_name(page_client):
    await page_client.post("/settings/secrets", name="TOKEN", value=SECRET)
    listed = await page_client.text("/settings/secrets")
    form = await page_client.text(re.search(r'href="([^"]+)">Update<', listed)[1])
    assert 'name="name" value="TOKEN"' in form
    assert SECRET not in form


async def test_a_limited_operator_sees_no_other_secrets_or_tags(page_client):
    await page_client.backend.add_user("zoe", "admin")
    await page_client.backend.job(tags=["payroll"])
    await page_client.post("/settings/secrets", name="PAYROLL", value=SECRET, tags="payroll")
    await page_client.post("/settings/secrets", name="SHOP_KEY", value=SECRET, tags="shop")
    await note(
        page_client, await page_client.post("/settings/users/the-admin", grants="operator: shop")
    )
    page = await page_client.text("/settings/secrets")
    assert "SHOP_KEY" in page
    assert "payroll" not in page.lower()


async def test_default_retention_is_saved_shown_in_the_job_form_and_unset(page_client):
    saved = await page_client.post("/settings/retention", runs="4321", failures="0", bytes="2G")
    await note(page_client, saved)
    page = await page_client.text("/settings/retention")
    assert all(f'value="{it}"' in page for it in ("4321", "0", "2 GiB"))
    assert "Default: 4,321." in await page_client.text("/jobs/new")
    for wrong in ({"days": "0"}, {"days": "many"}, {"bytes": "1"}):
        await refused(await page_client.post("/settings/retention", **wrong))
    await note(page_client, await page_client.post("/settings/retention"))
    assert "Default: 1,000." in await page_client.text("/jobs/new")
