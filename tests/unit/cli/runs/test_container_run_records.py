"""The image and the proof of a kill, from a node's result to the API, the CLI and the run page."""

import json
import re
from datetime import UTC, datetime, timedelta

import msgspec
import pytest
from msgspec.structs import replace

from croncord.domain.runs.explanation import explain_run
from croncord.domain.runs.failure_cause import cause_of
from croncord.domain.runs.lifecycle import Reason
from croncord.node.agent.result_queue import result_of
from croncord.node.process.orphaned_attempt import plain_result
from croncord.node.process.supervision import process_end
from croncord.protocol.ports import LogKey, ProcessEnd
from croncord.service.cluster.worker_values import bounded_result
from croncord.state.cluster.nodes import PutNode
from tests.support.waiting import eventually
from tests.support.web.page_client import check_html, open_pages

IMAGE = "registry.example.com/report:1"
OLD, NEW = ("sha256:" + digit * 64 for digit in "ab")


async def create_job(backend, image=IMAGE, **fields):
    capable = replace(backend.replica.state.nodes["n1"], capabilities=("containers",))
    await backend.do(PutNode(at=backend.clock.now(), node=capable))
    await backend.job(container={"image": image}, **fields)


async def launched(backend):
    later = backend.clock.now() + timedelta(milliseconds=1)  # run IDs sort by the millisecond
    await eventually(lambda: backend.clock.now() > later)
    run = await backend.run()
    await backend.launch(run.id)
    return run.id


async def finished(backend, state, **fields):
    run = await launched(backend)
    await backend.finish(run, state, **fields)
    return run


async def page_text(backend, run):
    async with open_pages(backend) as page_client:
        await page_client.sign_in()
        page = await page_client.text(f"/runs/{run}")
    check_html(page)
    return " ".join(re.sub(r"<[^>]+>", " ", page).split())


def shown(croncord, run):
    return json.loads(croncord("run", "show", run, "--json")[1])


def kill(croncord, node, run, *options, **result):
    async def end():
        await eventually(lambda: node.state.open_runs[run].kill is not None)
        await node.backend.finish(run, **result)

    ending = node.start(end())
    printed = croncord("run", "kill", run, "--wait", *options)
    ending.result()
    return printed


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("image", "proof", "text"),
    [(IMAGE, "runtime", "confirmed by the container runtime"), ("", "tree", "no processes remain")],
)
def test_a_confirmed_kill_names_its_proof(croncord, node, image, proof, text):
    node.do(create_job(node.backend, image))
    run = node.do(launched(node.backend))
    assert kill(croncord, node, run, state="killed", kill_proof=proof)[0] == 0
    assert shown(croncord, run)["kill"]["proof"] == proof
    assert text in node.do(page_text(node.backend, run))


@pytest.mark.parametrize(("state", "proof"), [("killed", "none"), ("lost", "tree")])
def test_nothing_presents_an_unconfirmed_kill_as_confirmed(croncord, node, state, proof):
    node.do(create_job(node.backend))
    run = node.do(launched(node.backend))
    status, _, err = kill(croncord, node, run, state=state, kill_proof=proof)
    assert status == 1
    view = shown(croncord, run)["kill"]
    assert (view["proof"], view["confirmed_at"], view["is_unconfirmed"]) == (None, None, True)
    for text in (
        err,
        croncord("run", "show", run)[1],
        node.do(page_text(node.backend, run)),
        explain_run(node.state.run(run), None)[-1].text,
    ):
        assert f"croncord-{run}-1 may still be running on n1" in text
        assert not re.search("have exited|no processes|SIGKILL follows|will be sent", text)


@pytest.mark.parametrize("result", [{"kill_proof": "none"}, {"survivors": (7,)}])
def test_a_group_kill_fails_if_a_member_may_still_run(croncord, node, result):
    node.do(create_job(node.backend, for_each={"items": ["a"]}))
    run = node.do(launched(node.backend))
    assert kill(croncord, node, run, "--group", state="killed", **result)[0] == 1
    assert shown(croncord, run)["kill"]["proof"] is None


def test_canceled_pending_and_manually_closed_kills_have_no_proof(croncord, node):
    node.do(create_job(node.backend))
    queued = node.do(node.backend.run()).id
    assert croncord("run", "kill", queued)[0] == 0
    assert shown(croncord, queued)["kill"]["proof"] is None
    run = node.do(launched(node.backend))
    assert croncord("run", "kill", run)[0] == 0
    node.do(node.backend.lose(run))
    view = shown(croncord, run)["kill"]
    assert (view["proof"], view["is_unconfirmed"]) == (None, False)
    croncord("run", "close", run, "--state", "failed")
    view = shown(croncord, run)["kill"]
    assert (view["proof"], view["is_unconfirmed"]) == (None, True)


