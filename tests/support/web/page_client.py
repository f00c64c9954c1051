"""`PageClient`: the pages of a `Backend` as a browser without scripts gets them, and a check of their HTML."""

import re
from contextlib import asynccontextmanager
from html.parser import HTMLParser
from urllib.parse import quote

import aiohttp_jinja2
import jinja2
from aiohttp.test_utils import TestClient

from croncord.features.web import ENDPOINTS, PAGE_MODULES
from croncord.web.app import create_app
from croncord.web.pages import render_error, setup_pages
from croncord.web.pages.frame import ZONE
from tests.support.backend.services import PASSWORD
from tests.support.web.api_client import NodeServer

VOID = {"meta", "link", "input", "br", "hr", "use", "path", "option", "circle", "rect"}


def on_one_line(html):
    """Return a page without the line ends that its templates have for people who read them."""
    parts = re.split(r"(<(?:pre|textarea)\b.*?</(?:pre|textarea)>)", html, flags=re.DOTALL)
    parts[::2] = [re.sub(r"(?<=>)\n|\n(?=<)", "", part).replace("\n", " ") for part in parts[::2]]
    return "".join(parts)


class PageClient:
    """A browser without scripts: keeps its cookies, follows nothing by itself."""

    def __init__(self, backend, client):
        self.backend = backend
        self.client = client
        self.csrf = ""

    async def sign_in(self, role="admin"):
        await self.backend.add_user(f"the-{role}", role)
        answer = await self.post("/login", name=f"the-{role}", password=PASSWORD)
        assert answer.status == 303, await answer.text()
        page = await self.text("/runs")
        self.csrf = re.search(r'name="csrf_token" value="([^"]+)"', page)[1]

    def live_in(self, zone):
        """Store the browser's time zone, as the pages' script does."""
        self.client.session.cookie_jar.update_cookies({ZONE: quote(zone, safe="")})

    async def get(self, path, **options):
        return await self.client.get(path, allow_redirects=False, **options)

    async def text(self, path, status=200):
        answer = await self.get(path)
        assert answer.status == status, (path, answer.status, answer.headers.get("Location"))
        return on_one_line(await answer.text())

    async def post(self, path, fields=None, **more):
        pairs = list(fields.items() if isinstance(fields, dict) else fields or ())
        data = [("csrf_token", self.csrf), *pairs, *more.items()]
        return await self.client.post(path, data=data, allow_redirects=False)


class CompiledTemplates(jinja2.BytecodeCache):
    """Compiles each template once per process, although every test has a server of its own."""

    def __init__(self):
        self._code = {}

    def load_bytecode(self, bucket):
        bucket.code = self._code.get((bucket.key, bucket.checksum))

    def dump_bytecode(self, bucket):
        self._code[bucket.key, bucket.checksum] = bucket.code


_COMPILED = CompiledTemplates()


def pages_of(backend):
    """Return a server of the backend's pages; `backend.shown` is the route of the last that was opened."""

    async def note(request, _response):
        if request.headers.get("Sec-Fetch-Mode") == "navigate":
            backend.shown = route_name(request.method, request.match_info.route)

    app = create_app(backend.services, ENDPOINTS, error_page=render_error)
    setup_pages(app, backend.services, PAGE_MODULES)
    aiohttp_jinja2.get_env(app).bytecode_cache = _COMPILED
    app.on_response_prepare.append(note)
    return NodeServer(app)


def route_name(method, route):
    """Name a route as the tables of `page_states` do; `elsewhere` is where nothing is."""
    return f"{method} {route.resource.canonical if route.resource else 'elsewhere'}"


@asynccontextmanager
async def open_pages(backend):
    async with TestClient(pages_of(backend)) as client:
        yield PageClient(backend, client)


@asynccontextmanager
async def serving(backend):
    """Serve the pages of a backend to a browser; `backend.base` says where, and all is closed after."""
    async with pages_of(backend) as server:
        backend.server = server
        backend.base = str(server.make_url("")).rstrip("/")
        yield backend
    await backend.close()


class Checker(HTMLParser):
    """Refuses what the security policy would: inline scripts, styles, handlers; and open tags."""

    def __init__(self):
        super().__init__()
        self.open = []
        self.ids = []

    def handle_starttag(self, tag, attributes):
        names = dict(attributes)
        assert tag != "style"
        assert "style" not in names, (tag, attributes)
        assert not any(name.startswith("on") for name in names), attributes
        assert tag != "script" or names.get("src", "").startswith("/static/")
        self.ids += [names["id"]] if "id" in names else []
        if tag not in VOID:
            self.open.append(tag)

    def handle_startendtag(self, tag, attributes):
        self.handle_starttag(tag, attributes)
        if tag not in VOID:
            self.open.pop()

    def handle_endtag(self, tag):
        if tag in VOID:
            return
        if self.open[-1:] != [tag]:
            assert tag in {"p", "li"}, (tag, self.open)
        self.open.pop()


async def refused(answer, status=422):
    """Return the page that says what was wrong with a form."""
    page = await answer.text()
    assert answer.status == status, page
    check_html(page)
    return page


def check_html(html):
    checker = Checker()
    checker.feed(html)
    checker.close()
    assert checker.open == []
    assert len(checker.ids) == len(set(checker.ids))
