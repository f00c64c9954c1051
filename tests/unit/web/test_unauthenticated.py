"""Unauthenticated requests to every operation of the OpenAPI document, and to every route.

Endpoints are taken from the OpenAPI document as it is served, pages from the application's own routes,
so that neither can be added without being tried here.
"""

import re
from datetime import timedelta

import pytest

from croncord.domain.auth.credentials import Token
from croncord.features.web import ENDPOINTS
from croncord.operations.auth import TokenRef, UserRef
from croncord.service.auth.users import sha256
from croncord.web.api.openapi import describe
from croncord.web.app_keys import PUBLIC_PATHS, SECRET_PREFIXES
from tests.support.backend.services import ADMIN, PASSWORD
from tests.support.web.page_client import open_pages

pytestmark = pytest.mark.heavy

DOCUMENT = describe(ENDPOINTS)
ROLES = {"viewer": 0, "operator": 1, "admin": 2}


def operations():
    for path, methods in DOCUMENT["paths"].items():
        for method, operation in methods.items():
            if operation.get("security") != []:
                told = re.search(r"Requires the (\w+) role", operation["description"])
                yield pytest.param(method.upper(), path, told[1], id=f"{method.upper()} {path}")


OPERATIONS = list(operations())
each_operation = pytest.mark.parametrize(("method", "path", "role"), OPERATIONS)


def filled(path):
    return re.sub(r"{\w+}", "0" * 24, path)


def test_only_health_checks_and_webhooks_are_open():
    open_paths = {
        path
        for path, methods in DOCUMENT["paths"].items()
        for m in methods.values()
        if m.get("security") == []
    }
    known = {path for path in open_paths if not path.startswith(SECRET_PREFIXES)}
    assert known == {"/healthz", "/readyz"}


async def credentials_that_are_none(backend):
    """Yield headers that look like a way in and are none."""
    yield "nothing", {}
    yield "a wrong token", {"Authorization": "Bearer croncord_wrong"}
    now = backend.clock.now()
    expired = Token(
        id="old",
        name="old",
        role="admin",
        sha256=sha256("expired"),
        created_at=now,
        created_by="",
        expires_at=now - timedelta(seconds=1),
    )
    await backend.put_token(expired)
    yield "an expired token", {"Authorization": "Bearer expired"}
    made = await backend.services.users.create_token(ADMIN, {"name": "gone", "role": "admin"})
    await backend.services.users.revoke_token(ADMIN, TokenRef(id=made.id))
    yield "a revoked token", {"Authorization": f"Bearer {made.token}"}
    made = await backend.services.users.create_token(ADMIN, {"name": "turned", "role": "admin"})
    await backend.services.users.rotate_token(ADMIN, TokenRef(id=made.id))
    yield "a rotated token", {"Authorization": f"Bearer {made.token}"}
    await backend.add_user("eve", "admin")
    caller, cookie = await backend.services.access.sign_in("eve", PASSWORD, "")
    await backend.services.access.end_session(caller, cookie)
    csrf = {"X-CSRF-Token": caller.csrf}
    yield "a session that was signed out", {"Cookie": f"croncord_d0f631ca={cookie}", **csrf}
    _, cookie = await backend.services.access.sign_in("eve", PASSWORD, "")
    await backend.services.users.end_sessions(ADMIN, UserRef(name="eve"))
    yield "a session ended everywhere", {"Cookie": f"croncord_d0f631ca={cookie}", **csrf}


async def test_no_endpoint_answers_to_credentials_that_are_none(api):
    async for name, headers in credentials_that_are_none(api.backend):
        before = api.backend.replica.state.digest()
        for case in OPERATIONS:
            method, path, _ = case.values
            answer = await api.ask(method, filled(path), role=None, headers=headers)
            assert answer.status == 401, (name, method, path)
            answer.close()
        assert api.backend.replica.state.digest() == before


@each_operation
async def test_no_endpoint_does_for_a_smaller_role_what_a_greater_one_may(api, method, path, role):
    before = api.backend.replica.state.digest()
    for smaller in ("viewer", "operator"):
        if ROLES[smaller] < ROLES[role]:
            answer = await api.ask(method, filled(path), role=smaller, json={})
            assert answer.status == 403, (smaller, await answer.text())
    assert api.backend.replica.state.digest() == before


async def test_a_session_changes_nothing_without_its_csrf_token(api):
    cookie, _ = await api.cookie("admin")
    before = api.backend.replica.state.digest()
    for case in OPERATIONS:
        method, path, _ = case.values
        if method != "GET":
            answer = await api.ask(method, filled(path), role=None, headers=cookie, json={})
            assert answer.status == 403, (method, path)
            assert "CSRF" in (await answer.json())["detail"]
    assert api.backend.replica.state.digest() == before


def routes_of(app):
    """All that the application answers, as method and path."""
    for route in app.router.routes():
        path = route.resource.canonical
        if route.method not in {"HEAD", "*"} and not path.startswith("/api/v1/"):
            yield route.method, path


async def test_an_anonymous_caller_gets_no_page_and_submits_no_form(backend):
    async with open_pages(backend) as page_client:
        tried = 0
        before = backend.replica.state.digest()
        for method, path in routes_of(page_client.client.app):
            if path in PUBLIC_PATHS or path.startswith(("/static/", "/docs/", "/internal/")):
                continue
            answer = await page_client.client.request(
                method,
                filled(path),
                data={"a": "b"} if method == "POST" else None,
                allow_redirects=False,
            )
            assert answer.status in {303, 401}, (method, path, answer.status)
            if answer.status == 303:
                assert answer.headers["Location"].startswith("/login")
            tried += 1
        assert tried > 40
        assert backend.replica.state.digest() == before


async def test_no_form_changes_anything_for_a_viewer_or_without_the_csrf_token(backend):
    own = {"/preferences", "/logout", "/jobs/check", "/login", "/setup"}
    async with open_pages(backend) as page_client:
        await backend.job()
        await page_client.sign_in("viewer")
        before = backend.replica.state.digest()
        for method, path in routes_of(page_client.client.app):
            if method != "POST" or path in own:
                continue
            good = path.replace("{job}", "backup").replace("{action:", "{action}")
            good = re.sub(r"{action}[^/]*", "pause", good)
            answer = await page_client.client.post(
                filled(good), data={"a": "b"}, allow_redirects=False
            )
            assert answer.status == 403, ("no csrf", path, answer.status)
            if path in ("/views", "/jobs/bulk/export"):
                continue  # viewers may save their own views and export jobs
            answer = await page_client.post(filled(good), name="AB", value="long enough")
            assert answer.status in {403, 404, 422}, (path, answer.status)
        assert backend.replica.state.digest() == before