def test_each_attempt_has_its_own_digest(croncord, node):
    node.do(create_job(node.backend, retries={"count": 1}))
    run = node.do(finished(node.backend, "failed", image_digest=OLD))
    assert shown(croncord, run)["image_digest"] == ""
    node.do(node.backend.launch(run))
    node.do(node.backend.finish(run, attempt=2, image_digest=NEW))
    view = shown(croncord, run)
    assert (view["image"], view["image_digest"]) == (IMAGE, NEW)
    assert view["attempts"][0]["image_digest"] == OLD
    assert f"Image {IMAGE} Image digest {NEW}" in node.do(page_text(node.backend, run))
    node.do(node.backend.run_history.flush())
    assert node.backend.run_history.get(run) == node.state.run(run)


@pytest.mark.parametrize("delivery", ["at_most_once", "at_least_once"])
def test_a_late_result_brings_its_digest(croncord, node, delivery):
    node.do(create_job(node.backend, delivery=delivery))
    run = node.do(launched(node.backend))
    node.do(node.backend.lose(run))
    node.do(node.backend.finish(run, image_digest=OLD))
    assert OLD in croncord("run", "show", run)[1]


@pytest.mark.parametrize(
    ("digest", "text"), [(NEW, f"changed from {'a' * 12} to {'b' * 12}"), (OLD, "not changed")]
)
def test_a_failure_is_compared_with_the_image_of_the_last_success(croncord, node, digest, text):
    node.do(create_job(node.backend))
    node.do(finished(node.backend, "succeeded", image_digest=OLD))
    run = node.do(finished(node.backend, "failed", image_digest=digest))
    assert ("The image changed" in croncord("run", "show", run)[1]) == (digest == NEW)
    assert f"Image since that success {text}" in node.do(page_text(node.backend, run))


def test_a_plain_run_stores_nothing_about_containers(croncord, node):
    node.do(create_job(node.backend, ""))
    run = node.do(launched(node.backend))
    kill(croncord, node, run, state="killed", image_digest=OLD, kill_proof="runtime")
    assert not re.search(b"image|runtime", msgspec.msgpack.encode(node.state.run(run)))


def test_only_errors_of_the_image_are_grouped_by_image(node):
    node.do(create_job(node.backend))
    run = node.state.run(node.do(node.backend.ran("backup", b"error\n", state="failed")))

    def causes(detail="", **fields):
        images = IMAGE, f"{IMAGE}.1"
        runs = (replace(run, image=it, detail=detail.format(it), **fields) for it in images)
        return len({cause_of(it).id for it in runs})

    assert causes(exit_code=127, excerpt="/croncord/script: line 1: curl: not found") == 2
    assert causes("could not pull {}", reason=Reason.START_FAILED) == 2
    assert causes(excerpt="connection refused") == 1
    assert causes("could not read the secret DB: Vault is sealed", reason=Reason.START_FAILED) == 1


@pytest.mark.parametrize("output", ["", "Backup failed\n"])
def test_pull_progress_is_no_failure_cause(node, output):
    node.do(create_job(node.backend))
    written = [output.encode()] if output else []
    run = node.state.run(node.do(node.backend.ran("backup", *written, state="failed")))
    pulled = replace(run, excerpt=f"Storing signatures\npulled the image {IMAGE}\n{output}")
    assert cause_of(pulled) == cause_of(replace(run, excerpt=output))


def test_a_process_tree_that_could_not_be_listed_is_no_proof():
    result = plain_result("killed", "", 0) | {"unseen": "could not list the script's processes"}
    assert process_end(LogKey("run", 1), result).kill_proof == "none"


@pytest.mark.parametrize("digest", [OLD, OLD + "a", OLD + "\n", "<b>"])
def test_a_worker_can_report_only_a_well_formed_digest(digest):
    now = datetime(2026, 1, 1, tzinfo=UTC)
    end = ProcessEnd(
        key=LogKey("run", 1),
        outcome="killed",
        started_at=now,
        finished_at=now,
        image_digest=digest,
        kill_proof="none",
    )
    result = bounded_result(result_of(end, ahead=timedelta()), now)
    assert (result.image_digest, result.kill_proof) == (OLD if digest == OLD else "", "none")
