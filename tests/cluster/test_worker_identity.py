"""What a compromised or cloned worker can do, with real processes under TLS."""

import asyncio
import http.client
import inspect
import re
import shutil
import socket
import ssl
import subprocess
import threading
import time
from contextlib import ExitStack, closing, suppress
from unittest.mock import Mock

import msgspec
import pytest

from croncord.domain.feature_level import LEVEL
from croncord.errors import NodeRemoved
from croncord.net.peer_auth import PeerSigner
from croncord.protocol.join import JoinRequest, OwnKey
from croncord.protocol.worker import KEY_HEADER
from croncord.raft.invitation import JoinCall
from croncord.web.app_keys import PUBLIC_PATHS, SECRET_PREFIXES
from croncord.web.peer_routes import join_route, peer_routes
from tests.support.backend.services import Backend
from tests.support.nodes.fleet import HANG_SECONDS, FleetNode, free_ports, wait_for
from tests.support.nodes.growing_fleet import start_in_vain
from tests.support.nodes.node_files import file_contents
from tests.support.nodes.tls_fleet import TlsFleet, arguments_of, init_tls
from tests.support.nodes.tuned_nodes import STEADY, tuned
from tests.support.script_probes import EverySecond
from tests.support.web.access_table import ROWS
from tests.support.web.page_client import pages_of

pytestmark = pytest.mark.cluster

FOR_MEMBERS = """
    GET clock | POST node-table | GET status | POST hand-over | POST freeze | POST search
    GET ledger/days | GET ledger/parts | GET ledger/rows | GET totals/index | POST totals/page
    GET audit/days | GET audit/entries | POST audit/verify | POST secret-check | POST hosts
    GET logs/{run}/{attempt} | GET logs/{run}/{attempt}/status | GET logs/{run}/{attempt}/check
    GET logs/{run}/{attempt}/tail | GET logs/{run}/{attempt}/prefix | POST logs/{run}/{attempt}/fence
    POST logs/held | POST logs/deleted | POST logs/whole | POST shrink | POST sole-copies
    POST logs/{run}/{attempt}
"""
OWN_TESTS = {
    ("POST", "/internal/v1/worker"): "tests/unit/node/worker/test_worker_effects.py",
    ("POST", "/internal/v1/join"): "test_a_stolen_disk_admits_no_other_node",
}


class WorkerFleet(TlsFleet):
    """Three members, and workers that have no certificate."""

    def token(self, **fields):
        return self.nodes[0].post("/api/v1/cluster/join-token", fields, expect=(201,))["token"]

    def machine(self, name, *arguments, token="", role="worker", url=""):
        token_file = self.directory / f"{name}.join-token"
        token_file.write_text(token or self.token(role="worker"))
        joins = ["--join", url or self.nodes[0].url, "--join-token-file", str(token_file)]
        return FleetNode(self, name, *free_ports(2), [*joins, "--role", role, *arguments])

    def worker(self, name, *arguments, **options):
        worker = self.machine(name, *arguments, **options)
        worker.start()
        wait_for(lambda: self.view(name).get("cpu_percent") is not None, what=f"{name} to report")
        wait_for(lambda: self.view(name)["state"] != "joining", what=f"{name} to register")
        return worker

    def view(self, name):
        return self.nodes[0].call("GET", f"/api/v1/nodes/{name}").json()

    def run(self, name, script, **fields):
        self.nodes[0].post("/api/v1/jobs", {"name": name, "script": script, **fields})
        run = self.wait_run(self.nodes[0].post(f"/api/v1/jobs/{name}/run")["id"])
        return run, self.nodes[0].call("GET", f"/api/v1/runs/{run['id']}/log").body.decode()


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    with WorkerFleet(tmp_path_factory.mktemp("identity")).running(tuned(STEADY)) as running:
        yield running


@pytest.fixture(scope="module")
def stolen(fleet):
    """A stopped worker that has run a job with a secret."""
    fleet.nodes[0].change("PUT", "/api/v1/secrets/DB", {"value": "only-for-a"})
    worker = fleet.worker("stolen", "--label", "team=a")
    on_it = {"target": {"nodes": ["stolen"]}, "secrets": ["DB"]}
    _, log = fleet.run("dump", 'printf %s "$DB" | tr a-z A-Z', **on_it)
    assert log == "ONLY-FOR-A"
    assert worker.stop() == 0
    return worker


def contents(worker):
    return [content for _, content in file_contents(worker.data_dir)]


def credentials_on(fleet, worker):
    """Return everything on the worker's disk that has the length of a credential."""
    key = msgspec.json.decode((worker.data_dir / "worker.key").read_bytes(), type=OwnKey)
    texts = [it for it in contents(worker) if b"CERTIFICATE" not in it]
    texts.append((fleet.directory / f"{worker.name}.join-token").read_bytes())
    words = {word for text in texts for word in re.findall(rb"[\w+/=.-]{16,}", text)}
    return key, {key.key, *words}


