"""Chromium, Firefox and WebKit behind one small window, for tests that must pass in all three.

All understand WebDriver: Chromium and WebKit by their drivers, Firefox by itself, whose Marionette takes
the same commands over a socket. WebKit has no headless mode, so it gets a screen in memory, from Xvfb. A
browser that is missing skips the test.
"""

import asyncio
import json
import os
import shutil
import signal
import tempfile
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from time import monotonic

import aiohttp
import pytest

from tests.support.nodes.fleet import free_ports
from tests.support.waiting import HANG_SECONDS
from tests.support.web.browser_window import FLAGS

AGAIN_SECONDS = 0.05
WIDE, PHONE = (1280, 860), (390, 800)
KEYS = {
    "Shift": "\ue008",
    "Enter": "\ue007",
    "\n": "\ue007",
    "Escape": "\ue00c",
    "Tab": "\ue004",
    "Control": "\ue009",
    "End": "\ue010",
}

MINI_BROWSER = [str(it) for it in Path("/usr/lib").glob("*/webkit2gtk-4.1/MiniBrowser")]
"""WebKit's own small browser; Debian has it beside the library."""
MARIONETTE = {
    "POST session": "NewSession",
    "POST url": "Navigate",
    "POST back": "Back",
    "POST execute/sync": "ExecuteScript",
    "POST actions": "PerformActions",
    "POST window/rect": "SetWindowRect",
    "POST window/new": "NewWindow",
    "POST window": "SwitchToWindow",
    "DELETE window": "CloseWindow",
    "DELETE cookie": "DeleteAllCookies",
    "GET screenshot": "TakeScreenshot",
}
"""The commands that are used, by their names over HTTP and in Firefox."""

_CONTROL = """const controls = "a[href], button, input, select, textarea, summary";
const name = (it) => it.ariaLabel || it.labels?.[0]?.textContent || it.textContent;
const found = [...document.querySelectorAll(controls)]
  .filter((it) => it.checkVisibility() && name(it).trim() === arguments[0]).at(-1);"""
_ELEMENT = "const found = document.querySelector(arguments[0]);"
_PLACE = """if (!found) return null;
found.scrollIntoView({block: "center", behavior: "instant"});
const drawn = () => new Promise(requestAnimationFrame);
return drawn().then(drawn).then(() => {
  const box = found.getClientRects()[0];
  const place = [box.x + Math.min(box.width / 2, 40), box.y + box.height / 2].map(Math.round);
  return found.contains(document.elementFromPoint(...place)) && place;
});"""
"""A click meets what the browser has drawn last, so it waits until that is the page as it was scrolled."""


class WebDriverError(Exception):
    """The browser could not do what it was told, perhaps because another page is just coming."""


