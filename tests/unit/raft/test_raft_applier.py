"""Applying agreed entries on the loop: once, in order, or not at all."""

import asyncio
from datetime import UTC, datetime

import pytest

from croncord.domain.feature_level import LEVEL
from croncord.domain.model import JobSpec
from croncord.errors import OutcomeUnknown
from croncord.raft import applier as applier_module
from croncord.raft.applier import Applier, Unappliable
from croncord.state import requests as requests_module
from croncord.state.cluster.feature_level import RaiseLevel
from croncord.state.cluster.settings import PauseCluster
from croncord.state.commands import encode_command
from croncord.state.envelope import request_id_of, unwrap, wrap
from croncord.state.image import decode_image
from croncord.state.jobs import DeleteJob, PutJob
from croncord.state.requests import REQUESTS_KEPT, AppliedRequests
from croncord.state.runs.manual import TriggerRun
from croncord.state.state import Outcome
from tests.support.state.snapshots import through_snapshot

AT = datetime(2026, 1, 1, tzinfo=UTC)


def request(number):
    return number.to_bytes(16, "big")


def entry(number, name=None):
    spec = JobSpec(name=name or f"job {number}", script="true")
    command = PutJob(at=AT, job_id=f"j{number}", spec=spec, next_due=None)
    return wrap(request(number), encode_command(command))


async def test_the_proposer_gets_the_outcome():
    applier = Applier()
    future = applier.expect(request(1), PutJob)
    applier.apply(2, entry(1))
    assert (await future).value.id == "j1"
    assert applier.applied_index == 2


def test_the_larger_the_state_the_rarer_its_snapshots(monkeypatch):
    monkeypatch.setattr(applier_module, "SNAPSHOT_ENTRIES", 10)
    applier, taken = Applier(), [0]
    for index in range(1, 101):
        applier.apply(index, entry(index))  # two rows: the job and its first version
        if applier.is_snapshot_due(taken[-1]):
            taken.append(index)
    assert taken == [0, 10, 30, 90]


def test_finished_runs_count_toward_the_next_snapshot(monkeypatch):
    monkeypatch.setattr(applier_module, "SNAPSHOT_ENTRIES", 20)
    applier = Applier()
    spec = JobSpec(name="job", script="true", overlap="queue_all")
    commands = [PutJob(at=AT, job_id="j", spec=spec, next_due=None)]
    commands += [TriggerRun(at=AT, job_id="j", run_id=f"r{number}") for number in range(10)]
    commands += [DeleteJob(at=AT, job_id="j")]  # skips all ten
    due = []
    for index, command in enumerate(commands, 1):
        applier.apply(index, wrap(request(index), encode_command(command)))
        due.append(applier.is_snapshot_due(0))
    assert due == [False] * 11 + [True]
    applier.capture()
    assert not applier.is_snapshot_due(0)


async def test_s16_a_repeated_request_is_applied_once():
    applier = Applier()
    seen = []
    applier.subscribe(lambda index, *_: seen.append(index))
    applier.apply(2, entry(1))
    digest = applier.state.digest()
    applier.apply(3, entry(1))
    assert (seen, applier.applied_index, applier.state.digest()) == ([2], 3, digest)


async def test_a_repeated_request_gets_its_first_outcome():
    applier, other = Applier(), Applier()
    applier.apply(2, entry(1))
    first = applier.state.jobs["j1"]
    applier.apply(3, entry(2, name="job 1"))  # refused: the name is taken
    applier.apply(4, wrap(request(3), encode_command(DeleteJob(at=AT, job_id="j1"))))
    other.restore(4, decode_image(applier.capture()()))
    for each in (applier, other):
        again = [each.expect(request(number), PutJob) for number in (1, 2, 3)]
        for number, future in enumerate(again, 1):
            each.apply(4 + number, entry(number))
            assert future.done()
        created, refused, deleted = [future.result() for future in again]
        assert created == Outcome(value=first)
        assert refused.refusal.code == "conflict"
        assert deleted.value.id == "j1"
    assert applier.state.digest() == other.state.digest()


async def test_an_outcome_that_is_not_kept_any_more_is_called_unknown(monkeypatch):
    monkeypatch.setattr(requests_module, "OUTCOMES_KEPT", 2)
    applier = Applier()
    for number in range(1, 4):
        applier.apply(number + 1, entry(number))
    future = applier.expect(request(1), PutJob)
    applier.apply(9, entry(1))
    with pytest.raises(OutcomeUnknown, match="result has expired"):
        await future
    assert len(applier.state.jobs) == 3


def test_outcomes_are_bounded_by_their_bytes(monkeypatch):
    monkeypatch.setattr(requests_module, "OUTCOME_BYTES_KEPT", 100)
    requests = AppliedRequests()
    for number in range(10):
        requests.remember(request(number), bytes(30))
    assert [key for key, _ in requests.copy_outcomes()] == [request(n) for n in (7, 8, 9)]
    requests.remember(request(10), bytes(200))
    assert requests.copy_outcomes() == []
    restored = AppliedRequests([], [(request(1), bytes(60))])
    restored.remember(request(2), bytes(60))
    assert restored.outcome(request(1)) is None


async def test_unreadable_outcome_fails_only_its_request():
    applier = Applier()
    applier.apply(2, entry(1))
    repeated, other = applier.expect(request(1), PauseCluster), applier.expect(request(2), PutJob)
    applier.apply(3, entry(1))
    applier.apply(4, entry(2))
    with pytest.raises(OutcomeUnknown, match="already applied, but its result is unreadable"):
        await repeated
    assert (await other).value.id == "j2"