@pytest.fixture
def send(fleet):
    """Send a request without the fleet's admin token; returns the status and where it redirects to."""
    node = fleet.nodes[0]
    context = ssl.create_default_context(cafile=node.ca)
    address = node.url.removeprefix("https://")
    connection = http.client.HTTPSConnection(address, timeout=HANG_SECONDS, context=context)

    def request(method, path, headers, body=None):
        connection.request(method, path, body, headers)
        with connection.getresponse() as answer:
            answer.read()
            return answer.status, answer.headers.get("Location", "")

    with closing(connection):
        yield request


async def web_routes(directory):
    backend = await Backend.open(directory)
    routes = pages_of(backend).app.router.routes()
    found = {(it.method, it.resource.canonical) for it in routes if it.method != "HEAD"}
    await backend.close()
    return found


def test_a_worker_has_neither_the_cluster_secret_nor_job_secrets_on_its_disk(fleet, stolen):
    cluster_secret = (fleet.directory / "secret").read_bytes()
    assert not any(cluster_secret in it or b"only-for-a" in it for it in contents(stolen))
    assert (stolen.data_dir / "worker.key").stat().st_mode & 0o777 == 0o600


def test_a_stolen_disk_opens_no_internal_route_api_route_or_page(fleet, stolen, send, tmp_path):
    unused = dict.fromkeys(inspect.signature(peer_routes).parameters, Mock())
    internal = {(it.method, it.path) for it in (*peer_routes(**unused), join_route())}
    entries = (it.split() for it in re.split(r"[|\n]", FOR_MEMBERS) if it.strip())
    for_members = {(method, f"/internal/v1/{path}") for method, path in entries}
    assert internal == for_members | OWN_TESTS.keys(), "decide what a worker may do on a new route"
    web = {it for it in asyncio.run(web_routes(tmp_path)) if not it[1].startswith("/static/")}
    listed = {tuple(call.split()) for row in ROWS for call in row.calls.strip().splitlines()}
    assert listed <= web

    member, run_id = fleet.nodes[0], fleet.nodes[0].get("/api/v1/runs?job=dump")["items"][0]["id"]
    key, credentials = credentials_on(fleet, stolen)
    values = {"run": run_id, "attempt": "1", "job": "dump", "name": "stolen"}
    for method, route in sorted(for_members | web):
        if route in PUBLIC_PATHS or route.startswith("/docs/"):
            continue
        path = re.sub(r"{(\w+)}", lambda it: values.get(it[1], "0" * 24), route)
        refused = {401, 403, 404, 429} if route.startswith(SECRET_PREFIXES) else {401, 403}
        for number, secret in enumerate(sorted(credentials)):
            text = secret.hex() if secret == key.key else secret.decode()
            headers = PeerSigner(secret).headers(
                method,
                member.url,
                path,
                body=b"",
                now_ms=int(time.time() * 1000),
                nonce=f"{number}{route}"[:64],
            )
            headers |= {"Authorization": f"Bearer {text}", KEY_HEADER: f"stolen {key.id} d i"}
            status, reached = send(method, path, headers)
            assert status in refused or reached.startswith("/login"), (method, route, status)


def test_a_stolen_disk_admits_no_other_node(fleet, stolen, send):
    _, credentials = credentials_on(fleet, stolen)
    for role in ("worker", "observer"):
        request = JoinRequest(
            name="new", http="https://127.0.0.1:1", raft="127.0.0.1:2", role=role, level=LEVEL
        )
        for it in credentials:
            proof = {"token": it.decode()} if it.startswith(b"join_") else {"secret": it}
            body = JoinCall(request, now_ms=int(time.time() * 1000), **proof).body
            assert send("POST", "/internal/v1/join", {}, body)[0] in {401, 403}
    assert fleet.nodes[0].call("GET", "/api/v1/nodes/new").status == 404


def test_a_worker_cannot_make_itself_a_member_and_stays_a_worker(fleet):
    worker = fleet.worker("climber")
    assert worker.stop() == 0
    as_worker = worker._arguments
    init_tls(fleet.tls, "--name", "climber")
    certificate = arguments_of(fleet.tls, "climber")
    worker._arguments = ["--role", "observer", *certificate]
    assert "needs a join token to become a member" in start_in_vain(worker)
    (fleet.directory / "climber.join-token").write_text(fleet.token(role="worker", name="climber"))
    worker._arguments = [*as_worker, "--role", "observer", *certificate]
    assert "only valid for the worker role" in start_in_vain(worker)
    assert not (worker.data_dir / "cluster.secret").exists()
    worker._arguments = as_worker
    worker.start()
    run, _ = fleet.run("still", "true", target={"nodes": ["climber"]})
    assert (run["state"], fleet.view("climber")["role"]) == ("succeeded", "worker")
    worker.stop()


