"""A new page or form cannot be forgotten: the tables that the browser goes through have all of them."""

from croncord.web.app_keys import is_api
from tests.support.web.page_client import pages_of, route_name
from tests.support.web.page_forms import FORMS
from tests.support.web.page_states import NO_PAGES, STATES


async def test_the_tables_have_every_page_and_every_form(backend):
    routes = pages_of(backend).app.router.routes()
    names = {route_name(it.method, it) for it in routes if not is_api(it.resource.canonical)}
    pages = {name for name in names if name.startswith("GET ")}
    forms = {name for name in names if name.startswith("POST ")}
    assert {name for name in STATES if name.startswith("GET ")} | NO_PAGES == pages
    assert set(FORMS) == forms
    assert {name for name in STATES if name.startswith("POST ")} <= forms
