"""A loopback HTTP server that records requests, and a way to run scripts that call it."""

import subprocess
import threading
from contextlib import contextmanager
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple

from croncord.text.script_text import normalize_script
from tests.support.prerequisites import require
from tests.support.waiting import HANG_SECONDS


class Request(NamedTuple):
    method: str
    path: str
    headers: Message
    body: bytes


class Handler(BaseHTTPRequestHandler):
    """`/moved/STATUS` redirects to `/new`, and `/silent` never responds."""

    def respond(self):
        server = self.server
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        server.requests.append(Request(self.command, self.path, self.headers, body))
        server.on_request()
        if self.path == "/silent":
            server.closing.wait()
            return
        is_moved = self.path.startswith("/moved/")
        self.send_response(int(self.path[-3:]) if is_moved else server.status)
        self.send_header("Location", "/new")
        self.send_header("Content-Length", str(len(server.response)))
        if server.encoding:
            self.send_header("Content-Encoding", server.encoding)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(server.response)

    do_GET = do_HEAD = do_POST = do_PUT = do_DELETE = respond  # noqa: N815

    def log_message(self, *_):
        pass


class UrlTarget(ThreadingHTTPServer):
    def __init__(self, tls=None):
        super().__init__(("127.0.0.1", 0), Handler)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        self.requests, self.status, self.response = [], 200, b"all fine"
        self.encoding = ""
        self.closing = threading.Event()
        self.on_request = lambda: None


@contextmanager
def url_target(tls=None):
    with UrlTarget(tls) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server
        finally:
            server.closing.set()
            server.shutdown()
            thread.join()


def run_script(script, directory, **variables):
    """Run a script as it would be stored, without the proxies of the test's environment."""
    require("curl")
    path = directory / "script"
    path.write_bytes(normalize_script(script).encode())
    return subprocess.run(
        [require("bash"), path],
        cwd=directory,
        env={"PATH": "/usr/bin:/bin", "HOME": str(directory), "TMPDIR": str(directory)} | variables,
        capture_output=True,
        text=True,
        errors="replace",
        timeout=HANG_SECONDS,
        check=False,
    )
