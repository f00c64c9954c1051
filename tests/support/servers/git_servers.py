"""Real git repositories, and SSH and HTTPS servers for them on loopback."""

import base64
import contextlib
import getpass
import http.server
import os
import socketserver
import ssl
import subprocess
import threading
from dataclasses import dataclass
from pathlib import Path

from tests.support.certificates import write_files
from tests.support.prerequisites import require

HOST = "git.example.test"
"""A second name of the servers, for a proxy that resolves it to loopback."""
PASSWORD = 'token-4f9c "é\\:@'
COMMITTED_AT = "2026-03-01T12:00:00+00:00"
_ENVIRONMENT = {
    "PATH": os.environ["PATH"],
    "GIT_CONFIG_NOSYSTEM": "1",
    **{
        f"GIT_{role}_{name}": value
        for role in ("AUTHOR", "COMMITTER")
        for name, value in (("NAME", "Ada"), ("EMAIL", "ada@example.test"), ("DATE", COMMITTED_AT))
    },
}


class Repository:
    """A new repository with the branch main."""

    def __init__(self, directory: Path):
        self.directory = directory
        self.url = f"file://{directory}"
        directory.mkdir(parents=True)
        self.git("init", "--quiet", "--template=", "--initial-branch=main")

    def git(self, *arguments: str) -> str:
        command = ["git", "-C", self.directory, *arguments]
        return subprocess.check_output(command, env=_ENVIRONMENT, text=True).strip()

    def commit(self, files: dict[str, str | bytes | None], subject="Change jobs") -> str:
        """Write the files, delete those that are None, and return the ID of the new commit."""
        for name, content in files.items():
            path = self.directory / name
            if content is None:
                path.unlink()
            else:
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(content.encode() if isinstance(content, str) else content)
        self.git("add", "--all")
        self.git("commit", "--quiet", "--allow-empty", "--message", subject)
        return self.git("rev-parse", "HEAD")


def new_key(path: Path, *options: str, passphrase="") -> str:
    """Create an SSH key pair, and return the public key."""
    command = [require("ssh-keygen"), "-q", "-t", "ed25519", *options, "-N", passphrase, "-f", path]
    subprocess.run(command, check=True)
    return path.with_suffix(".pub").read_text()


@dataclass
class SshServer:
    port: int
    key_file: Path
    known_hosts_file: Path

    def url(self, repository: Repository, host="127.0.0.1") -> str:
        return f"ssh://{getpass.getuser()}@{host}:{self.port}{repository.directory}"

    @property
    def credentials(self) -> dict[str, str]:
        key, known_hosts = self.key_file.read_text(), self.known_hosts_file.read_text()
        return {"ssh_key": key, "known_hosts": known_hosts}


@contextlib.contextmanager
def sshd(directory: Path):
    """Serve git commands to one new key, with one sshd process for each connection."""
    program = require("sshd")
    if os.geteuid() == 0:
        Path("/run/sshd").mkdir(mode=0o755, exist_ok=True)
    directory.mkdir(parents=True, exist_ok=True)
    host_key, settings = new_key(directory / "host-key"), directory / "sshd_config"
    (directory / "authorized").write_text("restrict " + new_key(directory / "deploy-key"))
    settings.write_text(
        f"HostKey {directory}/host-key\nAuthorizedKeysFile {directory}/authorized\n"
        f"StrictModes no\nAuthenticationMethods publickey\nSetEnv HOME={directory}\n"
        "KexAlgorithms curve25519-sha256\nAcceptEnv GIT_PROTOCOL\n"
        'ForceCommand git shell -c "$SSH_ORIGINAL_COMMAND"\n'
    )

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            command = [program, "-i", "-f", settings, "-E", directory / "sshd.log"]
            subprocess.run(command, stdin=self.request, stdout=self.request, check=False)

    with _serving(Handler) as port:
        (directory / "known_hosts").write_text(f"[127.0.0.1]:{port},[{HOST}]:{port} {host_key}")
        yield SshServer(port, directory / "deploy-key", directory / "known_hosts")


@dataclass
class HttpsServer:
    ca_file: Path
    port: int = 0
    user: str = "x-access-token"
    status: int = 0
    """If set, the status of every response. Its body repeats the credentials."""

    def url(self, repository: Repository, host="127.0.0.1") -> str:
        return f"https://{host}:{self.port}{repository.directory}"


@contextlib.contextmanager
def https_server(directory: Path):
    """Serve `git http-backend` to clients that send PASSWORD."""
    files = write_files(directory, hosts=("127.0.0.1", HOST))
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(files.cert, files.key)
    server = HttpsServer(files.ca)

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            login = "Basic " + base64.b64encode(f"{server.user}:{PASSWORD}".encode()).decode()
            if server.status:
                text = f"Location: /moved\r\nContent-Type: text/plain\r\n\r\n{login} {PASSWORD}"
                self.respond(server.status, text.encode())
            elif self.headers["Authorization"] != login:
                self.respond(401, b'WWW-Authenticate: Basic realm="git"\r\n\r\n')
            else:
                output = _http_backend(self)
                self.respond(int(output[8:11]) if output.startswith(b"Status") else 200, output)

        def do_POST(self):
            self.do_GET()

        def respond(self, status, headers_and_body):
            length = len(headers_and_body.partition(b"\r\n\r\n")[2])
            start = f"HTTP/1.0 {status} Status\r\nContent-Length: {length}\r\n"
            self.wfile.write(start.encode() + headers_and_body)

    with _serving(Handler, tls) as server.port:
        yield server


def _http_backend(request) -> bytes:
    path, _, query = request.path.partition("?")
    variables = _ENVIRONMENT | {
        "GIT_HTTP_EXPORT_ALL": "1",
        "GIT_PROTOCOL": request.headers.get("Git-Protocol", ""),
        "PATH_TRANSLATED": path,
        "QUERY_STRING": query,
        "REQUEST_METHOD": request.command,
        "CONTENT_TYPE": request.headers.get("Content-Type", ""),
        "HTTP_CONTENT_ENCODING": request.headers.get("Content-Encoding", ""),
    }
    body = request.rfile.read(int(request.headers.get("Content-Length", 0)))
    return subprocess.run(
        ["git", "http-backend"], input=body, env=variables, capture_output=True, check=False
    ).stdout


@contextlib.contextmanager
def _serving(handler, tls=None):
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), handler) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()
