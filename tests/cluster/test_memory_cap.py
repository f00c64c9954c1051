"""Oversized and large inputs on a real node with 512 MiB, while a job starts every second."""

import gzip
import hmac
import json
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

import pytest

from tests.support.backend.git_source import job_files
from tests.support.nodes.capped_node import CAP_BYTES, start_tick, ticking_below_cap
from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.servers.git_servers import Repository

pytestmark = pytest.mark.cluster

TABLES = "script = 'true'\n" + "".join(f"[t{n}.a.b.c.d.e.f.g]\n" for n in range(50_000))
"""One megabyte of TOML that takes hundreds to parse."""
SHOP = "/api/v1/sources/shop"


@pytest.fixture(scope="module")
def capped(tmp_path_factory):
    fleet = Fleet(tmp_path_factory.mktemp("capped"), 1)
    (node,) = fleet.nodes
    node.inside = ["prlimit", f"--data={CAP_BYTES}"]
    with fleet:
        yield node, start_tick(node)


@pytest.fixture
def node(capped):
    node, starts = capped
    with ticking_below_cap(node, starts):
        yield node


def send(node, path, body: bytes, **headers):
    def answer_unless_busy():
        answer = node.call("POST", path, body, Content_Type="application/json", **headers)
        return answer.status != 503 and answer

    return wait_for(answer_unless_busy, what=path)


def empty_objects(key: bytes, size: int) -> bytes:
    job = b'{"name": "a", "script": "true", "wait_for": [%b{}]}' % (b"{}," * (size // 3))
    return b'{"%b": [%b]}' % (key, job)


def test_concurrent_oversized_bodies_fail_only_their_requests(node):
    body = empty_objects(b"jobs", 33_000_000)
    with ThreadPoolExecutor(8) as pool:
        sent = [
            *(pool.submit(send, node, f"/api/v1/jobs:{it}", body) for it in ("plan", "apply") * 2),
            pool.submit(send, node, "/api/v1/jobs:check", empty_objects(b"save", 16_000_000)),
            pool.submit(send, node, "/api/v1/calendars/holidays/import", body),
            pool.submit(
                send, node, "/api/v1/jobs:plan", gzip.compress(body), Content_Encoding="gzip"
            ),
        ]
    for answer in (it.result() for it in sent):
        assert answer.status == 413
        assert "more than 128 MiB of memory" in answer.json()["detail"]


def test_concurrent_dense_bodies_are_not_in_memory_together(node):
    body = empty_objects(b"jobs", 2_000_000)
    with ThreadPoolExecutor(16) as pool:
        answers = list(pool.map(lambda _: send(node, "/api/v1/jobs:apply", body), range(16)))
    assert {it.status for it in answers} == {422}


def test_webhook_payloads(node):
    hook = node.post("/api/v1/jobs/tick/addresses", {"name": "push", "sender": "github"})

    def deliver(body):
        signature = hmac.digest(hook["secret"].encode(), body, "sha256").hex()
        headers = {"X_GitHub_Event": "ping", "X_Hub_Signature_256": f"sha256={signature}"}
        return send(node, urlsplit(hook["url"]).path, body, **headers).status

    assert deliver(empty_objects(b"commits", 25_000_000)) == 413
    assert deliver(b'payload={"zen":"%b"}' % (b"%20" * 4_000_000)) == 200


def test_oversized_import_fails_only_its_request(node):
    answer = node.call("POST", "/api/v1/jobs:import", {"kind": "toml", "text": TABLES})
    assert answer.status == 413


def test_thousands_of_real_jobs_sync(node, tmp_path):
    repository, source = Repository(tmp_path / "large"), "/api/v1/sources/large"
    script = "    echo 'one of the many lines of a long script for a nightly report'\n" * 110
    jobs = "".join(f"- name: job-{n}\n  script: |\n{script}    echo {n}\n" for n in range(2000))
    repository.commit({"jobs.yaml": jobs})
    node.change("PUT", source, {"repository": repository.url})
    wait_for(lambda: node.get(source)["state"] != "pending", what="the sync")
    assert node.get(source)["state"] == "synced"
    assert node.get("/api/v1/jobs/job-1999")["script"].endswith("report'\necho 1999\n")


def test_data_files_fail_only_their_commit(node, tmp_path):
    repository = Repository(tmp_path / "shop")

    def status_after(files):
        commit = repository.commit(files)
        node.change("PUT", SHOP, {"repository": repository.url, "every_seconds": 1})
        wait_for(lambda: commit[:7] in json.dumps(node.get(SHOP)), what="the commit")
        return node.get(SHOP)

    assert status_after(job_files(report=""))["state"] == "synced"
    orders = [{"order": n, "customer": f"c{n}", "total": 9.5} for n in range(290_000)]
    removed = {}
    for names, text, cause in (
        (["a.json", "b.json", "c.json", "d.json"], json.dumps({"orders": orders}), "no jobs"),
        (["a.yaml"], "points:\n" + "- {x: 1, y: 2}\n" * 150_000, "no jobs"),
        (["a.toml"], TABLES, "more than 256 MiB of memory"),
    ):
        status = status_after(removed | dict.fromkeys(names, text))
        assert status["state"] == "failed"
        assert names[0] in status["message"]
        assert cause in status["message"]
        removed = dict.fromkeys(names)
    assert status_after(removed)["state"] == "synced"
