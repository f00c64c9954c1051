"""Chromium in front of real pages: over the services in this process, and over real node processes.

`browser_window` is imported inside the fixtures: it skips where the extra `browser` is missing, and a
conftest cannot be skipped.

Only the browser processes outlive a test: each starts at most once per pytest worker. Every test gets
its own services, window and cookies, so tests run in any order and on any worker.
"""

from contextlib import AsyncExitStack

import pytest
import pytest_asyncio

from tests.plugins.selection import sweep
from tests.support.backend.sample_data import fill
from tests.support.backend.services import PASSWORD, Backend, fast_directory
from tests.support.nodes.fleet import TOKEN, Fleet
from tests.support.web.page_client import serving


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def browser():
    from tests.support.web.browser_window import chromium  # noqa: PLC0415  # see above

    async with chromium() as browser:
        yield browser


# --- the services in this process, with something in every state -------------------------------------------


@pytest_asyncio.fixture(loop_scope="session")
async def backend():
    with fast_directory() as path:
        backend = await Backend.open(path)
        await backend.add_user("ada", "admin")
        await fill(backend)
        async with serving(backend):
            yield backend


@pytest_asyncio.fixture(loop_scope="session")
async def desk_window(browser, backend, request):
    """Give a window on the pages, signed in; parametrise it with options of the browser."""
    from tests.support.web.browser_window import window  # noqa: PLC0415  # see above

    async with window(browser, backend.base, **getattr(request, "param", {})) as watched:
        await watched.sign_in(name="ada", password=PASSWORD)
        yield watched


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def tab_of():
    """Give a function that returns the tab of a browser, which it starts on first use."""
    from tests.support.web.webdriver import open_tab  # noqa: PLC0415  # see above

    tabs = {}
    async with AsyncExitStack() as stack:

        async def get(name):
            if name not in tabs:
                tabs[name] = await stack.enter_async_context(open_tab(name))
            return tabs[name]

        yield get


@pytest_asyncio.fixture(
    loop_scope="session", params=sweep(["shell", "chromium", "firefox", "webkit"], 1)
)
async def any_browser(request, tab_of, backend):
    """Give a new tab on the sign-in page: in Chromium's headless shell, and in three whole browsers."""
    tab = await tab_of(request.param)
    await tab.begin(backend.base)
    yield tab
    await tab.renew()


@pytest_asyncio.fixture(loop_scope="session")
async def desk_tab(any_browser):
    """Give a new tab on the pages, signed in, in each of the browsers."""
    await any_browser.sign_in(name="ada", password=PASSWORD)
    return any_browser


# --- real nodes ----------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """Run a cluster of one: a real process that runs real scripts. Tests use distinct job names."""
    with Fleet(tmp_path_factory.mktemp("node"), 1) as fleet:
        yield fleet.nodes[0]


@pytest_asyncio.fixture(loop_scope="session")
async def node_window(browser, node, request):
    """Give a window on the real node's pages, signed in with the admin's token."""
    from tests.support.web.browser_window import window  # noqa: PLC0415  # see above

    async with window(browser, node.url, **getattr(request, "param", {})) as watched:
        await watched.sign_in(token=TOKEN)
        yield watched
