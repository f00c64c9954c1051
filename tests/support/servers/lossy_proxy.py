"""A reverse proxy that forwards every request and drops the responses to changes."""

import http.client
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import urlsplit


class LossyProxy(HTTPServer):
    """Use as a context manager. `before_drop` runs after the node has responded to a change."""

    def __init__(self, node_url, before_drop=lambda: None):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.node = urlsplit(node_url).netloc
        self.before_drop = before_drop
        self.dropped_statuses = []
        self.url = f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def __exit__(self, *_error):
        self.shutdown()
        self.server_close()


class _Handler(BaseHTTPRequestHandler):
    def forward(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        headers = {name: it for name, it in self.headers.items() if name != "Accept-Encoding"}
        node = http.client.HTTPConnection(self.server.node)
        try:
            node.request(self.command, self.path, body, headers)
            response = node.getresponse()
            content = response.read()
        except OSError:
            self.send_error(502)
            return
        finally:
            node.close()
        if self.command != "GET" and response.status < 300:
            self.server.dropped_statuses.append(response.status)
            self.server.before_drop()
            return
        self.send_response(response.status)
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_POST = do_PUT = do_DELETE = forward  # noqa: N815
