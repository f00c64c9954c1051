"""A receiver of notifications on a real host. Each path is a channel."""

import json
import shlex

SERVER = """
import http.server

class Sink(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        with open("/var/lib/messages" + self.path, "ab") as file:
            file.write(self.rfile.read(int(self.headers["Content-Length"])) + b"\\n")
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"ok")

http.server.HTTPServer(("", 8000), Sink).serve_forever()
"""


def start_webhook(host):
    """Return the base URL."""
    host(f"mkdir -p /var/lib/messages; systemd-run python3 -c {shlex.quote(SERVER)}")
    return f"http://{host.address}:8000"


def received(host, channel):
    lines = host(f"cd /var/lib/messages; touch {channel}; cat {channel}").stdout.split("\n")
    return [json.loads(it) for it in lines[:-1] if it]