def test_other_labels_wait_for_an_admin(fleet):
    worker = fleet.worker("relabeled", "--label", "pool=a")
    assert worker.stop() == 0
    worker._arguments[-1] = "pool=b"
    worker.start()
    wait_for(lambda: fleet.view("relabeled")["requested_labels"], what="the request")
    assert fleet.view("relabeled")["labels"] == {"pool": "a"}
    fleet.nodes[0].post("/api/v1/nodes/relabeled/accept", {"labels": {"pool": "b"}})
    assert fleet.run("for-b", "true", target={"labels": {"pool": "b"}})[0]["node"] == "relabeled"
    worker.stop()


def test_a_worker_that_was_removed_while_it_was_off_does_not_come_back(fleet):
    worker = fleet.worker("removed")
    worker.kill()
    fleet.nodes[1].change("DELETE", "/api/v1/nodes/removed")
    assert "removed was removed from the cluster" in start_in_vain(worker, NodeRemoved.exit_code)
    assert not (worker.data_dir / "worker.key").exists()
    shutil.rmtree(worker.data_dir)
    assert "already used" in start_in_vain(worker)


def test_a_copy_of_a_workers_disk_runs_nothing_and_is_reported(fleet):
    original = fleet.worker("image")
    assert original.stop() == 0
    copy = FleetNode(fleet, "image", *free_ports(2), original._arguments)
    copy.data_dir, copy.log = fleet.directory / "copy", fleet.directory / "copy.log"
    subprocess.run(["cp", "-a", original.data_dir, copy.data_dir], check=True)
    # The copy knows only a member that the original does not use.
    used = re.findall(r"connected to (https://\S+)", original.log.read_text())[-1]
    other = next(node.url for node in fleet.nodes if node.url != used)
    record = msgspec.json.decode((copy.data_dir / "cluster.json").read_bytes())
    (copy.data_dir / "cluster.json").write_bytes(msgspec.json.encode(record | {"urls": [other]}))
    copy._arguments = ["--role", "worker"]
    copy.start()
    original.start()
    ticks = EverySecond(fleet, target={"nodes": ["image"]})

    def findings():
        checks = fleet.nodes[0].get("/api/v1/cluster")["health"]["checks"]
        return [it["message"] for it in checks if it["check"] == "duplicate-node"]

    (finding,) = wait_for(findings, what="the report of the copy")
    assert "a second process that runs as the worker image, from 127.0.0.1" in finding
    assert "another process is already running as the worker image" in copy.log.read_text()
    ticks.wait_runs(3)
    ticks.assert_ran_once_each_second()
    assert "connected to" not in copy.log.read_text()
    for worker in (copy, original):
        assert worker.stop() == 0


def forward(stack, host, target):
    """Forward a port of that loopback address to a node; return the port."""
    listener = stack.enter_context(socket.create_server((host, free_ports(1)[0])))
    stack.callback(listener.shutdown, socket.SHUT_RDWR)

    def pipe(source, sink):
        with suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)
            sink.shutdown(socket.SHUT_WR)

    def accept():
        with suppress(OSError):
            while True:
                near = stack.enter_context(listener.accept()[0])
                far = stack.enter_context(socket.create_connection(target))
                for ends in ((near, far), (far, near)):
                    threading.Thread(target=pipe, args=ends, daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return listener.getsockname()[1]


BEHIND_NAT = """
import asyncio, croncord.__main__
direct = asyncio.open_connection
def open_connection(host, *rest, **options):
    if host == "127.0.0.1":
        raise OSError("No route to host")
    return direct(host, *rest, **options)
asyncio.open_connection = open_connection
raise SystemExit(croncord.__main__.main())
"""


def test_a_worker_that_reaches_only_a_forwarded_port_runs_jobs(fleet):
    with ExitStack() as stack:
        member = ("127.0.0.1", int(fleet.nodes[1].url.rpartition(":")[2]))
        url = f"https://127.0.0.7:{forward(stack, '127.0.0.7', member)}"
        worker = fleet.machine("nat", url=url)
        worker.PROGRAM = ("-c", BEHIND_NAT)
        worker.start()
        wait_for(lambda: fleet.view("nat").get("cpu_percent") is not None, what="the worker")
        script = 'echo hello; echo kept > "$CRONCORD_FILES/report"'
        run, log = fleet.run("far", script, target={"nodes": ["nat"]})
        assert (run["state"], run["files"]["count"], log) == ("succeeded", 1, "hello\n")
        assert re.findall(r"connected to (\S+)", worker.log.read_text()) == [url]
        assert worker.stop() == 0