class Tab:
    """A browser with one page."""

    def __init__(self, name, send):
        self.name = name
        self._send = send
        self._base = ""

    async def go(self, path):
        """Open a page of the site under test, and wait until its scripts have started."""
        await self._send("POST url", url=self._base + path)
        await self.ready()

    async def visit(self, url):
        """Open a page of another site."""
        await self._send("POST url", url=url)

    async def ready(self):
        """Wait until the scripts of the page have started."""
        await self.until("'ready' in document.documentElement.dataset")

    async def begin(self, base):
        """Turn to the site at this address and open its sign-in page."""
        self._base = base
        await self.go("/login")

    async def sign_in(self, **form):
        """Sign in without loading another page."""
        sent = "{method: 'POST', body: new URLSearchParams(arguments[0]), redirect: 'manual'}"
        answer = await self.run(f"fetch('/login', {sent}).then((it) => it.type)", form)
        assert answer == "opaqueredirect"

    async def renew(self):
        """Go on in a new, empty tab; cookies and what was typed or kept in the old one are gone."""
        await self._send(
            "DELETE cookie"
        )  # the next site differs only in its port: it would get them
        new = await self._send("POST window/new", type="tab")
        await self._send("DELETE window")
        await self._send("POST window", handle=new["handle"], name=new["handle"])
        await self.resize(WIDE)

    async def back(self):
        """Press Back, and wait until the scripts of the page before have started."""
        here = await self.run("location.href")
        await self._send("POST back")
        await self.until("location.href !== arguments[0]", here)
        await self.ready()

    async def run(self, expression, *arguments):
        """Return what the expression is in the page."""
        return await self._script(f"return {expression}", *arguments)

    async def until(self, expression, *arguments):
        """Wait until the expression is true in the page, and return what it is."""
        return await self._wait(f"return {expression}", *arguments)

    async def see(self, text):
        """Wait until the page shows the text."""
        await self.until("document.body.innerText.includes(arguments[0])", text)

    async def holds(self, label, value):
        """Wait until the field with this label holds the value; True and False are for boxes."""
        held = "found && (found.type === 'checkbox' ? found.checked : found.value)"
        await self._wait(f"{_CONTROL} return {held} === arguments[1]", label, value)

    async def click(self, name, *, holding=None):
        """Click on what has this name, the last if there are several: a dialog's comes after the page's."""
        place = await self._place(_CONTROL, name)
        press = [{"type": "pointerDown", "button": 0}, {"type": "pointerUp", "button": 0}]
        actions = {"pointer": [{"type": "pointerMove", **place, "duration": 0}, *press]}
        if holding:
            down, up = _keys([KEYS[holding]])
            actions["key"] = [down, {"type": "pause"}, {"type": "pause"}, up]
        await self._act(**actions)

    async def fill(self, label, text):
        """Type into the field with this label, instead of what it holds."""
        await self.click(label)
        await self.press("Control", "a")
        await self.type(text)

    async def type(self, text):
        """Press the keys of the text one after the other."""
        await self._act(key=[action for key in text for action in _keys([KEYS.get(key, key)])])

    async def press(self, *keys):
        """Press the keys together."""
        await self._act(key=_keys([KEYS.get(key, key) for key in keys]))

    async def wheel(self, selector, pixels):
        """Turn the mouse wheel over what the selector finds."""
        place = await self._place(_ELEMENT, selector)
        turn = {"deltaX": 0, "deltaY": pixels, "duration": 0}
        await self._act(wheel=[{"type": "scroll", **place, **turn}])

    async def resize(self, size):
        """Make the window as large."""
        await self._send("POST window/rect", width=size[0], height=size[1])

    async def _place(self, find, what):
        """Scroll there, and return where it is once it has stopped moving."""
        place = None
        while place != (place := await self._wait(f"{find}\n{_PLACE}", what)):
            pass
        return dict(zip("xy", place, strict=True))

    async def _act(self, **sources):
        actions = [{"type": it, "id": it, "actions": done} for it, done in sources.items()]
        await self._send("POST actions", actions=actions)

    async def _script(self, script, *arguments):
        return await self._send("POST execute/sync", script=script, args=list(arguments))

    async def _wait(self, script, *arguments):
        found, end = None, monotonic() + HANG_SECONDS
        while not found and monotonic() < end:
            with suppress(WebDriverError):  # the page is changing
                found = await self._script(script, *arguments)
            await asyncio.sleep(0 if found else AGAIN_SECONDS)
        if not found:
            text = await self._script("return location.href + '\\n' + document.body.innerText")
            pytest.fail(f"{self.name} never came to {script!r} with {arguments} on {text}")
        return found


def _keys(keys):
    """Return the actions that press the keys, then let go of them."""
    down = [{"type": "keyDown", "value": key} for key in keys]
    return down + [{"type": "keyUp", "value": key} for key in reversed(keys)]


@asynccontextmanager
async def open_tab(name):
    """Start a browser with a profile, a home directory, ports and a display of its own."""
    async with AsyncExitStack() as stack:
        profile = tempfile.TemporaryDirectory(ignore_cleanup_errors=True)
        directory = Path(stack.enter_context(profile))
        start = {
            "shell": partial(_chromium, "chromium-headless-shell"),
            "chromium": partial(_chromium, "chromium"),
            "firefox": _firefox,
            "webkit": _webkit,
        }[name]
        tab = Tab(name, await start(stack, directory))
        await tab.resize(WIDE)
        yield tab


# --- how each is started; returns what sends it a command ------------------------------------------------


async def _chromium(program, stack, directory):
    options = {"binary": _program(os.environ.get("CRONCORD_CHROMIUM") or program)}
    options["args"] = ["--headless", *FLAGS]
    return await _driver(stack, "chromedriver", {"goog:chromeOptions": options}, _home(directory))


