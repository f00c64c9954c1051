"""Listing and adopting the entries of real members and workers, each with its own sample crontabs."""

import signal
from datetime import UTC, datetime

import pytest

from tests.support.nodes.fleet import HANG_SECONDS, Fleet, FleetNode, free_ports, wait_for
from tests.support.nodes.node_files import files_with
from tests.support.nodes.tuned_nodes import STEADY, tuned

pytestmark = pytest.mark.cluster

LIST = "/api/v1/discovered"
STATUSES = {"n1": "ok", "n2": "ok", "n3": "ok", "w1": "ok", "w2": "off"}
NEVER_DOWN = STEADY | {
    "scheduler.dispatcher.PlannerTimeouts": dict.fromkeys(
        ("quiet_after_seconds", "node_timeout_seconds"), 2.0 * HANG_SECONDS
    )
}
USES_ONE_MEMBER = """
from croncord.__main__ import main
from croncord.node.worker.connection import Attachment

assert Attachment._ordered_urls
Attachment._ordered_urls = lambda _: [{url!r}]
raise SystemExit(main())
"""


def crontab_of(node):
    return node.fleet.directory / f"{node.name}-samples/etc/cron.d/shop"


def give_samples(node, *arguments):
    """Give a node two entries, which are not due in the next hours."""
    crontab, hour = crontab_of(node), (datetime.now(UTC).astimezone().hour + 12) % 24
    crontab.parent.mkdir(parents=True)
    crontab.write_text(
        f"0 {hour} * * * root echo movable-{node.name}\n"
        f"5 {hour} * * * root echo unmanaged-{node.name}\n"
    )
    samples = ["--discovery-samples", str(crontab.parents[2])]
    node._arguments = [*node._arguments, *samples, "--log-level", "debug", *arguments]


def worker_of(member, name):
    """Return a worker that will connect only to this member."""
    token = member.fleet.directory / f"{name}.join-token"
    token.write_text(member.post("/api/v1/cluster/join-token", {"role": "worker"})["token"])
    joins = ["--role", "worker", "--join", member.url, "--join-token-file", str(token)]
    worker = FleetNode(member.fleet, name, *free_ports(2), joins)
    worker.PROGRAM = ("-c", USES_ONE_MEMBER.format(url=member.url))
    return worker


def by_node(listed, field):
    return {it["node"]: it[field] for it in listed["nodes"]}


def wait_statuses(member, expected):
    """Members learn of each other's workers some time after those connect."""

    def listed():
        found = member.get(f"{LIST}?refresh=true")
        return by_node(found, "status") == expected and found

    return wait_for(listed, what=f"the statuses {expected}")


def movable_entry(member, node):
    path = f"{LIST}?node={node}&q=movable"
    (entry,) = wait_for(lambda: member.get(path)["items"], what=f"the entries of {node}")
    return entry


def finish(member, started):
    """Return the final status of a request's entry. This may wait for the middle of a minute."""
    assert [it["result"] for it in started["items"]] == ["started"], started
    path = f"{LIST}/requests/{started['request']}"
    wait_for(lambda: member.get(path)["is_finished"], what="the handover")
    (item,) = member.get(path)["items"]
    return item["status"]


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    fleet = Fleet(tmp_path_factory.mktemp("discovery")).running(tuned(NEVER_DOWN))
    give_samples(fleet["n1"])
    give_samples(fleet["n2"], "--discovery", "read")
    give_samples(fleet["n3"], "--no-run-jobs")
    with fleet:
        fleet.w1, fleet.w2 = worker_of(fleet["n1"], "w1"), worker_of(fleet["n1"], "w2")
        give_samples(fleet.w1)
        give_samples(fleet.w2, "--discovery", "off")
        fleet.w1.start()
        fleet.w2.start()
        wait_statuses(fleet["n1"], STATUSES)
        yield fleet