async def test_a_repeated_request_is_known_after_a_snapshot_too():
    applier, other = Applier(), Applier()
    applier.apply(2, entry(1))
    other.restore(2, decode_image(applier.capture()()))
    other.apply(3, entry(1))
    assert other.state.digest() == applier.state.digest()


def test_the_oldest_requests_are_forgotten_at_the_same_entry_everywhere():
    requests = AppliedRequests()
    for number in range(REQUESTS_KEPT + 1):
        assert requests.note(request(number))
    assert not requests.note(request(1))
    assert requests.note(request(0))
    assert AppliedRequests(requests.copy()).copy() == requests.copy()


async def test_s7_a_request_that_a_snapshot_skipped_over_is_answered():
    ahead, behind = Applier(), Applier()
    future = behind.expect(request(1), PutJob)
    waiting = behind.expect(request(2), PutJob)
    ahead.apply(2, entry(1))
    behind.restore(2, decode_image(ahead.capture()()))
    assert (await future).value.id == "j1"
    assert not waiting.done()


class ForgetsWhoWaits(Applier):
    """pysyncobj's way: a snapshot replaces the state, and whoever waits goes on waiting."""

    def restore(self, index, restored):
        self.state, self._requests = restored
        self.advance(index)


async def test_s7_without_that_its_caller_would_wait_for_ever():
    applier, other = Applier(), ForgetsWhoWaits()
    applier.apply(2, entry(1))
    future = other.expect(request(1), PutJob)
    other.restore(2, decode_image(applier.capture()()))
    assert not future.done()


async def test_s6_a_failing_listener_does_not_disturb_the_state():
    applier = Applier()
    seen = []

    def fails(*_):
        raise RuntimeError("a fault in a listener")

    applier.subscribe(fails)
    applier.subscribe(lambda index, *_: seen.append(index))
    future = applier.expect(request(1), PutJob)
    applier.apply(2, entry(1))
    applier.apply(3, entry(2))
    assert (await future).refusal is None
    assert seen == [2, 3]


async def test_without_the_guard_a_failing_listener_leaves_its_proposer_waiting():
    class Unguarded(Applier):
        def _notify_listeners(self, index, command, outcome):
            for listener in self._listeners:
                listener(index, command, outcome)

    applier = Unguarded()
    applier.subscribe(lambda *_: 1 / 0)
    future = applier.expect(request(1), PutJob)
    with pytest.raises(ZeroDivisionError):
        applier.apply(2, entry(1))
    assert not future.done()


@pytest.mark.parametrize(
    "unreadable",
    [
        b"",
        b"\x80",
        wrap(request(1), b"\x63 from a newer version"),
        wrap(request(1), b"\x01\xc1"),
        b"\x93\x02\xc4\x10" + bytes(16) + b"\xc4\x00",
    ],
)
async def test_s14_what_this_version_cannot_read_stops_the_node(unreadable):
    applier = Applier()
    with pytest.raises(Unappliable) as report:
        applier.apply(2, unreadable)
    assert applier.applied_index == 0
    assert "Upgrade this node" in report.value.hint


async def test_an_apply_that_fails_stops_the_node_before_it_differs(monkeypatch):
    applier = Applier()
    monkeypatch.setattr(applier_module, "apply", lambda *_: 1 / 0)
    with pytest.raises(Unappliable):
        applier.apply(2, entry(1))
    assert applier.applied_index == 0


async def test_waiting_for_an_index():
    applier = Applier()
    waits = [asyncio.create_task(applier.reach(index)) for index in (3, 2)]
    await asyncio.sleep(0)
    applier.apply(2, entry(1))
    await asyncio.sleep(0)
    assert [wait.done() for wait in waits] == [False, True]
    applier.advance(3)
    await asyncio.gather(*waits)


async def test_a_snapshot_replaces_and_never_merges():
    applier, other = Applier(), Applier()
    applier.apply(2, entry(1))
    other.apply(2, entry(9))
    other.restore(2, decode_image(applier.capture()()))
    assert set(other.state.jobs) == {"j1"}
    assert through_snapshot(other.state).digest() == applier.state.digest()


async def test_a_snapshot_is_of_the_moment_it_was_captured():
    applier, other = Applier(), Applier()
    applier.apply(2, entry(1))
    encode = applier.capture()
    applier.apply(3, entry(2))
    other.restore(2, decode_image(encode()))
    assert set(other.state.jobs) == {"j1"}


def test_the_engine_finds_a_request_id_without_decoding():
    wrapped = wrap(request(5), b"command")
    assert request_id_of(wrapped) == request(5)
    assert unwrap(wrapped) == (request(5), b"command")
    assert request_id_of(b"\x93\x02") is None


async def test_a_state_that_differs_from_the_leaders_stops_the_node():
    leader, same, other = Applier(), Applier(), Applier()
    for number in range(2, 65):
        leader.apply(number, entry(number))
        same.apply(number, entry(number))
        other.apply(number, entry(number, name="another" if number == 30 else None))
    index, digest = leader.last_digest
    same.check_digest(index, digest)
    with pytest.raises(Unappliable, match="differs"):
        other.check_digest(index, digest)


async def test_a_level_that_this_release_does_not_know_stops_the_node_with_what_to_install():
    applier = Applier()
    raised = RaiseLevel(at=AT, by="node:n1", term=1, level=LEVEL + 1)
    with pytest.raises(Unappliable, match=f"supports feature levels up to {LEVEL}") as caught:
        applier.apply(2, wrap(request(1), encode_command(raised)))
    assert "Install the release" in caught.value.hint