async def _webkit(stack, directory):
    browser = _program(*MINI_BROWSER)
    screen = directory / "screen"
    with screen.open("wb") as file:
        number, size = str(file.fileno()), "x".join(map(str, (*WIDE, 24)))
        flags = ["-displayfd", number, "-screen", "0", size, "-nolisten", "tcp"]
        await _process(stack, ["Xvfb", *flags], pass_fds=[file.fileno()])
    display = ":" + await _written(screen)
    options = {"binary": browser, "args": ["--automation"]}
    capabilities = {"webkitgtk:browserOptions": options}
    # Without a graphics card, compositing would emulate one.
    screen_settings = {"DISPLAY": display, "WEBKIT_DISABLE_COMPOSITING_MODE": "1"}
    return await _driver(stack, "WebKitWebDriver", capabilities, _home(directory) | screen_settings)


async def _driver(stack, program, capabilities, environment):
    """Start a driver with a browser; commands go to it over HTTP."""
    (port,) = free_ports(1)
    await _process(stack, [program, f"--port={port}"], env=environment)
    session = await stack.enter_async_context(aiohttp.ClientSession(f"http://127.0.0.1:{port}"))

    async def ask(method, path, body=None):
        async with session.request(method, path, json=body) as answer:
            value = (await answer.json())["value"]
            if answer.status != 200:
                raise WebDriverError(value)
            return value

    for _ in range(int(HANG_SECONDS / AGAIN_SECONDS)):
        with suppress(aiohttp.ClientConnectionError):
            await ask("GET", "/status")
            break
        await asyncio.sleep(AGAIN_SECONDS)
    made = await ask("POST", "/session", {"capabilities": {"alwaysMatch": capabilities}})
    here = f"/session/{made['sessionId']}"
    stack.push_async_callback(ask, "DELETE", here)

    async def send(command, **body):
        method, what = command.split()
        return await ask(method, f"{here}/{what}", body if method == "POST" else None)

    return send


async def _firefox(stack, directory):
    any_port = 'user_pref("marionette.port", 0);'  # it writes into its profile which
    (directory / "user.js").write_text(any_port)
    flags = ["--headless", "--offline", "--marionette", "--no-remote", "--profile", str(directory)]
    # Offline, it reaches loopback and nothing else.
    await _process(stack, ["firefox-esr", *flags], env=_home(directory))
    port = int(await _written(directory / "MarionetteActivePort"))
    reader, writer = await asyncio.open_connection("127.0.0.1", port, limit=2**24)
    stack.callback(writer.close)

    async def receive():
        size = await reader.readuntil(b":")
        return json.loads(await reader.readexactly(int(size[:-1])))

    async def send(command, **body):
        message = json.dumps([0, 0, f"WebDriver:{MARIONETTE[command]}", body]).encode()
        writer.write(b"%d:%b" % (len(message), message))
        _, _, error, value = await receive()
        if error:
            raise WebDriverError(error)
        return value["value"] if isinstance(value, dict) and "value" in value else value

    await receive()  # its greeting
    await send("POST session", capabilities={})
    return send


def _home(directory):
    """Return an environment in which a browser shares no cache or settings with another one."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith("XDG_")}
    return kept | {"HOME": str(directory)}


def _program(*names):
    found = next(filter(None, map(shutil.which, names)), None)
    if found is None:
        pytest.skip(f"needs {' '.join(names) or 'MiniBrowser'}: make browser-tools")
    return found


async def _process(stack, command, **options):
    """Start a program that ends with the test."""
    command[0] = _program(command[0])
    quiet = {"stdout": asyncio.subprocess.DEVNULL, "stderr": asyncio.subprocess.DEVNULL}
    process = await asyncio.create_subprocess_exec(*command, process_group=0, **quiet, **options)

    async def end():
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGTERM)  # the headless shell outlives its driver
        await process.wait()

    stack.push_async_callback(end)


async def _written(path):
    """Wait until a program has written a line to the file."""
    async with asyncio.timeout(HANG_SECONDS):
        while not (path.exists() and path.read_text().endswith(("\n", *"0123456789"))):
            await asyncio.sleep(AGAIN_SECONDS)
    return path.read_text().strip()