@pytest.mark.parametrize("name", ["n1", "n2", "n3"])
def test_every_member_lists_all_nodes_with_their_limits(fleet, name):
    listed = wait_statuses(fleet[name], STATUSES)
    assert [(it["node"], it["command"], it["can_adopt"]) for it in listed["items"]] == [
        (node, f"echo {word}-{node}", node in ("n1", "w1"))
        for node in ("n1", "n2", "n3", "w1")
        for word in ("movable", "unmanaged")
    ]
    assert all(it["next_run"] for it in listed["items"])
    limits = by_node(listed, "read_only")
    assert limits["n1"] == limits["w1"] == ""
    assert "discovery = read" in limits["n2"]
    assert "run no jobs" in limits["n3"]
    assert "discovery = off" in by_node(listed, "problems")["w2"][0]


@pytest.mark.parametrize(("name", "reason"), [("n2", "discovery = read"), ("n3", "run no jobs")])
def test_a_node_that_may_only_read_refuses_an_adoption(fleet, name, reason):
    member, before = fleet["n1"], crontab_of(fleet[name]).read_bytes()
    planned = member.post(f"{LIST}:adopt", {"ids": [movable_entry(member, name)["id"]]})
    (item,) = planned["items"]
    assert (planned["request"], item["result"]) == (None, "refused")
    assert reason in item["reason"]
    assert crontab_of(fleet[name]).read_bytes() == before


def test_a_workers_entry_is_adopted_and_released_and_its_other_command_is_stored_nowhere(fleet):
    crontab, member = crontab_of(fleet.w1), fleet["n2"]  # the worker is connected to n1
    before = crontab.read_text()
    wait_statuses(member, STATUSES)
    preview = member.post(f"{LIST}:adopt", {"node": "w1", "dry_run": True})
    assert [it["result"] for it in preview["items"]] == ["ready", "ready"]

    ids = {"ids": [movable_entry(member, "w1")["id"]]}
    assert finish(member, member.post(f"{LIST}:adopt", ids)) == "adopted"
    assert crontab.read_text().startswith("# CronCord runs this since ")
    assert crontab.read_text().endswith(f"): {before}")
    entry = movable_entry(fleet["n3"], "w1")
    assert entry["state"] == "adopted"
    job = f"/api/v1/jobs/{entry['job']}"
    assert (member.get(job)["paused"], member.get(job)["target"]["nodes"]) == (False, ["w1"])

    assert finish(member, fleet["n3"].post(f"{LIST}:release", ids)) == "released"
    assert crontab.read_text() == before
    wait_for(lambda: member.get(job)["paused"], what="the job to be paused")
    assert movable_entry(fleet["n1"], "w1")["state"] == "unmanaged"

    for node in fleet.nodes:
        assert files_with("echo movable-w1", node.data_dir / "raft"), "the search must find text"
    for node in fleet.created:
        assert files_with("unmanaged-", node.data_dir, node.log) == []


def test_frozen_nodes_are_unreachable_and_do_not_hold_back_the_others(fleet):
    member, other = sorted((fleet["n2"], fleet["n3"]), key=lambda it: it is not fleet.leader())
    wait_statuses(member, STATUSES)
    frozen = other, fleet.w1  # a follower, and another member's worker
    try:
        for node in frozen:
            node.signal(signal.SIGSTOP)
        listed = wait_statuses(member, STATUSES | {it.name: "unreachable" for it in frozen})
    finally:
        for node in frozen:
            node.signal(signal.SIGCONT)
    assert {it["node"] for it in listed["items"]} == {"n1", member.name}
    assert all(by_node(listed, "problems")[node.name] for node in frozen)
    wait_statuses(member, STATUSES)


def test_a_node_that_is_down_says_so_and_has_no_entries(tmp_path):
    fleet = Fleet(tmp_path, 1)
    give_samples(member := fleet["n1"])
    with fleet:
        give_samples(worker := worker_of(member, "w1"))
        worker.start()
        wait_statuses(member, {"n1": "ok", "w1": "ok"})
        worker.kill()
        wait_for(lambda: by_node(member.get(LIST), "status")["w1"] == "down", what="w1 to be down")
        listed = member.get(LIST)
        assert by_node(listed, "problems")["w1"] == ["the node is down"]
        assert "w1" not in {it["node"] for it in listed["items"]}
        refused = member.post(f"{LIST}:adopt", {"node": "w1"}, expect=[503])
        assert "the node is down" in refused["detail"]
