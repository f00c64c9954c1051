"""Concurrent API clients that record their requests."""

import http.client
import itertools
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import msgspec

from tests.linearizability.history import Job, Outcome, Request
from tests.support.nodes.fleet import Fleet, FleetNode, wait_for

SHARED_JOBS = ["shared-1", "shared-2"]
ROAMING_CLIENTS = 8
TIMEOUT_SECONDS = 15
_METHODS = {"read": "GET", "create": "PUT", "patch": "PATCH", "delete": "DELETE"}
_ERRORS = {404: "not_found", 412: "precondition_failed", 503: "unavailable", 504: "unknown"}


class Workload:
    """Runs the clients; use as a context manager.

    Two clients for each node compete for the shared jobs, so both sides of a partition get requests.
    Each roaming client has its own job and picks a node for each request, so a node that lags gets
    writes whose preconditions still hold when it catches up.
    """

    def __init__(self, fleet: Fleet, seed: int) -> None:
        self.history: list[Request] = []
        self._fleet, self._seed = fleet, seed
        self._stop = threading.Event()
        self._clients = [([node], SHARED_JOBS) for node in fleet.nodes * 2]
        self._clients += [(fleet.nodes, [f"own-{it}"]) for it in range(ROAMING_CLIENTS)]

    def __enter__(self):
        self._pool = ThreadPoolExecutor(len(self._clients))
        self._running = [self._pool.submit(self._run, it) for it in range(len(self._clients))]
        return self

    def __exit__(self, *_error) -> None:
        self._stop.set()
        self._pool.shutdown()
        for client in self._running:
            client.result()

    def wait_for_writes(self, nodes: list[FleetNode], count: int) -> None:
        """Wait until each node has acknowledged that many writes that start from now on."""
        now, known = time.monotonic_ns(), len(self.history)

        def is_reached():
            assert not any(it.done() for it in self._running), "a client failed"
            new = [it for it in self.history[known:] if it.start > now]
            names = [it.node for it in new if it.kind != "read" and it.outcome == "ok"]
            return all(names.count(node.name) >= count for node in nodes)

        wait_for(is_reached, what=f"{count} writes through each of {[it.name for it in nodes]}")

    def read(self, node: FleetNode, job: str = SHARED_JOBS[0]) -> Outcome:
        request = Request("read", job=job, client=len(self._clients))
        self._record(request, [node])
        return request.outcome

    def read_everything(self) -> None:
        """Read each job through each node, so that the last writes are checked too."""
        for node, job in itertools.product(self._fleet.nodes, {it.job for it in self.history}):
            wait_for(lambda node=node, job=job: self.read(node, job) == "ok", what="a final read")

    def _run(self, client: int) -> None:
        nodes, jobs = self._clients[client]
        rng, numbers = random.Random(f"{self._seed}-{client}"), itertools.count()
        versions: dict[str, int] = {}
        while not self._stop.wait(rng.uniform(0, 0.1)):
            job, node = rng.choice(jobs), rng.choice(nodes)
            request = _next_request(rng, versions.pop(job, None), f"{client}-{next(numbers)}")
            request.job, request.client = job, client
            if request.kind == "read":
                self._record(request, [node], "?stale=allow" if rng.random() < 0.1 else "")
            else:
                self._record(request, [node, *rng.sample(self._fleet.nodes, rng.choice([0, 2]))])
            if request.outcome in {"ok", "stale"}:
                versions[job] = request.result.version
            elif request.outcome == "unavailable":
                self._stop.wait(0.3)

    def _record(self, request: Request, nodes: list[FleetNode], query: str = "") -> None:
        """Send the request to the first node, and to the next ones while its outcome is unknown."""
        first, *others = nodes
        headers = {"Idempotency_Key": request.value} if others else {}
        request.node, request.start = first.name, time.monotonic_ns()
        request.outcome, request.result = _send(first, request, query, headers)
        for node in others:
            if request.outcome != "unknown":
                break
            outcome, result = _send(node, request, query, headers)
            if outcome == "ok":  # after a refusal, the first attempt may still be on its way
                request.node, request.outcome, request.result = node.name, outcome, result
        request.end = time.monotonic_ns()
        self.history.append(request)


def _next_request(rng: random.Random, version: int | None, value: str) -> Request:
    if version is None or rng.random() < 0.2:
        return Request("read")
    if version and rng.random() < 0.1:
        return Request("delete", version, value=value)
    field = rng.choice(["description", "owner"])
    return Request("patch" if version else "create", version, field, value)


def _send(node: FleetNode, request: Request, query: str, headers: dict) -> tuple[Outcome, Job]:
    is_read = request.kind == "read"
    body = {request.field: request.value, "script": "true"} if request.field else None
    if request.kind == "create":
        headers = headers | {"If_None_Match": "*"}
    elif not is_read:
        headers = headers | {"If_Match": f'"{request.version}"'}
    method, path = _METHODS[request.kind], f"/api/v1/jobs/{request.job}{query}"
    try:
        answer = node.call(method, path, body, timeout_seconds=TIMEOUT_SECONDS, **headers)
    except (OSError, http.client.HTTPException) as error:
        is_unsent = isinstance(getattr(error, "reason", None), ConnectionRefusedError)
        return "unavailable" if is_read or is_unsent else "unknown", Job()
    success = "stale" if is_read and "Croncord-Stale" in answer.headers else "ok"
    if answer.status in {200, 201}:
        return success, msgspec.json.decode(answer.body, type=Job)
    if answer.status == (404 if is_read else 204):
        return success, Job()
    assert answer.status in _ERRORS, (request, answer.status, answer.body)
    return _ERRORS[answer.status], Job()
