"""A new page or form cannot be forgotten: the tables that the browser goes through have all of them."""

from page_forms import FORMS
from page_states import NO_PAGES, STATES
from page_visitor import pages_of, route_name

from croncord.web.app_keys import is_api


async def test_the_tables_have_every_page_and_every_form(office):
    routes = pages_of(office).app.router.routes()
    names = {route_name(it.method, it) for it in routes if not is_api(it.resource.canonical)}
    pages = {name for name in names if name.startswith("GET ")}
    forms = {name for name in names if name.startswith("POST ")}
    assert {name for name in STATES if name.startswith("GET ")} | NO_PAGES == pages
    assert set(FORMS) == forms
    assert {name for name in STATES if name.startswith("POST ")} <= forms
