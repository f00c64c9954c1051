"""Settings and audit as people without scripts use them."""

import re

import pytest
from page_visitor import check_html, refused, visiting
from sample_services import ADMIN_TOKEN, PASSWORD

SECRET = "s3cr3t-value"


@pytest.fixture
async def visitor(office):
    async with visiting(office) as visitor:
        await visitor.sign_in("admin")
        yield visitor


async def note(visitor, answer):
    """Follow a form's answer to the settings and return the page."""
    assert answer.status == 303, await answer.text()
    assert answer.headers["Location"].startswith("/settings")
    page = await visitor.text(answer.headers["Location"])
    check_html(page)
    return page


async def test_a_user_is_added_limited_signed_out_and_removed(visitor):
    state = visitor.office.replica.state
    fields = {"name": "zoë/1", "password": PASSWORD, "role": "operator"}
    page = await refused(await visitor.post("/settings/users", fields))
    assert "zoë/1" in page, "what was typed is kept"
    assert PASSWORD not in page
    fields |= {"name": "zoë", "grants": "operator: team-a, team-b\r\nviewer: *\r\n"}
    await note(visitor, await visitor.post("/settings/users", fields))
    page = await visitor.text("/settings/users")
    assert "operator of team-a, team-b; viewer of all jobs" in page
    assert [(g.role, g.tags) for g in state.users["zoë"].grants] == [
        ("operator", ("team-a", "team-b")),
        ("viewer", ()),
    ]
    form = await visitor.text("/settings/users/zo%C3%AB")
    check_html(form)
    assert 'value="team-a, team-b"' in form
    page = await refused(
        await visitor.post("/settings/users/zo%C3%AB", role="viewer", grants="king: a")
    )
    assert "line 1 is not a valid grant" in page
    await note(visitor, await visitor.post("/settings/users/zo%C3%AB", role="viewer", grants=""))
    assert (state.users["zoë"].role, state.users["zoë"].grants) == ("viewer", ())
    await note(visitor, await visitor.post("/settings/users/zo%C3%AB/sign-out"))
    assert state.users["zoë"].epoch == 1
    await note(visitor, await visitor.post("/settings/users/zo%C3%AB/remove"))
    assert "zoë" not in state.users
    assert (await visitor.get("/settings/users/zo%C3%AB")).status == 404


async def test_a_token_is_shown_once_rotated_and_revoked(visitor):
    answer = await visitor.post(
        "/settings/tokens", name="ci", role="operator", expires="30", scope="run"
    )
    page = await answer.text()
    assert answer.status == 200
    check_html(page)
    secret = re.search(r'id="secret">([^<]+)<', page)[1]
    caller = await visitor.office.services.access.authenticate_token(secret, "")
    assert (caller.name, caller.scopes) == ("token:ci", ("run",))
    listed = await visitor.text("/settings/tokens")
    assert secret not in listed
    assert secret[:13] in listed
    (token,) = visitor.office.replica.state.tokens.values()
    assert token.expires_at is not None
    rotated = await (await visitor.post(f"/settings/tokens/{token.id}/rotate")).text()
    assert secret not in rotated
    await note(visitor, await visitor.post(f"/settings/tokens/{token.id}/revoke"))
    assert not visitor.office.replica.state.tokens
    await refused(await visitor.post("/settings/tokens", name="ci", role="viewer", scope="admin"))
    await refused(await visitor.post("/settings/tokens", name="ci", role="viewer", expires="x"))


async def test_a_secret_is_set_and_never_comes_back(visitor):
    page = await note(
        visitor, await visitor.post("/settings/secrets", name="TOKEN", value=SECRET, tags="a, b")
    )
    assert "TOKEN" in page
    assert SECRET not in page
    sealed = visitor.office.replica.state.secrets["TOKEN"]
    assert sealed.tags == ("a", "b")
    page = await refused(await visitor.post("/settings/secrets", name="x-y", value=SECRET))
    assert SECRET not in page
    assert 'value="x-y"' in page
    await visitor.office.job(secrets=["TOKEN"], tags=["a"])
    await refused(await visitor.post("/settings/secrets/TOKEN/delete"), 409)
    await note(visitor, await visitor.post("/settings/secrets/TOKEN/delete", force="true"))
    assert not visitor.office.replica.state.secrets


async def test_limits_per_label_are_lines(visitor):
    await note(visitor, await visitor.post("/settings/label-limits", limits="gpu=a 2\r\n\r\nz=1 0"))
    assert visitor.office.replica.state.label_limits.copy_entries() == {"gpu=a": 2, "z=1": 0}
    page = await refused(await visitor.post("/settings/label-limits", limits="gpu 2 x"))
    assert "gpu 2 x" in page
    await refused(await visitor.post("/settings/label-limits", limits="gpu 2"))
    await note(visitor, await visitor.post("/settings/label-limits", limits=""))
    assert not visitor.office.replica.state.label_limits


@pytest.mark.parametrize("role", ["viewer", "operator"])
async def test_who_is_no_admin_sees_themselves_and_can_leave_everywhere(office, role):
    async with visiting(office) as visitor:
        await visitor.sign_in(role)
        page = await visitor.text("/settings")
        check_html(page)
        assert "Sign out everywhere" in page
        assert "API tokens" not in page
        assert ("Secrets" in page) == (role == "operator")
        for path in ("users", "tokens", "secrets", "label-limits", "users/x/remove"):
            answer = await visitor.post(f"/settings/{path}", name="AB", value="long enough")
            assert answer.status in {403, 422}, path
        assert (await visitor.get("/settings/users/x")).status == 403
        assert (await visitor.post("/logout", everywhere="yes")).status == 303
        assert (await visitor.get("/settings")).status == 303


async def test_the_audit_page_tells_who_did_what(visitor):
    await visitor.post("/settings/secrets", name="TOKEN", value=SECRET)
    await visitor.office.job("<b>job")
    page = await visitor.text("/audit")
    check_html(page)
    assert "secret:TOKEN" in page
    assert "the-admin" in page
    assert "127.0.0.1" in page
    assert "<b>job" not in page
    assert SECRET not in page
    assert "job.create" not in await visitor.text("/audit?action=secret")
    assert "No entries match" in await visitor.text("/audit?by=nobody")
    assert "is not a time" in await visitor.text("/audit?since=soon")
    assert "secret:TOKEN" in await visitor.text("/audit?since=2026-01-01")
    visitor.client.session.cookie_jar.update_cookies({"croncord_zone": "Pacific/Auckland"})
    day = await visitor.text("/audit?since=2026-07-02")
    assert "since=2026-07-01T12%3A00%3A00.000Z" in day
    for link in re.findall(r'href="(/api/v1/audit[^"]*)"', page + day):
        assert (await visitor.get(link.replace("&amp;", "&"))).status == 200


async def test_the_audit_page_leads_to_older_entries(visitor):
    for number in range(105):
        await visitor.office.put_calendar(f"c{number}", {"dates": ["12-25"]})
    page = await visitor.text("/audit?action=calendar")
    assert "calendar:c104" in page
    older = re.search(r'rel="next" href="([^"]+)"', page)[1].replace("&amp;", "&")
    page = await visitor.text(older)
    assert "calendar:c4" in page
    assert "calendar:c104" not in page


NEW = "a better password"


async def test_who_is_signed_in_changes_their_password_and_stays_signed_in(office):
    async with visiting(office) as visitor:
        await visitor.sign_in("viewer")
        _, elsewhere = await office.services.access.sign_in("the-viewer", PASSWORD, "")
        page = await visitor.text("/settings")
        check_html(page)
        assert page.count('type="password"') == 3
        good = {"current_password": PASSWORD, "password": NEW, "password_again": NEW}
        for wrong, told in (
            ({"current_password": "a guess"}, "is incorrect"),
            ({"password_again": "another"}, "the passwords do not match"),
            ({"password": "short", "password_again": "short"}, "at least 8 characters"),
        ):
            page = await refused(await visitor.post("/settings/password", good | wrong))
            assert told in page
            assert NEW not in page
            assert PASSWORD not in page
        await note(visitor, await visitor.post("/settings/password", good))
        assert office.services.access.session(elsewhere, "") is None
        await office.services.access.sign_in("the-viewer", NEW, "")


async def test_a_signed_in_program_keeps_its_session_too(office):
    async with visiting(office) as visitor:
        await visitor.sign_in("viewer")
        answer = await visitor.client.put(
            "/api/v1/users/the-viewer/password",
            json={"current_password": PASSWORD, "password": NEW},
            headers={"X-CSRF-Token": visitor.csrf},
        )
        assert answer.status == 204
        await visitor.text("/settings")


async def test_a_session_of_a_link_has_no_password_to_change(office):
    async with visiting(office) as visitor:
        access = office.services.access
        admin = await access.authenticate_token(ADMIN_TOKEN, "127.0.0.1")
        secret = await access.make_link(admin, "signin")
        assert (await visitor.post("/login", link=secret)).status == 303
        assert 'type="password" required autocomplete="current-password"' not in (
            await visitor.text("/settings")
        )


BOB = {"name": "bob", "password": PASSWORD, "role": "operator"}
PICKER = {"access": "grants", "grants.0.role": "operator"}


@pytest.mark.parametrize(
    "fields", [{"grants": "biling"}, PICKER | {"grants.0.other_tags": "biling"}]
)
async def test_a_mistyped_tag_is_saved_with_a_warning(visitor, fields):
    await visitor.office.job(tags=["billing"])
    warning = "No job has the tag “biling”. Did you mean “billing”?"
    assert warning in await note(visitor, await visitor.post("/settings/users", BOB | fields))
    assert warning in await (await visitor.post("/settings/tokens", BOB | fields)).text()
    (grant,) = visitor.office.replica.state.users["bob"].grants
    assert (grant.role, grant.tags) == ("operator", ("biling",))
    await visitor.office.job("other", tags=["biling"])
    assert "No job has" not in await visitor.text("/settings/users")


@pytest.mark.parametrize(
    "fields", [{}, {"grants.0.run_as": "www"}, {"grants.0.role": "", "grants.0.tags": "a"}]
)
async def test_a_picker_without_tags_gives_no_access(visitor, fields):
    await refused(await visitor.post("/settings/users", BOB | PICKER | fields))
    assert "bob" not in visitor.office.replica.state.users


async def test_a_rejected_token_form_keeps_its_choices(visitor):
    await visitor.office.job(tags=["db"])
    fields = PICKER | {"name": "ci", "grants.0.tags": "db", "scope": "admin", "expires": ""}
    page = await refused(await visitor.post("/settings/tokens", fields))
    for kept in ('"db" checked', '"admin" checked', '"grants" checked', 'value="" selected'):
        assert kept in page


@pytest.mark.parametrize(
    ("role", "allowed"),
    [("viewer", []), ("operator", ["secrets"]), ("admin", ["secrets", "users", "tokens"])],
)
async def test_navigation_and_anchors_offer_the_pages_of_the_role(office, role, allowed):
    async with visiting(office) as visitor:
        await visitor.sign_in(role)
        for name in ("secrets", "users", "tokens"):
            is_allowed = name in allowed
            await visitor.text(f"/settings/{name}", 200 if is_allowed else 403)
            assert (f'id="{name}"' in await visitor.text("/settings")) == is_allowed
            for path in ("/calendars", "/audit"):
                assert (f'href="/settings/{name}"' in await visitor.text(path)) == is_allowed


async def test_a_limited_operator_sees_no_other_secrets_or_tags(visitor):
    await visitor.office.job(tags=["payroll"])
    await visitor.post("/settings/secrets", name="PAYROLL", value=SECRET, tags="payroll")
    await visitor.post("/settings/secrets", name="SHOP_KEY", value=SECRET, tags="shop")
    await note(visitor, await visitor.post("/settings/users/the-admin", grants="operator: shop"))
    page = await visitor.text("/settings/secrets")
    assert "SHOP_KEY" in page
    assert "payroll" not in page.lower()
